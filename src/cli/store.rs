//! `holdfast store`: inspects or exports a data directory without changing it.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_cluster::recovery::affected_messages;
use holdfast_core::queue::Queue;
use holdfast_node::at_rest_keys;
use holdfast_storage::OpenError;

use super::{copies, export, print};

#[derive(Subcommand)]
pub(super) enum StoreCommand {
    /// Read a data directory and verify every record
    Check {
        /// The data directory
        dir: PathBuf,
        /// The file with its at-rest keys [default: the one that the node last used]
        #[arg(long)]
        key_file: Option<PathBuf>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print each record of a data directory, without any body
    Dump {
        /// The data directory
        dir: PathBuf,
        /// The file with its at-rest keys [default: the one that the node last used]
        #[arg(long)]
        key_file: Option<PathBuf>,
        /// Print JSON, one object a line
        #[arg(long)]
        json: bool,
    },
    /// Save a stopped node's undelivered mail as files, or hand it to a relay. Exit with 1 if
    /// anything is damaged or not taken
    Export(export::ExportOptions),
    /// List the copies that a stopped node of a fleet keeps for other clusters. Exit with 1 on damage
    Copies(copies::CopiesOptions),
}

pub(super) fn run(command: StoreCommand) -> anyhow::Result<()> {
    match command {
        StoreCommand::Export(options) => export::run(&options),
        StoreCommand::Copies(options) => copies::run(&options),
        StoreCommand::Check { dir, key_file, json } => check(&dir, key_file.as_deref(), json),
        StoreCommand::Dump { dir, key_file, json } => dump(&dir, key_file.as_deref(), json),
    }
}

fn dump(dir: &Path, key_file: Option<&Path>, json: bool) -> anyhow::Result<()> {
    let keys = at_rest_keys::of_directory(dir, key_file)?;
    let disk = holdfast_storage::disk::os::OsDisk::open_to_read(dir)?;
    let mut out = std::io::BufWriter::new(std::io::stdout().lock());
    let mut written = Ok(());
    holdfast_storage::log::dump::dump(&disk, &keys, &mut |line| {
        if written.is_ok() {
            written = print::record(&mut out, &line, json);
        }
    })?;
    match written.and_then(|()| out.flush()) {
        // A reader such as `head` has closed the pipe.
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => Ok(written?),
    }
}

fn check(dir: &Path, key_file: Option<&Path>, json: bool) -> anyhow::Result<()> {
    let keys = at_rest_keys::of_directory(dir, key_file)?;
    let disk = holdfast_storage::disk::os::OsDisk::open_to_read(dir)?;
    let mut report = holdfast_storage::log::survey(&disk, &keys);
    if let Err(OpenError::Lost(damage)) = &mut report {
        affected_messages::name(damage, &disk, &keys, &Queue::default());
    }
    let report = report?;
    if json {
        let (bodies, octets) = report.bodies;
        println!(
            "{}",
            serde_json::json!({
                "segments": report.segments, "records": report.records, "entries": report.entries,
                "bodies": bodies, "body_bytes": octets, "torn_tail": report.torn_tail,
                "ambiguous_tail": report.ambiguous_tail, "lost_bodies": report.lost_bodies,
            })
        );
    } else {
        println!(
            "{}: {} segments, {} records, {} entries above the floor, {} bodies of {} bytes{}",
            if report.lost_bodies == 0 && !report.ambiguous_tail { "sound" } else { "damaged" },
            report.segments,
            report.records,
            report.entries,
            report.bodies.0,
            report.bodies.1,
            if report.torn_tail { "; the tail is torn, as after a kill: harmless" } else { "" }
        );
    }
    if report.ambiguous_tail {
        anyhow::bail!(
            "{}: what was written last is damaged; the node cuts it off and takes no part in elections before it has caught up",
            dir.display()
        );
    }
    if report.lost_bodies > 0 {
        anyhow::bail!(
            "{}: {} bodies are not what was written; the node fetches those that it needs when it starts",
            dir.display(),
            report.lost_bodies
        );
    }
    Ok(())
}
