//! OpenDKIM or OpenDMARC as a filter for Postfix. It asks only the name server at port 53 of loopback.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use crate::tools::{free_port, programs, wait_for};

/// The identifier in its `Authentication-Results`.
pub const JUDGE: &str = "judge.example";

/// A running filter; it ends with this value.
pub(crate) struct Milter {
    process: Child,
    pub(crate) port: u16,
    _dir: tempfile::TempDir,
}

impl Milter {
    pub(crate) fn start(program: &str, file_option: &str, settings: &str) -> Option<Milter> {
        programs(&[program, "unshare", "mount"])?;
        let dir = tempfile::tempdir().expect("a directory");
        let port = free_port();
        let settings = format!("Socket inet:{port}@127.0.0.1\nAuthservID {JUDGE}\n{settings}");
        for (name, text) in [
            ("filter.conf", settings.as_str()),
            ("resolv.conf", "nameserver 127.0.0.1\n"),
            ("unbound.conf", "server:\nlocal-zone: test. nodefault\n"),
        ] {
            std::fs::write(dir.path().join(name), text).expect("the directory is ours");
        }
        let script = format!(
            "mount --bind resolv.conf /etc/resolv.conf && exec {program} -f {file_option} filter.conf"
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &script]).current_dir(&dir).stdin(Stdio::null());
        let filter = Milter { process: command.spawn().expect("unshare"), port, _dir: dir };
        wait_for(program, || TcpStream::connect(("127.0.0.1", port)).is_ok());
        Some(filter)
    }
}

impl Drop for Milter {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
