//! Debian's rspamd and clamd with the configuration of `config/filter`.
//!
//! Each keeps its files in a folder of its name, and has a network namespace without a way out.
//! As under its unit, only standard output is logged.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::tools::{programs, root, signal, unpacked, wait_within};

/// The name under which clamd reports [`Clamd::virus`].
pub const VIRUS_NAME: &str = "Holdfast.Test.UNOFFICIAL";

/// The MD5 digest and size of `clam.exe`.
const SIGNATURE: &str = "aa15bcf478d165efd2065190eb473bcb:544:Holdfast.Test\n";
/// A start without rspamd's cache takes half a minute of CPU.
const PATIENCE: Duration = Duration::from_secs(180);

/// Returns the SpamAssassin corpus: `easy-ham-1`, `easy-ham-2`, `hard-ham-1`, `spam-1` and `spam-2`,
/// with one message in each `*.txt`.
pub fn corpus() -> Option<PathBuf> {
    unpacked("the SpamAssassin corpus", "HOLDFAST_CORPUS", "corpus")
}

/// Returns a folder for the `PATH`, with `rspamd` and `clamd`.
pub fn program_folder() -> Option<PathBuf> {
    Some(packages()?.join("bin"))
}

/// A running rspamd of the profile `local`; it ends with this value.
pub struct Rspamd(Daemon);

impl Rspamd {
    /// Starts it in `directory/rspamd`, and waits until it answers. `None` if the test is skipped.
    pub fn start(directory: &Path) -> Option<Rspamd> {
        Rspamd::start_with(directory, "")
    }

    /// As [`Rspamd::start`], with a `site.conf` such as
    /// `group "holdfast" { symbols { "RULE" { weight = 1.0; priority = 10; } } }`.
    pub fn start_with(directory: &Path, extra_configuration: &str) -> Option<Rspamd> {
        Rspamd::run(without_network("rspamd")?, directory, extra_configuration)
    }

    /// As [`Rspamd::start`], for the release of Debian 13. It has no cache.
    pub fn start_newer(directory: &Path) -> Option<Rspamd> {
        let program = unpacked("Debian 13's rspamd", "HOLDFAST_NEWER_RSPAMD", "rspamd-13/bin/rspamd")?;
        Rspamd::run(without_network(&program.to_string_lossy())?, directory, "")
    }

    /// As [`Rspamd::start`], with a milter at `port` of loopback. It shares the caller's network,
    /// so the test needs one of its own.
    pub fn start_with_milter(directory: &Path, port: u16) -> Option<Rspamd> {
        let worker = format!(
            "worker \"rspamd_proxy\" {{\n  bind_socket = \"127.0.0.1:{port}\";\n  count = 2;\n  milter = true;\n  \
             upstream \"local\" {{ default = true; self_scan = true; }}\n}}"
        );
        Rspamd::run(Command::new(program_folder()?.join("rspamd")), directory, &worker)
    }

    fn run(mut command: Command, directory: &Path, site: &str) -> Option<Rspamd> {
        let dir = directory.join("rspamd");
        fs::create_dir_all(&dir).expect("the directory is ours");
        for (name, text) in [
            ("rspamd.conf", include_str!("../../../config/filter/rspamd.conf")),
            ("holdfast.lua", include_str!("../../../config/filter/holdfast.lua")),
            ("publicsuffix.conf", include_str!("../../../config/filter/publicsuffix.conf")),
            ("scores.conf", include_str!("../../../config/filter/scores.conf")),
            ("site.conf", site),
        ] {
            fs::write(dir.join(name), format!("{text}\n")).expect("the directory is ours");
        }
        command.args(["-f", "-i", "-c"]).arg(dir.join("rspamd.conf"));
        for variable in ["LOCAL_CONFDIR", "RUNDIR", "DBDIR"] {
            command.arg("--var").arg(format!("{variable}={}", dir.display()));
        }
        Some(Rspamd(Daemon::start(command, &dir, "GET /ping HTTP/1.0\r\n\r\n")))
    }
}

/// A running clamd that knows one virus; it ends with this value.
pub struct Clamd(Daemon);

