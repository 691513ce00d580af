//! HAProxy in front of the nodes, with a configuration that the test writes or the shipped one.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::tools::wait_for;

const COMMON: &str = "global\n maxconn 100\n log stdout format raw daemon\n\
    defaults\n mode http\n log global\n timeout connect 60s\n timeout client 90s\n timeout server 90s\n";

/// A running HAProxy. It ends with this value.
pub struct Haproxy {
    process: Child,
    log: PathBuf,
}

impl Haproxy {
    /// Starts `program` in `dir` with these sections.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(program: &Path, dir: &Path, sections: &str) -> Haproxy {
        Haproxy::start_with_file(program, dir, &format!("{COMMON}{sections}"))
    }

    /// Starts `program` in `dir` with `text` as its whole configuration.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with_file(program: &Path, dir: &Path, text: &str) -> Haproxy {
        let log = dir.join("haproxy.log");
        std::fs::write(dir.join("haproxy.cfg"), text).expect("the folder is ours");
        let mut command = Command::new(program);
        command.args(["-db", "-f", "haproxy.cfg"]).current_dir(dir);
        let process = command.stdout(File::create(&log).expect("the folder is ours")).spawn();
        Haproxy { process: process.expect("HAProxy starts"), log }
    }

    /// Waits until a health check of the server `BACKEND/NAME` has the result `succeeded` or `failed`.
    pub fn wait_check(&self, server: &str, result: &str) {
        let line = format!("Health check for server {server} {result}");
        let is_logged = || std::fs::read_to_string(&self.log).unwrap_or_default().contains(&line);
        wait_for(&line, is_logged);
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
