//! Tests in which dkimpy, Mail::DKIM and OpenDKIM judge our signatures, and we judge dkimpy's.
//!
//! Each judge runs once for a whole batch, and gets its keys from a callback or a file.

#![expect(clippy::disallowed_methods, reason = "the judges and the corpus are files")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::BASE64;
use foreign_programs::{is_bare, needed, program};
use tempfile::TempDir;

use super::key_record;
use super::tests::{KEY, KEY_NAME, signed, verify, zone};
use crate::header;
use crate::verdict::Verdict;

/// Finds Debian's modules also from a Python that was installed beside Debian's.
const IMPORTS: &str = "
import sys
sys.path.append('/usr/lib/python3/dist-packages')
import base64, dkim, nacl.signing
";

/// Takes a key record and files, and prints a verdict for each file.
const DKIMPY_VERIFIES: &str = "
for name in sys.argv[2:]:
    passes = dkim.verify(open(name, 'rb').read(), dnsfunc=lambda *_, **__: sys.argv[1].encode())
    print('pass' if passes else 'fail')
";

/// Takes an RSA key and files. Prints an Ed25519 key, then five signatures for each file.
const DKIMPY_SIGNS: &str = "
from dkim import asn1, crypto
info = [(asn1.SEQUENCE, [(asn1.INTEGER,), (asn1.SEQUENCE, [(asn1.OBJECT_IDENTIFIER,), (asn1.NULL,)]), (asn1.OCTET_STRING,)])]
inner = asn1.asn1_parse(info, base64.b64decode(sys.argv[1]))[0][2]
rsa = b'-----BEGIN RSA PRIVATE KEY-----\\n' + base64.encodebytes(inner) + b'-----END RSA PRIVATE KEY-----\\n'
curve = nacl.signing.SigningKey.generate()
print(base64.b64encode(bytes(curve.verify_key)).decode())
keys = [(b'one', rsa, b'rsa-sha256'), (b'curve', base64.b64encode(bytes(curve)), b'ed25519-sha256')]
forms = [(header, body) for header in (b'simple', b'relaxed') for body in (b'simple', b'relaxed')]
for index, name in enumerate(sys.argv[2:]):
    message = open(name, 'rb').read()
    # RSA is slow in Python, so the files take turns with its four forms.
    choices = [(keys[0], forms[index % 4])] + [(keys[1], form) for form in forms]
    fields = [dkim.sign(message, selector, b'example.com', key, canonicalize=form, signature_algorithm=kind)
              for (selector, key, kind), form in choices]
    print(base64.b64encode(b''.join(fields)).decode())
";

/// Takes a key record and files, and prints a verdict for each file.
const MAIL_DKIM_VERIFIES: &str = r#"
use Mail::DKIM::Verifier;
my $record = shift;
*Mail::DKIM::DNS::query = sub { Net::DNS::RR->new(name => $_[0], type => 'TXT', txtdata => [unpack '(a200)*', $record]) };
for my $name (@ARGV) {
    open my $file, '<:raw', $name or die $!;
    my $verifier = Mail::DKIM::Verifier->new;
    $verifier->load($file);
    print(($verifier->signatures)[0]->result, "\n");
}
"#;

const AUTHOR: &str = "From: ann@example.com\r\n";

/// Returns messages that try the edges of canonical forms and of the choice of fields.
fn awkward() -> Vec<Vec<u8>> {
    let messages = [
        "\r\n".into(),
        "\r\n\r\n\r\n".into(),
        "\r\n \t\r\n\r\nText\r\n \r\n\t\r\n".into(),
        "SUBJECT:\t two  \r\n \t lines \r\nCc:\r\n\r\n\ta \t b  \r\n.\r\n..\r\n".into(),
        "To: a@a.test\r\nX-Other: b\r\nto: c@a.test\r\nTo:\r\n d@a.test\r\n\r\nText\r\n".into(),
        "Subject: gr\u{fc}n; b=a\r\n\r\n\u{e0}\u{a0} \u{2603}\x0c \r\n".into(),
        format!("{}\r\nText\r\n", "Cc: a@a.test\r\n".repeat(40)),
        format!("\r\n{}Text\r\n", "\r\n".repeat(5000)),
        format!("\r\n{}\r\n", "word  ".repeat(150)).repeat(100),
    ];
    messages.map(|rest: String| format!("{AUTHOR}{rest}").into_bytes()).into()
}

