//! Debian's Exim as a stranger on either side, with an instance of its own in a temporary directory. Unlike Postfix it sends chunks
//! (RFC 3030), as well as taking them. Taken from its package without installing it, since a machine has one mail server.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::tools::{programs, wait_for};

/// A running Exim; it ends with this value.
pub struct Exim {
    dir: tempfile::TempDir,
    binary: PathBuf,
    port: u16,
    daemon: Child,
}

impl Exim {
    /// Starts an instance on `port` that keeps what comes for `test.example`, and sends what is for `via.example` to `relay`. `None` without
    /// Exim or root.
    ///
    /// # Panics
    /// If it does not start, which takes root, or if it is not there and `HOLDFAST_REQUIRE_PEERS` is set.
    pub fn start(port: u16, relay: &str) -> Option<Exim> {
        let (host, relay_port) = relay.rsplit_once(':').expect("HOST:PORT");
        Exim::start_with(port, "", &[], &|dir| {
            let at = dir.display();
            format!(
                "begin routers\n\
                 out:\n  driver = manualroute\n  domains = via.example : *.via.example\n  route_list = * {host}::{relay_port}\n  self = send\n  transport = out\n\
                 here:\n  driver = accept\n  domains = test.example\n  transport = here\n\
                 begin transports\n\
                 out:\n  driver = smtp\n  hosts_try_chunking = *\n  hosts_avoid_tls = *\n\
                 here:\n  driver = appendfile\n  file = {at}/taken\n  user = daemon\n  group = daemon\n"
            )
        })
    }

    /// Starts an instance that sends everything by MX records with DANE, waits only briefly for a silent address,
    /// and retries every few seconds. `None` without Exim or root.
    pub(crate) fn start_as_sender(port: u16) -> Option<Exim> {
        Exim::start_with(
            port,
            "deliver_drop_privilege\nqueue_run_max = 1\nsmtp_accept_queue_per_connection = 0\n",
            &["-q3s"],
            &|_| {
                "begin routers\nout:\n  driver = dnslookup\n  transport = out\n\
             begin transports\nout:\n  driver = smtp\n  hosts_require_dane = *\n  hosts_try_fastopen =\n  \
             connect_timeout = 2s\n  command_timeout = 10s\n  data_timeout = 10s\n  final_timeout = 10s\n\
             begin retry\n* * F,1h,3s\n"
                    .into()
            },
        )
    }

    /// Starts an instance that logs in at port 587 of `smarthost`, and sends everything there in chunks.
    pub fn start_with_login(port: u16, smarthost: &str, user: &str, password: &str) -> Option<Exim> {
        Exim::start_with(port, "deliver_drop_privilege\n", &["-q3s"], &|_| {
            format!(
                "begin routers\nout:\n  driver = manualroute\n  route_list = * {smarthost}::587\n  self = send\n  transport = out\n\
                 begin transports\nout:\n  driver = smtp\n  hosts_require_auth = *\n  hosts_try_fastopen =\n\
                 begin retry\n* * F,1h,3s\n\
                 begin authenticators\nlogin:\n  driver = plaintext\n  public_name = LOGIN\n  client_send = : {user} : {password}\n"
            )
        })
    }

    /// Starts an instance that accepts only the local parts that match `pattern`.
    pub fn start_knowing(port: u16, pattern: &str) -> Option<Exim> {
        Exim::start_with(port, "", &[], &|_| {
            format!("    local_parts = {pattern}\n  deny message = Unrouteable address\n")
        })
    }

