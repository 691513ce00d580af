//! The demonstration's log store, which runs if `zstd` is installed.
#![expect(clippy::disallowed_methods, reason = "the demonstration starts processes")]

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use holdfast_base::clock;
use holdfast_base::tls::cluster_ca::write_new;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::processes::{Nodes, this_program};
use super::scanners::command;
use crate::logstore::archive_keys;

pub(super) const INSTALL: &str = "sudo apt install zstd";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running store. Its process ends with this value.
pub(super) struct LogStore {
    process: Child,
    /// The superuser's key, which opens its archives.
    pub(super) key_file: PathBuf,
}

impl LogStore {
    /// Starts a store, and waits until it works. Returns `None` if its programs are missing.
    pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<Option<LogStore>> {
        if command("zstd").is_err() {
            return Ok(None);
        }
        let dir = &nodes.dir;
        let (identity, public_key) = archive_keys::generate();
        let settings = format!(
            "dir = \"logs\"\nsuperuser_keys = [\"{public_key}\"]\n\n\
             [cluster]\nconfig = \"node-1.toml\"\nidentity = \"pki/operator-store.pem\"\n"
        );
        write_new(&dir.join("logs.toml"), &settings, 0o644)?;
        write_new(&dir.join("superuser.key"), &identity, 0o600)?;
        let holdfast = |words: &[&str]| {
            let mut command = Command::new(this_program()?);
            command
                .args(words)
                .current_dir(dir)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .kill_on_drop(true);
            anyhow::Ok(command)
        };
        let mut issue = holdfast(&["pki", "operator", "store", "--role=logs", "--us-person", "--dir=pki"])?;
        ensure!(issue.status().await?.success(), "`holdfast pki operator` failed");
        let errors = File::create(dir.join("logs.stderr"))?;
        let process = holdfast(&["logs", "run", "--config=logs.toml"])?.stderr(errors).spawn()?;
        let mut store = LogStore { process, key_file: dir.join("superuser.key") };
        let deadline = clock::after(START_TIMEOUT);
        while nodes.ask::<Value>(&["logs", "status"])?.is_none() {
            let may_start = store.process.try_wait()?.is_none() && clock::now() < deadline;
            ensure!(may_start, "the log archive does not start; see {}/logs.stderr", dir.display());
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        Ok(Some(store))
    }

    /// Waits for the process's end, so that its files can be removed.
    pub(super) async fn stop(mut self) {
        drop(self.process.kill().await);
    }
}
