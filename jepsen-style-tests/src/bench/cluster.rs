//! Three nodes on loopback, in a directory that may outlast them.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::run::nodes::binary;

/// Time allowed for a start, which may have to read a large log.
const START_WITHIN: Duration = Duration::from_secs(900);
/// An address at which nothing listens.
pub(super) const NOWHERE: &str = "127.0.0.1:1";

/// The nodes 1 to 3; they are killed with this value.
pub(super) struct Cluster {
    program: PathBuf,
    dir: PathBuf,
    base_port: u16,
    nodes: [Option<Child>; 3],
}

impl Cluster {
    /// Starts the cluster in `dir`. A new one gets `settings`, with `{id}` for each node's id.
    pub(super) fn open(dir: &Path, base_port: u16, settings: &str) -> Result<Cluster, String> {
        Cluster::of(&binary(), dir, base_port, settings)
    }

    /// As [`Cluster::open`], with another program.
    pub(super) fn of(program: &Path, dir: &Path, base_port: u16, settings: &str) -> Result<Cluster, String> {
        let mut cluster =
            Cluster { program: program.into(), dir: dir.into(), base_port, nodes: Default::default() };
        if !cluster.config(1).exists() {
            let port = base_port.to_string();
            succeed(Command::new(program).arg("init").arg(dir).args(["--base-port", &port]))?;
            for id in 1..=3 {
                let more = settings.replace("{id}", &id.to_string());
                let file = File::options().append(true).open(cluster.config(id));
                // No name is ever looked up.
                let written =
                    file.and_then(|mut file| write!(file, "\n[dns]\nservers = [\"{NOWHERE}\"]\n{more}"));
                written.map_err(|e| format!("{}: {e}", dir.display()))?;
            }
        }
        (1..=3).try_for_each(|id| cluster.start(id))?;
        cluster.wait_healthy()?;
        Ok(cluster)
    }

    fn config(&self, id: usize) -> PathBuf {
        self.dir.join(format!("node-{id}.toml"))
    }

    pub(super) fn start(&mut self, id: usize) -> Result<(), String> {
        let log = File::options().create(true).append(true).open(self.dir.join(format!("node-{id}.err")));
        let mut command = Command::new(&self.program);
        command.args(["run", "--config"]).arg(self.config(id)).stdin(Stdio::null());
        let node = log.and_then(|log| command.stderr(log).spawn());
        self.nodes[id - 1] = Some(node.map_err(|e| format!("starting node {id}: {e}"))?);
        Ok(())
    }

    pub(super) fn kill(&mut self, id: usize) {
        if let Some(mut node) = self.nodes[id - 1].take() {
            drop(node.kill().and_then(|()| node.wait()));
        }
    }

    /// Deletes the segments' summaries of the stopped node `id`, so that its next start reads all.
    pub(super) fn delete_summaries(&self, id: usize) -> Result<(), String> {
        let data = self.dir.join(format!("data/node-{id}"));
        let failed = |why| format!("{}: {why}", data.display());
        let files = data.read_dir().map_err(failed)?.flatten();
        let mut summaries = files.filter(|file| file.file_name().to_string_lossy().starts_with("summary-"));
        summaries.try_for_each(|file| std::fs::remove_file(file.path())).map_err(failed)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Child::id).collect()
    }

    /// Returns the SMTP addresses of the nodes `ids`, separated by commas.
    pub(super) fn smtp(&self, ids: &[usize]) -> String {
        Vec::from_iter(ids.iter().map(|id| format!("127.0.0.1:{}", usize::from(self.base_port) + id)))
            .join(",")
    }

    /// Prepares an operator's command, given as words separated by spaces.
    pub(super) fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(words.split(' ')).arg("--config").arg(self.config(1)).stdin(Stdio::null());
        command
    }

    /// Runs an operator's command, and returns its output.
    pub(super) fn ask(&self, words: &str) -> Result<String, String> {
        succeed(&mut self.command(words))
    }

    pub(super) fn status(&self) -> Result<Value, String> {
        serde_json::from_str(&self.ask("status --json")?).map_err(|e| format!("status: {e}"))
    }

    pub(super) fn leader(&self) -> Result<usize, String> {
        self.status()?["leader"].as_u64().map(|id| id as usize).ok_or_else(|| "no leader".into())
    }

    pub(super) fn wait_healthy(&mut self) -> Result<(), String> {
        let began = Instant::now();
        while let Err(why) = self.ask("status --check") {
            let has_ended = self.nodes.iter_mut().flatten().any(|node| !matches!(node.try_wait(), Ok(None)));
            if has_ended || began.elapsed() > START_WITHIN {
                return Err(format!("the cluster in {} does not start: {why}", self.dir.display()));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (1..=3).for_each(|id| self.kill(id));
    }
}

/// Returns what `program --version` prints.
pub(super) fn version(program: &Path) -> Result<String, String> {
    succeed(Command::new(program).arg("--version")).map(|it| it.trim().into())
}

fn succeed(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
