//! A TLS policy that is not met defers with its reason and never downgrades; one that is met is. DNS is Knot, the customer is
//! Postfix with a certificate of nobody's and TLS 1.2.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::knot::{Knot, key_digest};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, wait_for};

/// A message for `test.example` waits; why.
fn wait_deferred(nodes: &Nodes, reason: &str) {
    let mut last = String::new();
    let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for("the reason", || {
            last = String::from_utf8_lossy(&nodes.ask(&["queue", "list"]).stdout).into_owned();
            last.contains(reason)
        });
    }));
    assert!(done.is_ok(), "wanted {reason}; the queue says {last}");
}

/// The name for which the last client came that began with TLS.
fn asked_for(postfix: &Postfix) -> String {
    let log = postfix.maillog();
    let last = log.lines().rfind(|line| line.contains("TLS connection established from"));
    let name = last.and_then(|line| line.split_once("] to ")?.1.split_once(": "));
    name.map(|(name, _)| name.to_string()).unwrap_or_default()
}

/// How many clients have begun with TLS.
fn sessions(postfix: &Postfix) -> usize {
    postfix.maillog().matches("TLS connection established from").count()
}

#[test]
fn a_tls_policy_is_met_or_mail_waits() {
    let port = free_port();
    let in_the_clear = Customer::start();
    let clear_port = in_the_clear.address().rsplit_once(':').unwrap().1.to_string();
    let mut nodes = Nodes::prepare(|_, text| text);
    let certificate = nodes.dir().join("pki/node-1.crt");
    let Some(digest) = key_digest(&certificate) else { return };
    let key = nodes.dir().join("pki/node-1.key").display().to_string();
    let records = format!(
        "good A 127.0.0.1\n_{port}._tcp.good TLSA 3 1 1 {digest}\n\
         alias CNAME good\n\
         wrong A 127.0.0.1\n_{port}._tcp.wrong TLSA 3 1 1 {}\n\
         pkix A 127.0.0.1\n_{port}._tcp.pkix TLSA 1 1 1 {digest}\n\
         none A 127.0.0.1\n\
         _25._tcp.relay TLSA 3 1 1 {digest}\n\
         clear A 127.0.0.1\n_{clear_port}._tcp.clear TLSA 3 1 1 {digest}\n",
        "0".repeat(64)
    );
    let Some(knot) = Knot::start(&records) else { return };
    let Some(postfix) = Postfix::start_as_customer(port, &certificate.display().to_string(), &key) else {
        return;
    };
    for id in 1..=3 {
        let file = nodes.config(id);
        let mut text = std::fs::read_to_string(&file).unwrap();
        let anchor = knot.anchor();
        text += &format!(
            "\n[dns]\nservers = [\"{}\"]\ntrust_anchor = \"{}\"\n",
            knot.address(),
            anchor.display()
        );
        std::fs::write(&file, text).unwrap();
        nodes.start(id);
    }
    nodes.wait_accepting();
    let route = |to: &str, more: &[&str]| {
        nodes.set_route("test.example", &[&["--replace", "--to", to], more].concat())
    };
    let at = |name: &str| format!("{name}.test:{port}");
    let mut sent = 0;
    let mut send = || {
        sent += 1;
        let name = format!("policy{sent}");
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        assert_eq!(client.transact(&name, &["r"], &message(&name, 900)).outcome, Outcome::Ok);
    };

    // The same key as OpenSSL finds in it.
    let printed = nodes.ask(&["tls", "tlsa"]);
    let record = format!(" IN TLSA 3 1 1 {digest}\n");
    assert!(String::from_utf8_lossy(&printed.stdout).ends_with(&record), "{printed:?}, not {record}");
    // A certificate that no record names, where there are others.
    let file = nodes.dir().join("relay.toml");
    let text = std::fs::read_to_string(nodes.config(1)).unwrap();
    let hostname = text.lines().find(|line| line.starts_with("hostname")).unwrap();
    std::fs::write(&file, text.replace(hostname, "hostname = \"relay.signed.test\"")).unwrap();
    let next = nodes.dir().join("pki/node-2.crt").display().to_string();
    for (more, status) in [(&[][..], 0), (&["--next", &next], 1)] {
        let output = holdfast(&[&["tls", "tlsa", "--config", &file.display().to_string()], more].concat());
        let is_warned = String::from_utf8_lossy(&output.stderr).contains("none that counts names");
        assert_eq!((output.status.code(), is_warned), (Some(status), status == 1), "{output:?}");
    }
    let check = |words: &str, status: i32| {
        let output = nodes.ask(&["route", "check", "test.example"]);
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(said.contains(words) && output.status.code() == Some(status), "{words}: {output:?}");
    };

    route(&at("wrong.signed"), &["--tls", "dane"]);
    check("would wait: 4.7.5 TLS handshake: no TLSA record matches the certificate", 1);
    send();
    wait_deferred(&nodes, "no TLSA record matches the certificate");
    let listed = nodes.ask(&["queue", "list", "--json"]).stdout;
    let first: serde_json::Value =
        serde_json::from_str(String::from_utf8_lossy(&listed).lines().next().unwrap()).unwrap();
    let shown = nodes.ask(&["queue", "show", first["id"].as_str().unwrap()]).stdout;
    assert!(String::from_utf8_lossy(&shown).contains("no TLSA record matches the certificate"), "{shown:?}");
    for (host, reason) in [
        ("none.signed", "none.signed.test has no secure TLSA record"),
        ("pkix.signed", "pkix.signed.test has no usable TLSA record"),
        ("good.plain", "good.plain.test"),
        ("missing.signed", "host missing.signed.test: it does not exist"),
    ] {
        route(&at(host), &["--tls", "dane"]);
        wait_deferred(&nodes, reason);
    }
    route(&format!("clear.signed.test:{clear_port}"), &["--tls", "dane"]);
    wait_deferred(&nodes, "TLS is required, but clear.signed.test does not offer it");
    route(&format!("127.0.0.1:{port}"), &["--tls", "dane"]);
    wait_deferred(&nodes, "127.0.0.1 is no name, and DANE needs one");
    route(&at("good.signed"), &["--tls", "verify"]);
    wait_deferred(&nodes, "invalid peer certificate");
    route(&at("good.signed"), &["--tls", "require", "--tls-min", "1.3"]);
    check("would wait: 4.7.5 TLS handshake", 1);
    wait_deferred(&nodes, "TLS handshake");
    nodes.wait_level(3);
    let wrong_pin = "0".repeat(64);
    route(&at("good.signed"), &["--tls", "verify", "--pin", &wrong_pin]);
    wait_deferred(&nodes, "no pinned key matches the certificate");
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    assert_eq!(in_the_clear.count(), 0);

    // Each policy that is met: DANE by the host's own name and by an alias, any certificate, a pinned key; TLS 1.2.
    let pins = format!("{wrong_pin},{digest}");
    for (host, policy, trust) in [
        ("good.signed", &["--tls", "dane"][..], "Verified"),
        ("alias.signed", &["--tls", "dane"], "Verified"),
        ("good.signed", &["--tls", "require"], "Untrusted"),
        // It knows nothing newer than TLS 1.2, which is better than none.
        ("good.signed", &["--tls-min", "1.3"], "Untrusted"),
        ("good.signed", &["--tls", "verify", "--pin", &pins], "Verified"),
    ] {
        route(&at(host), policy);
        check("mail for test.example would go now", 0);
        send();
        nodes.wait_drained();
        let line = format!("{trust} TLS connection established to {host}.test");
        assert!((1..=3).any(|id| nodes.maillog(id).contains(&line)), "{policy:?} {host}");
        // It is asked for the name at which its TLSA records are (RFC 7672 §8.1).
        let base = if host == "alias.signed" { "good.signed" } else { host };
        wait_for(base, || asked_for(&postfix) == format!("{base}.test"));
    }
    assert!((1..=3).all(|id| !nodes.maillog(id).contains("No TLS connection to good.signed")));
    let sent = || postfix.maillog().matches("status=sent").count();
    // Whoever wants none gets none, offered or not.
    route(&at("good.signed"), &["--tls", "none"]);
    wait_for("Postfix to have told of all", || sent() >= 6);
    let before = sessions(&postfix);
    send();
    nodes.wait_drained();
    assert_eq!(sessions(&postfix), before);
    wait_for("Postfix to throw them away", || sent() >= 7);
    assert_eq!(sent(), 7);
}