/// Returns a file's message as a client would submit it: with CRLF, one From and a valid header.
fn submitted(file: &[u8]) -> Vec<u8> {
    let lines = file.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut message = AUTHOR.as_bytes().to_vec();
    let mut is_header = true;
    for line in lines.skip(usize::from(file.starts_with(b"From "))) {
        let name = line.iter().position(|byte| *byte == b':').map(|colon| &line[..colon]);
        let is_field = name.is_some_and(|name| !name.is_empty() && name.iter().all(u8::is_ascii_graphic));
        if is_header && !is_field && !matches!(line, [b' ' | b'\t', ..]) {
            is_header = false;
            message.extend(if line.is_empty() { &b""[..] } else { b"\r\n" });
        }
        if is_header && name.is_some_and(|name| name.eq_ignore_ascii_case(b"from")) {
            message.extend(b"X-");
        }
        message.extend([line, b"\r\n"].concat());
    }
    message
}

/// Returns the awkward messages, CPython's test messages and SpamAssassin's samples.
fn corpus() -> Option<Vec<Vec<u8>>> {
    let find = "import test.test_email as it; print(it.__path__[0] + '/data', end='')";
    let cpython =
        needed("libpython3-testsuite", run(Command::new(program("python3")?).args(["-I", "-c", find])).ok())?;
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../target/peers/spamassassin/usr/share/doc/spamassassin/examples");
    let samples = std::env::var_os("HOLDFAST_SPAMASSASSIN_SAMPLES").map_or(unpacked, PathBuf::from);
    let samples = needed("SpamAssassin's samples", Some(samples).filter(|it| it.exists() && !is_bare()))?;
    let entries = [cpython.into(), samples].into_iter().flat_map(|dir| fs::read_dir(dir).unwrap());
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|it| it == "txt"));
    files.sort();
    assert!(files.len() > 40, "only {} messages in the corpus", files.len());
    Some(awkward().into_iter().chain(files.iter().map(|file| submitted(&fs::read(file).unwrap()))).collect())
}

/// Returns copies of a signed message with one letter changed: in From, and in any body text.
fn tampered(message: &[u8]) -> Vec<Vec<u8>> {
    let body_offset = header::end(message).unwrap().body_offset;
    let in_from = memchr::memmem::find(message, AUTHOR.as_bytes()).map(|at| at + "From: ".len());
    let in_body = message.iter().rposition(u8::is_ascii_alphabetic).filter(|at| *at >= body_offset);
    let change = |at: usize| {
        [&message[..at], if message[at] == b'x' { b"y" } else { b"x" }, &message[at + 1..]].concat()
    };
    in_from.into_iter().chain(in_body).map(change).collect()
}

/// Returns what a program prints, or its complaint if it fails.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|why| why.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

fn dkimpy(script: &str) -> Option<Command> {
    let mut python = Command::new(program("python3")?);
    let probe = run(Command::new(python.get_program()).args(["-I", "-c", IMPORTS]));
    needed("python3-dkim and python3-nacl", probe.ok())?;
    python.args(["-I", "-c", &[IMPORTS, script].concat()]);
    Some(python)
}

/// Writes each message into a file of a new folder, and returns the files' names.
fn store(messages: &[Vec<u8>]) -> (TempDir, Vec<String>) {
    let dir = TempDir::new().unwrap();
    let names: Vec<_> = (0..messages.len()).map(|index| format!("{index}.eml")).collect();
    for (name, message) in names.iter().zip(messages) {
        fs::write(dir.path().join(name), message).unwrap();
    }
    (dir, names)
}

