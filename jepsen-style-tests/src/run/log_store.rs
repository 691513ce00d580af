//! A real log store beside a cluster, and the reading of its exports with plain `age` and `zstd`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::nodes::{Nodes, binary, holdfast};
use crate::tools::{needed, program, wait_for};
use foreign_programs::is_bare;

/// Runs a script in `dir`, which must succeed, and returns its output.
#[track_caller]
pub fn shell(dir: &Path, script: &str) -> String {
    let age = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/peers/age/bin");
    let output = Command::new("sh")
        .args(["-ec", script])
        .env("PATH", format!("{}:{}", age.display(), std::env::var("PATH").unwrap_or_default()))
        .current_dir(dir)
        .output()
        .expect("sh starts");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into()
}

/// Issues a store's certificate for `nodes`, and returns the section that uses it.
/// Skips the test unless [`shell`] has an `age` that knows post-quantum keys.
pub fn age() -> Option<PathBuf> {
    let found = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/peers/age/bin");
    needed("age 1.3", Some(found).filter(|it| it.exists() && !is_bare()))
}

fn admit(name: &str, section: &str, nodes: &Nodes) -> String {
    let pki = nodes.dir().join("pki").display().to_string();
    assert!(
        holdfast(&["pki", "operator", name, "--role", "logs", "--us-person", "--dir", &pki]).status.success()
    );
    format!("{section}\nconfig = \"{}\"\nidentity = \"{pki}/operator-{name}.pem\"\n", nodes.config(1))
}

/// A store with a superuser's key and a customer's.
pub struct LogStore {
    /// Its name.
    pub name: String,
    /// Its environment.
    pub env: Vec<(String, String)>,
    scratch: TempDir,
    process: Option<Child>,
}

impl LogStore {
    /// Writes the files of a store for the first of `clusters`. `settings` begins its file.
    pub fn prepare(name: &str, clusters: &[&Nodes], settings: &str) -> Option<LogStore> {
        age().and(program("zstd")).and(program("tar"))?;
        let scratch = tempfile::Builder::new().prefix("holdfast-logs-").tempdir().expect("a directory");
        let key = shell(
            scratch.path(),
            "age-keygen -pq -o superuser.key; age-keygen -pq -o customer.key; age-keygen -y superuser.key",
        );
        let mut text = format!("dir = \"store\"\nsuperuser_keys = [\"{}\"]\n{settings}\n", key.trim());
        for (at, nodes) in clusters.iter().enumerate() {
            text += &admit(name, if at == 0 { "[cluster]" } else { "[[other]]" }, nodes);
        }
        fs::write(scratch.path().join("logs.toml"), text).expect("a scratch file");
        Some(LogStore { name: name.into(), env: Vec::new(), scratch, process: None })
    }

    /// Adds `new` to its other clusters, in place of the one whose files are in `old`.
    pub(crate) fn replace_other(&self, old: &Path, new: &Nodes) {
        let text = fs::read_to_string(self.path("logs.toml")).expect("a scratch file");
        let parts = text
            .split("[[other]]")
            .filter(|it| it.contains("[cluster]") || !it.contains(&*old.to_string_lossy()));
        let text = Vec::from_iter(parts).join("[[other]]") + &admit(&self.name, "[[other]]", new);
        fs::write(self.path("logs.toml"), text).expect("a scratch file");
    }

    /// Starts the store `vault`, and waits until it works.
    pub fn beside(nodes: &Nodes, settings: &str) -> Option<LogStore> {
        let mut store = LogStore::prepare("vault", &[nodes], settings)?;
        store.start();
        store.wait_working(nodes);
        Some(store)
    }

    /// Returns a path beside its file. Its directory is `store`.
    pub fn path(&self, below: &str) -> PathBuf {
        self.scratch.path().join(below)
    }

    /// Runs a script there.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        shell(self.scratch.path(), script)
    }

    /// Starts it, after killing it if it runs.
    pub fn start(&mut self) {
        self.start_with(Command::new(binary()));
    }

    /// Does so with a command that ends in the program.
    pub fn start_with(&mut self, mut command: Command) {
        self.kill();
        let log =
            File::options().append(true).create(true).open(self.path("stderr")).expect("a scratch file");
        command.args(["logs", "run", "--config"]).arg(self.path("logs.toml")).envs(self.env.clone());
        self.process = Some(command.stdin(Stdio::null()).stderr(log).spawn().expect("it starts"));
    }

    /// Kills it.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop(process.kill().and_then(|()| process.wait()));
        }
    }

    /// Returns its process id, if it was started.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// True if it runs.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|it| it.try_wait().is_ok_and(|it| it.is_none()))
    }

    /// Gives it a clock of its own from its next start on.
    pub fn with_clock(&mut self, faketime: &Path) {
        self.set_clock(0);
        self.env.extend(
            [("LD_PRELOAD", faketime), ("FAKETIME_TIMESTAMP_FILE", &self.path("clock"))]
                .map(|it| (it.0.into(), it.1.display().to_string())),
        );
        self.env.extend(
            ["FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT", "FAKETIME_CACHE_DURATION"]
                .map(|it| (it.into(), "1".into())),
        );
    }

    /// Sets that clock ahead.
    pub fn set_clock(&self, hours: i64) {
        self.shell(&format!("echo {hours:+}h >clock.new; mv clock.new clock"));
    }

    /// Waits until `logs status` says `text`.
    #[track_caller]
    pub fn wait_status(&self, nodes: &Nodes, text: &str) {
        wait_for(text, || {
            std::thread::sleep(Duration::from_millis(200));
            String::from_utf8_lossy(&nodes.ask(&["logs", "status"]).stdout).contains(text)
        });
    }

    /// Waits until it has all records, and reports no problem.
    #[track_caller]
    pub fn wait_working(&self, nodes: &Nodes) {
        std::thread::sleep(Duration::from_secs(3));
        wait_for("a working store", || {
            std::thread::sleep(Duration::from_millis(200));
            let status: Value =
                serde_json::from_slice(&nodes.ask(&["logs", "status", "--json"]).stdout).unwrap_or_default();
            status["stores"].as_array().into_iter().flatten().any(|it| {
                it["name"] == self.name && it["problems"][0].is_null() && it["behind_s"].as_u64() < Some(3)
            })
        });
    }

    /// Returns the command that writes `export.tar`.
    pub fn export_command(&self, nodes: &Nodes, customer: &str) -> Command {
        let to = self.shell("rm -rf export.tar logs-*; age-keygen -y customer.key");
        let mut command = nodes.command(&[
            "logs",
            "export",
            customer,
            "--key",
            "superuser.key",
            "--to",
            to.trim(),
            "--out",
            "export.tar",
        ]);
        command.current_dir(self.path(""));
        command
    }

    /// Exports a customer, and reads its rows by the commands in the export's README.
    #[track_caller]
    pub fn export(&self, nodes: &Nodes, customer: &str) -> Vec<Value> {
        let output = self.export_command(nodes, customer).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = self.shell(
            "tar xf export.tar; cd logs-*; cp ../customer.key YOUR.key; grep '^    ' README.txt | sh -e",
        );
        text.lines()
            .filter(|it| !it.ends_with(": OK"))
            .map(|it| serde_json::from_str(it).expect("a row"))
            .collect()
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!(
                "--- store {}:\n{}--- end",
                self.name,
                fs::read_to_string(self.path("stderr")).unwrap_or_default()
            );
        }
    }
}
