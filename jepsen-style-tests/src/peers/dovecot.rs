//! Debian's Dovecot as a mail store behind LMTP, with an instance of its own in a temporary directory. It has a word for each recipient of a message: the
//! mailbox of one may be full when that of the next is not.

use std::process::{Child, Command, Stdio};

use crate::tools::{program, signal, wait_for};

/// A running Dovecot; it ends with this value.
pub struct Dovecot {
    dir: tempfile::TempDir,
    port: u16,
    daemon: Child,
}

impl Dovecot {
    /// Starts an instance on `port` that has mailboxes for these users, each of so many octets. `None` if Dovecot is not installed.
    ///
    /// # Panics
    /// If it does not start, which takes root.
    pub fn start(port: u16, users: &[(&str, u64)]) -> Option<Dovecot> {
        let program = program("dovecot")?;
        crate::tools::root()?;
        let dir = tempfile::Builder::new().prefix("holdfast-dovecot-").tempdir().expect("a directory");
        let at = dir.path().display();
        let text = format!(
            "base_dir = {at}/run\nstate_dir = {at}/state\nlog_path = {at}/log\nprotocols = lmtp\nssl = no\n\
             auth_username_format = %n\nfirst_valid_uid = 1\nmail_location = maildir:~/mail\nmail_plugins = quota\n\
             passdb {{\n  driver = passwd-file\n  args = {at}/users\n}}\n\
             userdb {{\n  driver = passwd-file\n  args = {at}/users\n}}\n\
             service lmtp {{\n  inet_listener lmtp {{\n    address = 127.0.0.1\n    port = {port}\n  }}\n}}\n\
             plugin {{\n  quota = count:user\n  quota_vsizes = yes\n  quota_grace = 0\n}}\n"
        );
        let conf = dir.path().join("conf");
        std::fs::write(&conf, text).expect("the directory is ours");
        let user = |(name, octets): &(&str, u64)| {
            format!("{name}:{{PLAIN}}x:1:1::{at}/{name}::userdb_quota_rule=*:bytes={octets}\n")
        };
        std::fs::write(dir.path().join("users"), users.iter().map(user).collect::<String>())
            .expect("the directory is ours");
        for (name, _) in users {
            std::fs::create_dir(dir.path().join(name)).expect("the directory is ours");
        }
        run(Command::new("chown").args(["-R", "1:1"]).arg(dir.path()));
        run(Command::new("chmod").arg("755").arg(dir.path()));
        let daemon = Command::new(program).arg("-F").arg("-c").arg(&conf).stdin(Stdio::null()).spawn();
        let dovecot = Dovecot { dir, port, daemon: daemon.expect("dovecot") };
        wait_for("Dovecot to listen", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        Some(dovecot)
    }

    /// Where it takes mail.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The messages in a user's mailbox.
    pub fn mailbox(&self, user: &str) -> Vec<String> {
        let files = std::fs::read_dir(self.dir.path().join(user).join("mail/new"));
        let files = files.into_iter().flatten().flatten();
        files.map(|file| std::fs::read_to_string(file.path()).unwrap_or_default()).collect()
    }

    /// Its log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?}");
}

impl Drop for Dovecot {
    fn drop(&mut self) {
        // Told to, it ends its own processes.
        signal("TERM", self.daemon.id());
        drop(self.daemon.wait());
    }
}