/// Has `judge` print one line for each signed or tampered file. Only a pass may end with `pass`.
fn check_judge(name: &str, pass: &str, judge: impl FnOnce(&Path, &[String]) -> String) {
    let Some(corpus) = corpus() else { return };
    let mut messages: Vec<_> = corpus.iter().map(|message| signed(message)).collect();
    messages.extend(messages.iter().flat_map(|message| tampered(message)).collect::<Vec<_>>());
    let (dir, files) = store(&messages);
    let verdicts = judge(dir.path(), &files);
    assert_eq!(verdicts.lines().count(), messages.len(), "{verdicts}");
    for (index, (line, message)) in verdicts.lines().zip(&messages).enumerate() {
        let is_intact = index < corpus.len();
        assert_eq!(line.ends_with(pass), is_intact, "{line}\n{}", String::from_utf8_lossy(message));
        assert_eq!(
            verify(message, &zone())[0].verdict,
            if is_intact { Verdict::Pass } else { Verdict::Fail }
        );
    }
    println!(
        "{name} accepted {} messages and refused {} changed ones",
        corpus.len(),
        messages.len() - corpus.len()
    );
}

#[test]
fn dkimpy_accepts_our_signatures() {
    let Some(mut python) = dkimpy(DKIMPY_VERIFIES) else { return };
    check_judge("dkimpy", "pass", |dir, files| {
        run(python.current_dir(dir).arg(key_record(&KEY.public_key())).args(files)).unwrap()
    });
}

#[test]
fn mail_dkim_accepts_our_signatures() {
    let Some(perl) = program("perl") else { return };
    let probe = run(Command::new(&perl).args(["-MMail::DKIM::Verifier", "-e1"]));
    let Some(_) = needed("libmail-dkim-perl", probe.ok()) else { return };
    check_judge("Mail::DKIM", "pass", |dir, files| {
        let record = key_record(&KEY.public_key());
        run(Command::new(perl).current_dir(dir).args(["-e", MAIL_DKIM_VERIFIES, &record]).args(files))
            .unwrap()
    });
}

#[test]
fn opendkim_accepts_our_signatures() {
    let Some(opendkim) = program("opendkim") else { return };
    check_judge("OpenDKIM", "succeeded", |dir, files| {
        fs::write(dir.join("keys"), format!("{KEY_NAME} {}\n", key_record(&KEY.public_key()))).unwrap();
        fs::write(dir.join("conf"), format!("Mode v\nTestPublicKeys {}/keys\n", dir.display())).unwrap();
        run(Command::new(opendkim).current_dir(dir).args(["-x", "conf", "-t", &files.join(",")])).unwrap()
    });
}

#[test]
fn we_accept_dkimpys_signatures() {
    let Some(mut python) = dkimpy(DKIMPY_SIGNS) else { return };
    let Some(corpus) = corpus() else { return };
    let (dir, files) = store(&corpus);
    let printed =
        run(python.current_dir(&dir).arg(BASE64.encode(&KEY.to_pkcs8().unwrap())).args(files)).unwrap();
    let lines: Vec<_> = printed.lines().collect();
    assert_eq!(lines.len(), 1 + corpus.len());
    let zone = zone().with_text("curve._domainkey.example.com", &format!("k=ed25519; p={}", lines[0]));
    let verdicts =
        |message: &[u8]| verify(message, &zone).iter().take(5).map(|it| it.verdict).collect::<Vec<_>>();
    for (fields, message) in lines[1..].iter().zip(&corpus) {
        let message = [&BASE64.decode(fields.as_bytes()).unwrap()[..], message].concat();
        assert_eq!(verdicts(&message), [Verdict::Pass; 5], "{}", String::from_utf8_lossy(&message));
        for changed in tampered(&message) {
            assert_eq!(verdicts(&changed), [Verdict::Fail; 5]);
        }
    }
    println!("we accepted {} signatures of dkimpy on {} messages", 5 * corpus.len(), corpus.len());
}
