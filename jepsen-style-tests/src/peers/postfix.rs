//! Debian's Postfix as a stranger on either side: an instance of its own in a temporary directory, which relays everything to one
//! address, or takes everything over STARTTLS.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::tools::{program, wait_for};

/// Keeps a benchmark fair. Our clients and servers would make Postfix use P-384, which with OpenSSL
/// 3.0 doubles its processor time for a message. Its usual peers agree on X25519.
pub(crate) const USUAL_KEY_EXCHANGE: &str = "tls_eecdh_auto_curves = X25519\n";

/// The quickest safe retries. Postfix also retries what is due within the next second. With a
/// shorter pause it can find a message still locked by the last attempt, and then waits 60 s.
const RETRIES: &str = "minimal_backoff_time = 3s\nmaximal_backoff_time = 3s\nqueue_run_delay = 1s\n";

/// A running Postfix; it ends with this value.
pub struct Postfix {
    dir: tempfile::TempDir,
    address: SocketAddrV4,
}

impl Postfix {
    /// Starts an instance that listens on `port` and relays to `relay`, with STARTTLS if that is offered. `None` if Postfix is not
    /// installed.
    ///
    /// # Panics
    /// If it does not start. That takes root, as its master does.
    pub fn start(port: u16, relay: &str) -> Option<Postfix> {
        let (host, relay_port) = relay.rsplit_once(':').expect("HOST:PORT");
        Postfix::start_with(
            port,
            &format!(
                "relayhost = [{host}]:{relay_port}\nsmtp_tls_security_level = may\nsmtp_tls_loglevel = 1\n"
            ),
        )
    }

    /// Starts an instance that hands everything on to the first of these that takes it, with STARTTLS if that is offered, and changes no octet of
    /// it. `None` if Postfix is not installed.
    ///
    /// # Panics
    /// See [`Postfix::start`].
    pub(crate) fn start_as_sender(port: u16, relays: &[String]) -> Option<Postfix> {
        let bracketed = relays.iter().filter_map(|relay| relay.rsplit_once(':'));
        let all: Vec<String> = bracketed.map(|(host, port)| format!("[{host}]:{port}")).collect();
        let (first, others) = all.split_first().expect("somebody to hand it to");
        Postfix::start_with(
            port,
            &format!(
                "relayhost = {first}\nsmtp_fallback_relay = {}\nsmtp_tls_security_level = may\n\
                 header_checks = regexp:{{{{/^Received:/ IGNORE}}}}\nsmtp_connect_timeout = 2s\n\
                 message_size_limit = 20000000\nlocal_header_rewrite_clients =\n",
                others.join(", ")
            ),
        )
    }

    /// Starts an instance that takes everything and throws it away, with STARTTLS and no later TLS version than 1.2. Its log says for what name each client
    /// came (RFC 6066 §3).
    ///
    /// # Panics
    /// See [`Postfix::start`].
    pub fn start_as_customer(port: u16, cert: &str, key: &str) -> Option<Postfix> {
        let for_any_name = format!("{key}-and-certificate");
        let both = [key, cert].map(|file| std::fs::read_to_string(file).expect("a certificate and its key"));
        std::fs::write(&for_any_name, both.concat()).expect("the directory is ours");
        Postfix::start_with(
            port,
            &format!(
                "default_transport = discard:\nsmtpd_tls_security_level = may\nsmtpd_tls_cert_file = {cert}\n\
                 smtpd_tls_key_file = {key}\nsmtpd_tls_protocols = <=TLSv1.2\nsmtpd_tls_loglevel = 1\n\
                 tls_server_sni_maps = static:{for_any_name}\n"
            ),
        )
    }

    /// Starts an instance that takes everything in the clear, throws it away, and tells senders who want to know. `None` if Postfix is not
    /// installed.
    ///
    /// # Panics
    /// See [`Postfix::start`].
    pub fn start_to_discard(port: u16) -> Option<Postfix> {
        Postfix::start_with(port, "default_transport = discard:\n")
    }

    /// Starts an instance with these further lines in `main.cf`. `None` if Postfix is not installed.
    ///
    /// # Panics
    /// See [`Postfix::start`].
    pub fn start_with(port: u16, settings: &str) -> Option<Postfix> {
        Postfix::start_within(&std::env::temp_dir(), port, settings)
    }

    /// Starts like [`Postfix::start_with`], with its spool and log below `parent`.
    pub(crate) fn start_within(parent: &Path, port: u16, settings: &str) -> Option<Postfix> {
        Postfix::start_at(parent, SocketAddrV4::new(Ipv4Addr::LOCALHOST, port), settings)
    }