    /// Starts the daemon with further main `settings` and `words`. `routes` gets its directory, and
    /// continues the ACL `all`, which ends with `accept`.
    pub fn start_with(
        port: u16,
        settings: &str,
        words: &[&str],
        routes: &dyn Fn(&Path) -> String,
    ) -> Option<Exim> {
        let program = crate::tools::unpacked("Exim", "HOLDFAST_EXIM", "exim/usr/sbin/exim4")?;
        programs(&["unshare", "mount", "bash"])?;
        crate::tools::root()?;
        let dir = tempfile::Builder::new().prefix("holdfast-exim-").tempdir().expect("a directory");
        // It starts itself again as a user who may not reach where it was taken from.
        let binary = dir.path().join("exim4");
        std::fs::copy(program, &binary).expect("HOLDFAST_EXIM is a program");
        let at = dir.path().display();
        let program = binary.display();
        let text = format!(
            "exim_path = {program}\nprimary_hostname = exim.example\nspool_directory = {at}/spool\n\
             log_file_path = {at}/%slog\nexim_user = daemon\nexim_group = daemon\nacl_smtp_rcpt = all\nkeep_environment =\n\
             local_interfaces = 127.0.0.1\ndaemon_smtp_ports = {port}\nchunking_advertise_hosts = *\n\
             tls_advertise_hosts =\nhost_lookup =\n{settings}\
             begin acl\nall:\n  accept\n\
             {}",
            routes(dir.path())
        );
        let conf = dir.path().join("conf");
        std::fs::write(&conf, text).expect("the directory is ours");
        std::fs::write(dir.path().join("taken"), "").expect("the directory is ours");
        run(Command::new("chown").args(["-R", "daemon:daemon"]).arg(dir.path()));
        run(Command::new("chown").arg("root:root").arg(&conf));
        // Debian's program looks for a user of this name before it reads anything.
        for (file, line) in [("passwd", "Debian-exim:x:1:1::/:/bin/false\n"), ("group", "Debian-exim:x:1:\n")]
        {
            let text = std::fs::read_to_string(Path::new("/etc").join(file)).expect("it is there");
            std::fs::write(dir.path().join(file), text + line).expect("the directory is ours");
        }
        let daemon = within(dir.path(), &binary)
            .arg("-bdf")
            .args(words)
            .stdin(Stdio::null())
            .spawn()
            .expect("unshare");
        let exim = Exim { dir, binary, port, daemon };
        wait_for("Exim to listen", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        Some(exim)
    }

    /// Where it takes mail.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Hands it a message, whose lines end with LF, for one recipient, and waits until it has tried to send it.
    ///
    /// # Panics
    /// If it does not take it.
    pub fn submit(&self, recipient: &str, text: &str) {
        let mut command = within(self.dir.path(), &self.binary);
        let command = command.args(["-odf", "-i", "-f", "a@b.example", recipient]).stdin(Stdio::piped());
        let mut child = command.spawn().expect("unshare");
        let mut input = child.stdin.take().expect("a pipe");
        input.write_all(text.as_bytes()).expect("it reads");
        drop(input);
        assert!(child.wait().is_ok_and(|status| status.success()), "Exim does not take it: {}", self.log());
    }

    /// Has it try its deferred mail once more. [`Exim::start`] gives it no queue runner.
    pub fn run_queue(&self) {
        run(within(self.dir.path(), &self.binary).arg("-qff"));
    }

    /// Its log: `<=` is what came in, `=>` what went out, and `K` says that it was in chunks.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("mainlog")).unwrap_or_default()
    }

    /// What it kept, one message after the other, with LF at the ends of lines.
    pub fn taken(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("taken")).unwrap_or_default()
    }
}

impl Drop for Exim {
    fn drop(&mut self) {
        drop(self.daemon.kill());
        drop(self.daemon.wait());
    }
}

/// Its program, where the user that it looks for is there.
fn within(dir: &Path, binary: &Path) -> Command {
    let script = "mount --bind \"$0/passwd\" /etc/passwd && mount --bind \"$0/group\" /etc/group && \
                  exec \"$1\" -C \"$0/conf\" \"${@:2}\"";
    let mut command = Command::new("unshare");
    command.args(["--mount", "bash", "-c", script]).arg(dir).arg(binary);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?}");
}
