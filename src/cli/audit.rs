//! Commands for operators and the audit log.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;

use crate::tls::cluster_ca::Authority;

#[derive(Subcommand)]
pub(super) enum AuditCommand {}

pub(super) fn run(command: AuditCommand) -> anyhow::Result<ExitCode> {
    match command {}
}

#[derive(Subcommand)]
pub(super) enum OperatorCommand {
    /// Write operator.pem, the operator's certificate and key, signed with ca.key
    Operator {
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
    },
}

pub(super) fn run_operator(command: OperatorCommand) -> anyhow::Result<()> {
    match command {
        OperatorCommand::Operator { dir } => {
            Authority::open(&dir)?.operator(&dir)?;
            println!("wrote {}/operator.pem", dir.display());
        }
    }
    Ok(())
}