    /// Starts like [`Postfix::start_with`] at any address, with its spool and log below `parent`.
    ///
    /// # Panics
    /// See [`Postfix::start`].
    pub fn start_at(parent: &Path, address: SocketAddrV4, settings: &str) -> Option<Postfix> {
        let postfix = program("postfix")?;
        let postconf = program("postconf")?;
        crate::tools::root()?;
        let dir =
            tempfile::Builder::new().prefix("holdfast-postfix-").tempdir_in(parent).expect("a directory");
        let at = |name: &str| dir.path().join(name).display().to_string();
        for name in ["", "etc", "spool", "data"] {
            std::fs::create_dir_all(dir.path().join(name)).expect("the directory is ours");
            run(Command::new("chmod").args(["755", &at(name)]));
        }
        run(Command::new("chown").args(["postfix", &at("data")]));
        let main = format!(
            "compatibility_level = 3.6\nqueue_directory = {}\ndata_directory = {}\nmaillog_file = {}\n\
             maillog_file_prefixes = {}\ninet_interfaces = 127.0.0.1\ninet_protocols = ipv4\n\
             myhostname = sender.example\nmydestination =\nlocal_recipient_maps =\nalias_maps =\nalias_database =\n\
             mynetworks = 127.0.0.0/8\nsmtp_dns_support_level = disabled\nsmtp_host_lookup = native\n\
             smtpd_peername_lookup = no\n{RETRIES}",
            at("spool"),
            at("data"),
            at("maillog"),
            dir.path().display(),
        );
        std::fs::write(dir.path().join("etc/main.cf"), overridden(&main, settings))
            .expect("the directory is ours");
        std::fs::write(dir.path().join("etc/master.cf"), master(address)).expect("the directory is ours");
        assert_no_warnings(&postconf, &at("etc"));
        run(Command::new(postfix).args(["-c", &at("etc"), "start"]));
        let postfix = Postfix { dir, address };
        wait_for("Postfix to listen", || std::net::TcpStream::connect(address).is_ok());
        Some(postfix)
    }

    /// Where it takes mail.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Returns the process id of its master.
    pub(crate) fn pid(&self) -> Option<u32> {
        std::fs::read_to_string(self.dir.path().join("spool/pid/master.pid")).ok()?.trim().parse().ok()
    }

    /// Its log.
    pub fn maillog(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("maillog")).unwrap_or_default()
    }
}

impl Drop for Postfix {
    fn drop(&mut self) {
        let etc: &Path = &self.dir.path().join("etc");
        let stop = Command::new("postfix")
            .arg("-c")
            .arg(etc)
            .arg("stop")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        drop(stop);
        // The master's children end after it, and hold the port until then.
        let bound = || std::net::TcpListener::bind(self.address);
        let is_free = || !bound().is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse);
        crate::tools::waited(std::time::Duration::from_secs(10), is_free);
    }
}

/// Returns `settings` after those of the `defaults` that they do not name.
fn overridden(defaults: &str, settings: &str) -> String {
    let is_named = |name: &str| settings.lines().any(|line| line.split([' ', '=']).next() == Some(name));
    let kept = defaults.split_inclusive('\n').filter(|line| !line.split(' ').next().is_some_and(is_named));
    kept.chain([settings]).collect()
}

/// Refuses a configuration that draws warnings. The log service sends them to its own socket, and
/// deadlocks if ten datagrams wait there.
fn assert_no_warnings(postconf: &Path, etc: &str) {
    let output = Command::new(postconf).args(["-c", etc, "-n"]).output().expect("postconf starts");
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Debian's master.cf with nothing chrooted, on our port, with the log service.
fn master(address: SocketAddrV4) -> String {
    let debian =
        std::fs::read_to_string("/usr/share/postfix/master.cf.dist").expect("Debian's package has it");
    let mut lines = Vec::new();
    for line in debian.lines().filter(|l| !l.starts_with('#') && !l.trim().is_empty()) {
        let mut fields: Vec<&str> = line.split_whitespace().collect();
        if line.starts_with(' ') || fields.len() < 8 {
            lines.push(line.to_string()); // goes on from the line before
            continue;
        }
        if fields[0] == "postlog" {
            continue;
        }
        let own = address.to_string();
        fields[4] = "n";
        if fields[..2] == ["smtp", "inet"] {
            fields[0] = &own;
        }
        if fields[0] == "qmgr" {
            fields[5] = "5"; // A message whose retry found it locked waits for the next wake-up.
        }
        lines.push(fields.join(" "));
    }
    lines.push("tlsproxy unix - - n - 0 tlsproxy".into());
    lines.push("postlog unix-dgram n - n - 1 postlogd".into());
    lines.join("\n") + "\n"
}

/// Runs a program to its end. Its output goes nowhere: a daemon that it leaves behind would keep a pipe open.
fn run(command: &mut Command) {
    let status = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    assert!(status.expect("the program starts").success(), "{command:?} failed");
}
