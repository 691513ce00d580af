//! Unbound: a resolver that checks the proofs of Knot's zones and says with a bit what is proven.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::peers::knot::{Knot, ZONES};
use crate::tools::{free_port, program, wait_for};

/// A running resolver; it ends with this value.
pub struct Unbound {
    _dir: tempfile::TempDir,
    port: u16,
    child: Child,
}

impl Unbound {
    /// Asks this name server. `None` if Unbound is not installed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(knot: &Knot) -> Option<Unbound> {
        let zones = [&["test"], &ZONES[..]].concat();
        Unbound::start_at(free_port(), &knot.anchor(), &zones, &[knot.address()])
    }

    /// Listens at `port`, trusts the key in `anchor`, and asks any of `servers` for these zones of `test`.
    pub(crate) fn start_at(port: u16, anchor: &Path, zones: &[&str], servers: &[String]) -> Option<Unbound> {
        let unbound = program("unbound")?;
        let dir = tempfile::Builder::new().prefix("holdfast-unbound-").tempdir().expect("a directory");
        let log: PathBuf = dir.path().join("log");
        let mut conf = format!(
            "server:\n    interface: 127.0.0.1@{port}\n    username: \"\"\n    chroot: \"\"\n    directory: \"{}\"\n    \
             pidfile: \"\"\n    use-syslog: no\n    logfile: \"{}\"\n    do-daemonize: no\n    do-not-query-localhost: no\n    \
             qname-minimisation: no\n    local-zone: \"test.\" nodefault\n    trust-anchor-file: \"{}\"\n\
             remote-control:\n    control-enable: no\n",
            dir.path().display(),
            log.display(),
            anchor.display()
        );
        for zone in zones {
            conf += &format!("stub-zone:\n    name: \"{zone}.\"\n");
            conf.extend(
                servers.iter().map(|server| format!("    stub-addr: {}\n", server.replace(':', "@"))),
            );
        }
        let file = dir.path().join("unbound.conf");
        std::fs::write(&file, conf).expect("the directory is ours");
        let child = Command::new(unbound)
            .args(["-d", "-c"])
            .arg(&file)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("unbound starts");
        let unbound = Unbound { _dir: dir, port, child };
        wait_for("Unbound to serve", || {
            std::fs::read_to_string(&log).unwrap_or_default().contains("start of service")
        });
        Some(unbound)
    }

    /// Where it answers.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }
}

impl Drop for Unbound {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
