//! Commands for the cluster's certificates.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;

use super::audit::{OperatorCommand, run_operator};
use crate::tls::cluster_ca::Authority;

#[derive(Subcommand)]
pub(super) enum PkiCommand {
    #[command(flatten)]
    Operators(OperatorCommand),
    /// Write node-ID.crt and node-ID.key for a new node, signed by ca.key
    Node {
        /// The node's id
        id: u64,
        /// The node's host name or address
        #[arg(long)]
        host: String,
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
    },
}

pub(super) fn run(command: PkiCommand) -> anyhow::Result<ExitCode> {
    match command {
        PkiCommand::Operators(command) => run_operator(command)?,
        PkiCommand::Node { id, host, dir } => {
            if !(1..=255).contains(&id) {
                anyhow::bail!("{id}: a node's id is 1 to 255");
            }
            Authority::open(&dir)?.node(&dir, id, &host)?;
            println!("wrote {0}/node-{id}.crt and {0}/node-{id}.key", dir.display());
        }
    }
    Ok(ExitCode::SUCCESS)
}
