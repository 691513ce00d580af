//! Sending a message, finding it again, and judging its signature.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{program, unpacked, wait_for};

/// Signs standard input for a domain with a key file, or verifies it against a TXT record.
pub(crate) const DKIMPY: &str = "
import dkim, sys
what, name, key, octets = *sys.argv[1:], sys.stdin.buffer.read()
if what == 'sign':
    form = (b'relaxed', b'simple')
    sys.stdout.buffer.write(dkim.sign(octets, b's', name.encode(), open(key, 'rb').read(), canonicalize=form))
else:
    print(dkim.verify(octets, dnsfunc=lambda asked, **_: key.encode() if asked == name.encode() + b'.' else None))
";

/// dkimpy, as signer and judge.
pub(crate) struct Dkimpy(PathBuf);

impl Dkimpy {
    pub(crate) fn find() -> Option<Dkimpy> {
        unpacked("dkimpy", "HOLDFAST_PYTHON", "python/bin/python").map(Dkimpy)
    }

    pub(crate) fn run(&self, arguments: [&str; 3], message: &[u8]) -> Vec<u8> {
        let mut command = Command::new(&self.0);
        let command = command.args(["-c", DKIMPY]).args(arguments).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(message).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        output.stdout
    }

    /// True if the first signature of `message` verifies with the TXT record `value` at `name`.
    pub(crate) fn accepts(&self, (name, value): &(String, String), message: &[u8]) -> bool {
        self.run(["verify", name, value], message) == b"True\n"
    }
}

/// Makes a stranger's DKIM key. Returns its file and the text of its record.
pub(crate) fn new_key(panel: &Panel) -> Option<(String, String)> {
    let script = format!(
        "{0} genrsa -traditional -out dkim.key 2048 && {0} rsa -in dkim.key -pubout -outform DER | {0} base64 -A",
        program("openssl")?.display()
    );
    let public = Command::new("sh").args(["-c", &script]).current_dir(panel.nodes.dir()).output().unwrap();
    let record = format!("v=DKIM1; p={}", String::from_utf8(public.stdout).unwrap().trim());
    Some((panel.nodes.dir().join("dkim.key").display().to_string(), record))
}

/// Sends `message` from `from` to `to` at node 1, by BDAT if `chunked`. Returns the last reply's code.
pub(crate) fn send(panel: &Panel, from: &str, to: &str, message: &[u8], chunked: bool) -> u16 {
    let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
    assert_eq!(client.insist(&format!("MAIL FROM:{from}\r\n")).unwrap(), 250);
    let code = client.insist(&format!("RCPT TO:<{to}>\r\n")).unwrap();
    if code != 250 {
        return code;
    }
    if chunked {
        let (first, last) = message.split_at(message.len() / 3);
        client.send(&[format!("BDAT {}\r\n", first.len()).as_bytes(), first].concat()).unwrap();
        assert_eq!(client.reply().unwrap(), 250);
        client.send(&[format!("BDAT {} LAST\r\n", last.len()).as_bytes(), last].concat()).unwrap();
    } else {
        assert_eq!(client.say("DATA\r\n").unwrap(), 354);
        client.send(&[message, b".\r\n"].concat()).unwrap();
    }
    client.reply().unwrap()
}

/// Waits for the only mail to the local part `to`, and returns it.
pub(crate) fn arrived(panel: &Panel, to: &str) -> String {
    let find = || panel.server.taken().into_iter().find(|taken| taken.recipient == to);
    wait_for(&format!("mail to {to}"), || find().is_some());
    String::from_utf8(find().unwrap().octets).unwrap()
}

/// Runs a command, and returns all that it printed.
pub(crate) fn said(panel: &Panel, words: &str) -> String {
    let output = panel.nodes.ask(&Vec::from_iter(words.split(' ')));
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}
