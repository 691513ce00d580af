//! Python's SMTP server on both sides, and signatures (DKIM, RFC 6376) that are good behind us. `HOLDFAST_PYTHON` names a Python that has aiosmtpd and
//! dkimpy.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use jepsen_style_tests::checkers::NAME;
use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::run::customer::{Chunks, Customer};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, free_port, program, secret, signal, unpacked, wait_for};

fn python() -> Option<PathBuf> {
    unpacked("aiosmtpd and dkimpy", "HOLDFAST_PYTHON", "python/bin/python")
}

/// A server that hands mail to one of aiosmtpd's handlers. Its arguments are its port, the handler and that one's arguments.
const SERVER: &str = "
import sys, threading
from aiosmtpd import controller, handlers
port, handler, args = int(sys.argv[1]), getattr(handlers, sys.argv[2]), sys.argv[3:]
args = [int(arg) if arg.isdigit() else arg for arg in args]
controller.Controller(handler(*args), hostname='127.0.0.1', port=port).start()
threading.Event().wait()
";

/// A server that takes mail within TLS from whoever logs in by AUTH LOGIN. Its arguments are its port, certificate, key and mailbox.
const LOGIN: &str = "
import ssl, sys, threading
from aiosmtpd import controller, handlers, smtp
port, cert, key, mailbox = sys.argv[1:]
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(cert, key)
def known(server, session, envelope, mechanism, said):
    good = mechanism == 'LOGIN' and (said.login, said.password) == (b'ann', b'good word')
    return smtp.AuthResult(success=good, handled=False)
controller.Controller(
    handlers.Mailbox(mailbox), hostname='127.0.0.1', port=int(port), tls_context=context, require_starttls=True,
    auth_required=True, auth_exclude_mechanism=['PLAIN'], authenticator=known).start()
threading.Event().wait()
";

/// aiosmtpd; it ends with this value.
struct Server(Child, String);

impl Server {
    /// With one of its handlers.
    fn start(python: &PathBuf, handler: &[&str]) -> Server {
        Server::run(python, SERVER, handler)
    }

