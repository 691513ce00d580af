//! The demonstration's rspamd and clamd, with the shipped configuration. They ask nobody outside.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_base::clock;
use holdfast_filter::{clamd, rspamd};
use rustix::process::{Pid, Signal, kill_process_group};

use super::steps::say;

/// The commands that install both on Debian and Ubuntu, without the distribution's own daemons.
pub(super) const INSTALL: &str = "sudo systemctl mask rspamd clamav-daemon clamav-daemon.socket\n  \
    sudo apt install --no-install-recommends rspamd clamav-daemon";
const START_TIMEOUT: Duration = Duration::from_secs(150);
const RSPAMD_FILES: [(&str, &str); 4] = [
    ("rspamd.conf", include_str!("../../../config/filter/rspamd.conf")),
    ("holdfast.lua", include_str!("../../../config/filter/holdfast.lua")),
    ("publicsuffix.conf", include_str!("../../../config/filter/publicsuffix.conf")),
    ("scores.conf", include_str!("../../../config/filter/scores.conf")),
];
/// clamd's only signature: the words in EICAR's harmless test file.
const SIGNATURE: &str =
    "Eicar-Test:0:*:45494341522d5354414e444152442d414e544956495255532d544553542d46494c45\n";

/// A scanner. Its processes end with this value.
struct Daemon {
    leader: Child,
    socket: PathBuf,
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if kill_process_group(Pid::from_child(&self.leader), Signal::KILL).is_ok() {
            drop(self.leader.wait());
        }
    }
}

/// Finds an installed program.
pub(super) fn command(name: &str) -> anyhow::Result<Command> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).chain(["/usr/sbin".into()]).map(|folder| folder.join(name));
    files.find(|file| file.is_file()).map(Command::new).with_context(|| format!("{name} is not installed"))
}

impl Daemon {
    async fn start(
        mut command: Command,
        dir: &Path,
        answers: impl AsyncFn(&Path) -> bool,
    ) -> anyhow::Result<Daemon> {
        let log = fs::File::create(dir.join("log"))?;
        let deadline = clock::after(START_TIMEOUT);
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut daemon = Daemon { leader: command.spawn()?, socket: dir.join("socket") };
        while tokio::time::timeout_at(deadline.into(), answers(&daemon.socket)).await != Ok(true) {
            let may_start = daemon.leader.try_wait()?.is_none() && clock::now() < deadline;
            ensure!(
                may_start,
                "{} does not start; see {}/log",
                command.get_program().display(),
                dir.display()
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(daemon)
    }

    async fn rspamd(dir: &Path, quiet: bool) -> anyhow::Result<Daemon> {
        let mut command = command("rspamd")?;
        say(quiet, "starting rspamd, which compiles its rules for about 20 s");
        fs::create_dir_all(dir)?;
        RSPAMD_FILES.iter().try_for_each(|(name, text)| fs::write(dir.join(name), text))?;
        command.args(["-f", "-i", "-c"]).arg(dir.join("rspamd.conf"));
        command
            .args(["LOCAL_CONFDIR", "RUNDIR", "DBDIR"].map(|name| format!("--var={name}={}", dir.display())));
        Daemon::start(command, dir, async |socket| rspamd::probe(socket).await.is_ok()).await
    }

    async fn clamd(dir: &Path) -> anyhow::Result<Daemon> {
        let mut command = command("clamd")?;
        let at = dir.display().to_string();
        let shipped = include_str!("../../../config/filter/clamd.conf");
        fs::create_dir_all(dir.join("tmp"))?;
        fs::write(
            dir.join("clamd.conf"),
            shipped.replace("/run/holdfast-clamd", &at).replace("/var/lib/clamav", &at),
        )?;
        fs::write(dir.join("test.ndb"), SIGNATURE)?;
        command.arg("-c").arg(dir.join("clamd.conf"));
        Daemon::start(command, dir, async |socket| clamd::probe(socket).await.is_ok()).await
    }
}

/// The scanners that run.
#[derive(Default)]
pub(super) struct Scanners {
    /// Each with its key in `[filter]`.
    running: Vec<(&'static str, Daemon)>,
    /// The reason for each that does not run.
    pub(super) missing: Vec<String>,
}

impl Scanners {
    /// Starts those that are installed, in folders of the absolute path `dir`.
    pub(super) async fn start(dir: &Path, quiet: bool) -> Scanners {
        let mut scanners = Scanners::default();
        for (key, started) in [
            ("local", Daemon::rspamd(&dir.join("rspamd"), quiet).await),
            ("clamd", Daemon::clamd(&dir.join("clamd")).await),
        ] {
            match started {
                Ok(daemon) => scanners.running.push((key, daemon)),
                Err(why) => scanners.missing.push(why.to_string()),
            }
        }
        scanners
    }

    /// Returns their section of a node file; `None` if none runs.
    pub(super) fn section(&self) -> Option<String> {
        let line = |(key, daemon): &(&str, Daemon)| {
            format!("{key} = {}\n", serde_json::json!(daemon.socket.to_string_lossy()))
        };
        let lines =
            Some(String::from_iter(self.running.iter().map(line))).filter(|lines| !lines.is_empty())?;
        Some(format!("\n[filter]\n{lines}"))
    }
}