impl Clamd {
    /// Starts it in `directory/clamd`, and waits until it answers. `None` if the test is skipped.
    pub fn start(directory: &Path) -> Option<Clamd> {
        let mut command = without_network("clamd")?;
        let dir = directory.join("clamd");
        let at = dir.display().to_string();
        let shipped = include_str!("../../../config/filter/clamd.conf");
        let text = shipped.replace("/run/holdfast-clamd", &at).replace("/var/lib/clamav", &at);
        fs::create_dir_all(dir.join("tmp")).expect("the directory is ours");
        fs::write(dir.join("clamd.conf"), text).expect("the directory is ours");
        fs::write(dir.join("test.hdb"), SIGNATURE).expect("the directory is ours");
        command.arg("-c").arg(dir.join("clamd.conf"));
        Some(Clamd(Daemon::start(command, &dir, "zPING\0")))
    }

    /// Returns a harmless program that this clamd takes for a virus.
    ///
    /// # Panics
    /// If the scanners are not unpacked.
    pub fn virus() -> Vec<u8> {
        let file = packages().expect("clamd has started").join("usr/share/clamav-testfiles/clam.exe");
        fs::read(file).expect("clamav-testfiles is unpacked with clamd")
    }
}

/// The processes of either scanner. [`Rspamd`] and [`Clamd`] dereference to it.
pub struct Daemon {
    command: Command,
    socket: PathBuf,
    ping: &'static str,
    leader: Option<Child>,
}

impl Daemon {
    /// Returns the path of its socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns the id of its first process, if it runs.
    pub fn pid(&self) -> Option<u32> {
        self.leader.as_ref().map(Child::id)
    }

    /// Sends a request, and returns the answer up to the end of the connection.
    ///
    /// # Errors
    /// If the socket refuses, or stays silent for 5 s.
    pub fn ask(&self, request: &str) -> io::Result<String> {
        ask(&self.socket, request)
    }

    /// Stops all its processes. The socket still takes connections.
    pub fn freeze(&self) {
        assert!(self.signal("STOP"), "the scanner does not run");
    }

    /// Lets its processes continue.
    pub fn thaw(&self) {
        assert!(self.signal("CONT"), "the scanner does not run");
    }

    /// Kills all its processes, and waits until the socket refuses connections.
    pub fn kill(&mut self) {
        self.end();
        wait_within("the scanner's workers to end", PATIENCE, || UnixStream::connect(&self.socket).is_err());
    }

    /// Kills it if it runs, starts it, and waits until it answers.
    pub fn restart(&mut self) {
        self.kill();
        drop(fs::remove_file(&self.socket));
        let leader = self.leader.insert(self.command.spawn().expect("the scanner is unpacked"));
        wait_within("the scanner to answer", PATIENCE, || {
            std::assert_matches!(leader.try_wait(), Ok(None), "{:?} has ended", self.command);
            ask(&self.socket, self.ping).is_ok_and(|answer| answer.to_lowercase().contains("pong"))
        });
    }

    fn start(mut command: Command, dir: &Path, ping: &'static str) -> Daemon {
        let log = File::create(dir.join("log")).expect("the directory is ours");
        command.process_group(0).stdin(Stdio::null()).stdout(log).stderr(Stdio::inherit());
        let mut daemon = Daemon { command, socket: dir.join("socket"), ping, leader: None };
        daemon.restart();
        daemon
    }

    fn signal(&self, name: &str) -> bool {
        self.leader.as_ref().is_some_and(|leader| signal(name, format!("-{}", leader.id())))
    }

    fn end(&mut self) {
        self.signal("KILL");
        if let Some(mut leader) = self.leader.take() {
            drop(leader.wait());
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.end();
    }
}

macro_rules! deref_to_daemon {
    ($scanner:ty) => {
        impl std::ops::Deref for $scanner {
            type Target = Daemon;

            fn deref(&self) -> &Daemon {
                &self.0
            }
        }

        impl std::ops::DerefMut for $scanner {
            fn deref_mut(&mut self) -> &mut Daemon {
                &mut self.0
            }
        }
    };
}

deref_to_daemon!(Rspamd);
deref_to_daemon!(Clamd);

fn packages() -> Option<PathBuf> {
    unpacked("rspamd and clamd", "HOLDFAST_SCANNERS", "scanners")
}

/// Prepares the scanner of this name or absolute path.
fn without_network(name: &str) -> Option<Command> {
    let scanner = program_folder()?.join(name);
    programs(&["unshare"])?;
    root()?;
    let mut command = Command::new("unshare");
    command.arg("--net").arg(scanner);
    Some(command)
}

fn ask(socket: &Path, question: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    let mut answer = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(question.as_bytes())?;
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
