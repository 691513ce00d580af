//! Hosts whose TLS does not come about, or is older or odder than it should be: mail goes there as well as it may, and is never lost for that.

use std::path::{Path, PathBuf};
use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::peers::odd_host::{good, host, log, send};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{free_port, program, wait_for};

#[test]
fn a_handshake_that_failed_once_bounces_nothing() {
    let (address, heard) = host("250-odd.example\r\n250 STARTTLS\r\n", |_, line| match line {
        "STARTTLS" => "454 4.7.0 not now\r\n",
        _ if line.starts_with("MAIL") => "530 5.7.0 Must issue a STARTTLS command first\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    send(&nodes, "waits", &["r"]);
    let asked = || heard.lock().unwrap().iter().filter(|line| line.ends_with("STARTTLS")).count();
    // Several connections may find out at the same time.
    wait_for("it to be put off", || log(&nodes).contains("status=deferred (530"));
    let before = asked();
    wait_for("TLS to be tried again", || asked() > before);
    assert!(!log(&nodes).contains("bounced"), "{}", log(&nodes));
    assert_eq!(nodes.queued(), Some(1));
}

/// TLS that is offered and does not come about: mail goes in the clear, and the next message does not wait for it again.
#[test]
fn a_handshake_that_fails_is_remembered() {
    let (address, heard) = host("250-odd.example\r\n250 STARTTLS\r\n", |_, line| match line {
        "STARTTLS" => "220 2.0.0 go\r\nwhat is this\r\n!",
        "." => "250 2.0.0 taken\r\n!",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    for n in 0..15 {
        send(&nodes, &format!("clear{n}"), &["r"]);
        nodes.wait_drained();
    }
    let said = |what: &str| heard.lock().unwrap().iter().filter(|line| line.ends_with(what)).count();
    // Each leader finds out for itself, in two handshakes.
    assert!(said(" .") >= 15 && (1..=6).contains(&said("STARTTLS")), "{:?}", heard.lock().unwrap());
    let log = log(&nodes);
    assert!(log.contains("offered, and did not come about ("), "{log}");
    assert!(log.contains("; wanted: TLS if it is offered (policy opportunistic"), "{log}");
    assert!(log.contains("did not come about some minutes ago") && !log.contains("status=deferred"), "{log}");
}

/// What is refused without the TLS that failed before is tried with it once, and refused then, however much other mail goes without meanwhile.
#[test]
fn a_refusal_is_not_put_off_for_want_of_tls_again_and_again() {
    let (address, heard) = host("250-odd.example\r\n250 STARTTLS\r\n", |_, line| match line {
        "STARTTLS" => "220 2.0.0 go\r\nwhat is this\r\n!",
        _ if line.contains("no@") => "550 5.1.1 nobody\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "first", &["r"]);
    nodes.wait_drained();
    send(&nodes, "refused", &["no"]);
    wait_for("the refusal", || {
        send(&nodes, "another", &["r"]);
        log(&nodes).contains("status=bounced")
    });
    assert!(log(&nodes).matches("status=deferred (550").count() <= 1, "{:?}", heard.lock().unwrap());
}

/// `route check` and `doctor` must not call a host good that takes no mail without TLS.
#[test]
fn a_check_fails_where_the_session_is_too_weak_for_the_host() {
    const OFFER: &str = "250-odd.example\r\n250 STARTTLS\r\n";
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.route("test.example", &host(OFFER, |_, line| broken_tls(line)).0);
    let cases = [
        ("a.example", "opportunistic", "RCPT", "550 no\r\n", "would come back: 550 no; this answers a test"),
        (
            "b.example",
            "opportunistic",
            "MAIL",
            "530 5.7.0 STARTTLS first\r\n",
            "would wait: 4.7.1 it wants TLS",
        ),
        ("c.example", "opportunistic", "RCPT", "451 4.7.0 later\r\n", "would wait: 451 4.7.0 later"),
        ("d.example", "opportunistic", "MAIL", "!", "would wait"),
        (
            "e.example",
            "none",
            "RCPT",
            "550 5.7.1 Must use TLS\r\n",
            "would come back: 550 5.7.1 Must use TLS",
        ),
        ("f.example", "none", "MAIL", "530 5.7.0 log in\r\n", "would wait: 4.7.1 it wants TLS or a login"),
        ("j.example", "none", "RCPT", "550 5.7.1 Authentication required\r\n", "would come back"),
        (".k.example", "none", "MAIL", "530 5.7.0 log in\r\n", "would wait"),
        ("l.example", "none", "MAIL", "550 5.7.1 go away\r\n", "would come back"),
        ("m.example", "none", "MAIL", "550 5.1.8 bad sender\r\n", "accept a test: 550 5.1.8"),
        ("n.example", "opportunistic", "RCPT", "550 No such user here\r\n", "accept a test: 550 No"),
        (".g.example", "opportunistic", "RCPT", "550 no\r\n", "would come back"),
        ("h.example", "opportunistic", "RCPT", "550 5.1.1 nobody\r\n", "accept a test: 550 5.1.1 nobody"),
        ("i.example", "opportunistic", "RCPT", "250 ok\r\n", "good: in the clear, as TLS failed"),
    ];
    for (route, policy, command, reply, words) in cases {
        let rule = move |_, line: &str| if line.starts_with(command) { reply } else { broken_tls(line) };
        let (address, heard) = host(OFFER, rule);
        nodes.set_route(route, &["--to", &address, "--tls", policy]);
        let domain = if route.starts_with('.') { format!("sub{route}") } else { route.into() };
        let output = nodes.ask(&["route", "check", &domain]);
        let text = String::from_utf8_lossy(&output.stdout);
        let is_good = !words.starts_with("would");
        assert!(text.contains(words) && output.status.success() == is_good, "{route}: {text}");
        assert!(!heard.lock().unwrap().iter().any(|line| line.ends_with("DATA")));
    }
    let output = nodes.ask(&["doctor"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("a.example takes mail from no node now: 550 no; this answers a test"), "{text}");
    // The domain under a wide route is made up, so only the replies to MAIL count there.
    assert!(
        text.contains(".k.example takes mail from no node") && !text.contains(".g.example takes"),
        "{text}"
    );

    // Delivery goes on to a second host after such a reply, and the check says so.
    let (first, _) =
        host(OFFER, |_, line| if line.starts_with("MAIL") { "530 no\r\n" } else { broken_tls(line) });
    let (second, heard) = host(OFFER, |_, line| broken_tls(line));
    nodes.set_route("two.example", &["--to", &format!("{first},{second}")]);
    let output = nodes.ask(&["route", "check", "two.example"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    send(&nodes, "one", &["r@two.example"]);
    let has_mail = || heard.lock().unwrap().iter().any(|line| line.ends_with(" ."));
    wait_for("mail at the second host", has_mail);
}

/// The replies of a good host whose handshakes all fail.
fn broken_tls(line: &str) -> &'static str {
    if line == "STARTTLS" { "220 2.0.0 go\r\nwhat is this\r\n!" } else { good(line) }
}

/// A host with TLS that is odd in one way. What it hears goes to standard output, with whether it came in the clear. Its arguments are certificate,
/// key, port and that way: `talkative` says more behind its 220 than it should, as somebody between might; `busy` ends the first two sessions
/// within TLS with 421; `mute` ends all of them without a word; `stalled` says nothing behind its 220; `old` knows no TLS 1.3; `first` begins
/// with it, and listens on port 465. `resets` and `drops` have a firewall that does so with a large ClientHello, and `first` has the former.
/// `limits` resets too, and then refuses the next connection. `alerts` answers such a ClientHello with an alert.
const TLS_HOST: &str = "
import socket, ssl, sys, threading, time
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.set_ciphers('DEFAULT@SECLEVEL=0')
context.load_cert_chain(sys.argv[1], sys.argv[2])
if sys.argv[4] == 'old':
    context.maximum_version = ssl.TLSVersion.TLSv1_2
how, busy = sys.argv[4], [1, 1] if sys.argv[4] == 'busy' else []

def talk(stream, where):
    is_data = False
    for line in stream.makefile('rb'):
        line = line.strip()
        print(where, line.decode(), flush=True)
        if is_data and line != b'.':
            continue
        if where == 'clear' and line == b'STARTTLS':
            return True
        if where == 'secret' and busy:
            busy.pop()
            stream.sendall(b'421 busy\\r\\n')
            return False
        is_data = line == b'DATA'
        is_offer = where == 'clear' and line.startswith(b'EHLO')
        chunks = b'250-CHUNKING\\r\\n' if how == 'talkative' else b''
        stream.sendall(b'250-odd.example\\r\\n' + chunks + b'250 STARTTLS\\r\\n' if is_offer else b'354 go\\r\\n' if is_data else b'250 ok\\r\\n')

def pass_firewall(plain):
    if how in ('first', 'resets', 'drops', 'limits', 'alerts') and int.from_bytes(plain.recv(5, socket.MSG_PEEK)[3:], 'big') > 1000:
        print('large hello', flush=True)
        time.sleep(60 if how == 'drops' else 0)
        busy.extend([1] if how == 'limits' else [])
        if how == 'alerts':
            plain.recv(4096)
            plain.sendall(bytes([21, 3, 3, 0, 2, 2, 40]))
        plain.close()
        raise OSError('firewall')

def serve(plain):
    try:
        if how == 'first':
            pass_firewall(plain)
            secret = context.wrap_socket(plain, server_side=True)
            secret.sendall(b'220 odd.example\\r\\n')
            return talk(secret, 'secret')
        if how == 'limits' and busy:
            busy.pop()
            plain.sendall(b'421 busy\\r\\n')
            return plain.close()
        plain.sendall(b'220 odd.example\\r\\n')
        if not talk(plain, 'clear'):
            return plain.close()
        plain.sendall(b'220 go\\r\\n' + (b'250-evil.example\\r\\n250 CHUNKING\\r\\n' if how == 'talkative' else b''))
        if how == 'stalled':
            time.sleep(60)
        pass_firewall(plain)
        secret = context.wrap_socket(plain, server_side=True)
        if how != 'mute':
            talk(secret, 'secret')
        secret.close()
    except OSError as e:
        print('ended:', e, flush=True)

server = socket.create_server(('127.0.0.1', int(sys.argv[3])))
while True:
    threading.Thread(target=serve, args=[server.accept()[0]], daemon=True).start()
";

/// Has mail for `test.example` go to a host with TLS that is odd in this way. What the host heard once it is there.
fn mail_to_tls_host(how: &str) -> Option<String> {
    mail_to_host_of_key(how, |pki| (pki.join("node-1.crt"), pki.join("node-1.key"), Vec::new()))
}

/// As [`mail_to_tls_host`], with a certificate and key that are made in a directory, and more words for the route.
fn mail_to_host_of_key(how: &str, make: impl Fn(&Path) -> (PathBuf, PathBuf, Vec<String>)) -> Option<String> {
    let python = program("python3")?;
    let port = if how == "first" { 465 } else { free_port() };
    // A dropped ClientHello must be survived with the default timeout, also by the quick checks.
    let timeout = if how == "drops" { "[delivery]" } else { "[delivery]\nconnect_timeout = \"8s\"" };
    let nodes = Nodes::start_with(|_, text| text.replace("[delivery]", timeout));
    let (certificate, key, more) = make(&nodes.dir().join("pki"));
    let to = format!("127.0.0.1:{port}");
    let words: Vec<&str> = ["--to", &to].into_iter().chain(more.iter().map(String::as_str)).collect();
    nodes.set_route("test.example", &words);
    let heard = nodes.dir().join("heard");
    let mut child = Command::new(python)
        .args(["-c", TLS_HOST])
        .args([certificate, key])
        .args([&port.to_string(), how])
        .stdout(std::fs::File::create(&heard).unwrap())
        .spawn()
        .unwrap();
    send(&nodes, "secret", &["r"]);
    let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| nodes.wait_drained()));
    let doctor =
        (how == "drops").then(|| String::from_utf8_lossy(&nodes.ask(&["doctor"]).stdout).into_owned());
    drop(child.kill());
    drop(child.wait());
    let heard = std::fs::read_to_string(heard).unwrap();
    assert!(done.is_ok(), "{heard}\n{}", log(&nodes));
    assert!(doctor.as_ref().is_none_or(|text| text.contains("tried from each of 3 nodes")), "{doctor:?}");
    Some(heard)
}

/// What a host seems to say behind its 220 was said by whoever sits between, and is forgotten (RFC 3207 §4.2).
#[test]
fn nothing_is_taken_along_into_a_hosts_tls() {
    let Some(heard) = mail_to_tls_host("talkative") else { return };
    assert!(heard.contains("secret DATA\n") && !heard.contains("BDAT"), "{heard}");
}

/// Whose handshake is good is not spoken to in the clear because something else goes wrong.
#[test]
fn a_busy_host_is_no_reason_to_go_without_tls() {
    let Some(heard) = mail_to_tls_host("busy") else { return };
    assert!(!heard.contains("clear MAIL") && heard.matches("STARTTLS").count() >= 2, "{heard}");
}

/// In TLS 1.3 a host may refuse the handshake after we are through with it, and some never begin theirs.
#[test]
fn tls_that_does_not_come_about_is_done_without() {
    for how in ["mute", "stalled"] {
        let Some(heard) = mail_to_tls_host(how) else { return };
        let tries = heard.matches("STARTTLS").count();
        assert!(heard.contains("clear MAIL") && (1..=6).contains(&tries), "{how}: {heard}");
    }
}

/// Post-quantum key exchange is tried first, and a host that cannot take its size still gets TLS.
#[test]
fn a_firewall_that_stops_a_large_hello_is_no_reason_to_go_without_tls() {
    for (how, policy) in [
        ("resets", "opportunistic"),
        ("drops", "require"),
        ("limits", "opportunistic"),
        ("alerts", "opportunistic"),
    ] {
        let words = || vec!["--tls".to_owned(), policy.to_owned()];
        let make = |pki: &Path| (pki.join("node-1.crt"), pki.join("node-1.key"), words());
        let Some(heard) = mail_to_host_of_key(how, make) else { return };
        assert!(heard.contains("large hello") && heard.contains("secret DATA\n"), "{how}: {heard}");
        assert!(!heard.contains("clear MAIL"), "{how}: {heard}");
    }
}

/// RFC 8314 §3.3: on its port TLS comes before all else, also if it need not be there.
#[test]
fn tls_comes_first_where_a_port_says_so() {
    if !network::is_own() {
        return;
    }
    let Some(heard) = mail_to_tls_host("first") else { return };
    assert!(heard.contains("secret DATA\n") && !heard.contains("clear"), "{heard}");
}

/// Where any certificate will do, or its key is known, nothing else in it counts: neither that it is of the first version of X.509 nor, with any, how short
/// its key is.
#[test]
fn old_certificates_will_do() {
    let Some(openssl) = program("openssl") else { return };
    for (how, bits, is_pinned) in
        [("new", 2048, true), ("old", 2048, true), ("new", 1024, false), ("old", 1024, false)]
    {
        let make = |pki: &Path| {
            let [key, request, certificate] = ["old.key", "old.csr", "old.crt"].map(|name| pki.join(name));
            let run = |args: &str| -> Option<String> {
                let files = args.replace("KEY", &key.display().to_string());
                let files = files.replace("REQUEST", &request.display().to_string());
                let files = files.replace("CERTIFICATE", &certificate.display().to_string());
                let output = Command::new(&openssl).args(files.split(' ')).output().unwrap();
                output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
            };
            let new = format!("-newkey rsa:{bits} -nodes -subj /CN=old -keyout KEY");
            // OpenSSL makes such certificates only if it is asked to since 3.2, and cannot be asked before.
            let is_made = run(&format!("req -x509 -x509v1 {new} -days 30 -out CERTIFICATE")).is_some()
                || run(&format!("req -new {new} -out REQUEST")).is_some()
                    && run("x509 -req -in REQUEST -signkey KEY -days 30 -out CERTIFICATE").is_some();
            assert!(is_made);
            assert!(run("x509 -noout -text -in CERTIFICATE").unwrap().contains("Version: 1 "));
            let more = match is_pinned {
                true => {
                    vec!["--tls".into(), "verify".into(), "--pin".into(), key_digest(&certificate).unwrap()]
                }
                false => vec!["--tls".into(), "require".into()],
            };
            (certificate, key, more)
        };
        let Some(heard) = mail_to_host_of_key(how, make) else { return };
        assert!(heard.contains("secret DATA\n"), "{how} {bits}: {heard}");
    }
}