    fn run(python: &PathBuf, script: &str, arguments: &[&str]) -> Server {
        let port = free_port();
        let address = format!("127.0.0.1:{port}");
        let child = Command::new(python)
            .args(["-c", script, &port.to_string()])
            .args(arguments)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let server = Server(child, address);
        wait_for("aiosmtpd", || std::net::TcpStream::connect(&server.1).is_ok());
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn aiosmtpd_on_both_sides() {
    let Some(python) = python() else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    let mailbox = nodes.dir().join("maildir");
    let customer = Server::start(&python, &["Mailbox", &mailbox.display().to_string()]);
    nodes.route("test.example", &customer.1);
    let node = nodes.smtp(1);
    let (host, port) = node.split_once(':').unwrap();
    let relay = Server::start(&python, &["Proxy", host, port]);
    let mut client = Client::connect(0, &relay.1).unwrap();
    for n in 0..5 {
        let name = format!("python{n}");
        assert_eq!(client.transact(&name, &["r"], &message(&name, 20_000)).outcome, Outcome::Ok);
    }
    nodes.wait_drained();
    for n in 0..5 {
        assert!(files_contain(&mailbox, format!("canary-python{n}-line-000100").as_bytes()), "message {n}");
    }
}

/// Not all hosts know AUTH PLAIN.
#[test]
fn we_log_in_by_what_a_host_knows() {
    let Some(python) = python() else { return };
    let credentials = "[delivery]\ncredentials = \"passwords\"\n";
    let mut nodes = Nodes::prepare(|_, text| text.replace("[delivery]\n", credentials));
    let pki = nodes.dir().join("pki");
    let mailbox = nodes.dir().join("maildir");
    let files = [pki.join("node-1.crt"), pki.join("node-1.key"), mailbox.clone()];
    let Some(digest) = key_digest(&files[0]) else { return };
    let files = files.map(|file| file.display().to_string());
    let host = Server::run(&python, LOGIN, &files.each_ref().map(|file| &**file));
    secret(&nodes.dir().join("passwords"), &format!("{} ann:good word\n", host.1));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.set_route("test.example", &["--to", &host.1, "--tls", "verify", "--pin", &digest]);
    let mut client = Client::connect(0, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("login", &["r"], &message("login", 900)).outcome, Outcome::Ok);
    nodes.wait_drained();
    assert!(files_contain(&mailbox, b"canary-login-line-000001"));
    // Of a wrong password the mail waits, whoever that is to hear of.
    let other = Server::run(&python, LOGIN, &files.each_ref().map(|file| &**file));
    secret(&nodes.dir().join("passwords"), &format!("{} ann:old word\n", other.1));
    for id in 1..=3 {
        let pid = nodes.pid(id).unwrap();
        assert!(signal("HUP", pid));
        let read = "settings and certificates were read again";
        wait_for(read, || nodes.stderr(id).contains(read));
    }
    nodes.set_route("test.example", &["--to", &other.1, "--tls", "verify", "--pin", &digest]);
    assert_eq!(client.transact("refused", &["r"], &message("refused", 900)).outcome, Outcome::Ok);
    wait_for("it to wait", || {
        let log: String = (1..=3).map(|id| nodes.maillog(id)).collect();
        log.contains("status=deferred (4.7.8 127.0.0.1 does not let us in: 535 ")
    });
}

/// Signs or verifies a message on standard input; its arguments are which, and the file of a key.
const DKIM: &str = "
import dkim, sys
what, key, octets = sys.argv[1], open(sys.argv[2], 'rb').read(), sys.stdin.buffer.read()
if what == 'sign':
    sys.stdout.buffer.write(dkim.sign(octets, b's', b'test.example', key, include_headers=[b'from', b'subject']) + octets)
else:
    sys.exit(0 if dkim.verify(octets, dnsfunc=lambda *_, **__: b'v=DKIM1; k=rsa; p=' + key.strip()) else 1)
";

#[test]
fn signatures_are_good_behind_us() {
    let (Some(python), Some(openssl)) = (python(), program("openssl")) else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let script = format!(
        "cd '{0}' && {1} genrsa -out dkim.key 2048 && {1} rsa -in dkim.key -pubout -outform DER | {1} base64 -A > dkim.pub",
        nodes.dir().display(),
        openssl.display()
    );
    assert!(Command::new("sh").args(["-c", &script]).output().unwrap().status.success());
    let run = |what: &str, key: &str, octets: &[u8]| {
        let mut child = Command::new(&python)
            .args(["-c", DKIM, what])
            .arg(nodes.dir().join(key))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(octets).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.success(), output.stdout)
    };
    for (n, chunks) in [Chunks::NotOffered, Chunks::Taken].into_iter().enumerate() {
        customer.set_chunks(chunks);
        let name = format!("signed{n}");
        // Blanks at the ends of lines, dots, and octets beyond ASCII.
        let text = format!(
            "{NAME}{name}\r\nFrom: A <a@test.example>\r\nSubject: =?utf-8?q?=C3=BC?=\r\n\r\n. \r\n..\t \r\n\u{fc}  \r\n\r\n\r\n"
        );
        let (done, signed) = run("sign", "dkim.key", text.as_bytes());
        assert!(done && signed.len() > text.len());
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        client.chunk = (n == 1).then_some(77);
        assert_eq!(client.transact(&name, &["r"], &signed).outcome, Outcome::Ok);
        nodes.wait_drained();
        let taken = customer.taken().pop().unwrap().octets;
        assert!(run("verify", "dkim.pub", &taken).0, "{}", String::from_utf8_lossy(&taken));
        let changed = String::from_utf8_lossy(&taken).replace("\t \r\n", "\r\n\r\n");
        assert!(!run("verify", "dkim.pub", changed.as_bytes()).0, "it would notice a change");
    }
}
