//! TLS to an MX under the default policy: DANE and MTA-STS are used wherever they are published, and what they forbid waits. In a
//! network of its own, since an MX listens on port 25 and a policy's host on 443. DNS is Knot, the customers are Postfix with a
//! certificate and one without TLS, the policy's host is OpenSSL.

use std::process::{Child, Command, Stdio};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::{Knot, certificate, digest_by, key_digest};
use jepsen_style_tests::peers::name_server::{AAAA, Answer, TLSA, in_front_of};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::unbound::Unbound;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{faketime, needed, program, wait_for};

/// Nodes that take mail for all zones, and ask this name server twice, as production asks two.
fn start(nodes: &mut Nodes, server: &str, anchor: &Knot, dnssec: &str) {
    for id in 1..=3 {
        let file = nodes.config(id);
        let text = std::fs::read_to_string(&file).unwrap();
        let ca = format!("[delivery]\nca = \"{}\"\n", nodes.dir().join("pki/ca.crt").display());
        let text =
            text.split("\n[dns]").next().unwrap().replace(&ca, "[delivery]\n").replace("[delivery]\n", &ca);
        let dns = format!(
            "\n[dns]\nservers = [\"{server}\", \"{server}\"]\ntrust_anchor = \"{}\"\ndnssec = \"{dnssec}\"\n",
            anchor.anchor().display()
        );
        std::fs::write(&file, text + &dns).unwrap();
        nodes.start(id);
    }
    nodes.wait_accepting();
    for zone in [".signed.test", ".plain.test", ".forged.test"] {
        nodes.set_route(zone, &["--mx"]);
    }
}

/// Sends a message to each of these domains.
fn send(nodes: &Nodes, domains: &[&str]) {
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for domain in domains {
        let recipient = format!("r@{domain}");
        let sent = client.transact(domain, &[&recipient], &message(domain, 900));
        assert_eq!(sent.outcome, Outcome::Ok, "{domain}");
    }
}

/// The log lines of all nodes.
fn log(nodes: &Nodes) -> String {
    (1..=3).map(|id| nodes.maillog(id)).collect()
}

/// The message for a domain waits, and this is why.
fn wait_deferred(nodes: &Nodes, domain: &str, reason: &str) {
    let mut last = String::new();
    let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for("the reason", || {
            let output = nodes.ask(&["queue", "list", "--json", "--to-domain", domain]);
            last = String::from_utf8_lossy(&output.stdout).into_owned();
            last.contains(reason)
        });
    }));
    assert!(done.is_ok(), "{domain}: wanted {reason}; the queue says {last}");
}

/// The message for a domain went over TLS as this word says, or without TLS.
fn wait_sent(nodes: &Nodes, domain: &str, host: &str, word: Option<&str>) {
    let mut all = String::new();
    let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        wait_for("the message to go", || {
            all = log(nodes);
            all.lines().any(|line| line.contains(&format!("to=<r@{domain}>")) && line.contains("status=sent"))
        });
    }));
    assert!(
        done.is_ok(),
        "{domain}: {}",
        all.lines().filter(|l| l.contains(domain)).collect::<Vec<_>>().join("\n")
    );
    let sessions: Vec<&str> =
        all.lines().filter(|l| l.contains(&format!(" established to {host}["))).collect();
    match word {
        Some(word) => assert!(
            sessions.iter().any(|line| line.contains(&format!("{word} TLS connection"))),
            "{domain}: {sessions:?}"
        ),
        None => assert!(sessions.is_empty(), "{domain}: {sessions:?}"),
    }
}

/// OpenSSL as the host of MTA-STS policies; it ends with this value.
struct PolicyHost(Child);

impl Drop for PolicyHost {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn policy_host(nodes: &Nodes, policy: &str) -> Option<PolicyHost> {
    let openssl = program("openssl")?;
    let dir = nodes.dir().join("policy");
    std::fs::create_dir_all(dir.join(".well-known")).unwrap();
    std::fs::write(dir.join(".well-known/mta-sts.txt"), policy).unwrap();
    let pki = nodes.dir().join("pki");
    let child = Command::new(openssl)
        .args(["s_server", "-quiet", "-accept", "127.0.0.3:443", "-WWW", "-cert"])
        .arg(pki.join("policies.crt"))
        .arg("-key")
        .arg(pki.join("policies.key"))
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait_for("the policy's host", || std::net::TcpStream::connect("127.0.0.3:443").is_ok());
    Some(PolicyHost(child))
}

/// The customers: Postfix with STARTTLS on 127.0.0.1, one in the clear on 127.0.0.2.
fn customers(nodes: &Nodes) -> Option<(Postfix, Customer, String)> {
    let pki = nodes.dir().join("pki");
    let names = ["good.plain.test", "good.signed.test", "authority.signed.test", "m-domain.signed.test"]
        .map(Into::into);
    certificate(&pki, "mx", &names)?;
    let cert = pki.join("mx.crt");
    let key = pki.join("mx.key");
    // With the authority's own, for TLSA records that name it.
    let chain = [&cert, &pki.join("ca.crt")].map(|file| std::fs::read_to_string(file).unwrap());
    std::fs::write(&cert, chain.concat()).unwrap();
    let postfix = Postfix::start_as_customer(25, &cert.display().to_string(), &key.display().to_string())?;
    Some((postfix, Customer::start_at("127.0.0.2:25"), key_digest(&cert)?))
}

/// Hosts with every kind of TLSA record, and a domain `m-HOST` for each.
fn dane_records(nodes: &Nodes, digest: &str) -> String {
    let pki = nodes.dir().join("pki");
    let authority = key_digest(&pki.join("ca.crt")).unwrap();
    let longer = digest_by(&pki.join("mx.crt"), "sha512").unwrap();
    let wrong = "0".repeat(64);
    let mut text = String::new();
    for (host, address, tlsa) in [
        ("good", 1, format!("3 1 1 {digest}")),
        ("longer", 1, format!("3 1 2 {longer}")),
        ("authority", 1, format!("2 1 1 {authority}")),
        // The certificate is for the domain, not for the host (RFC 7672 §3.2.2).
        ("domain", 1, format!("2 1 1 {authority}")),
        // The authority is the right one, and the certificate is for another name.
        ("unnamed", 1, format!("2 1 1 {authority}")),
        ("wrong", 1, format!("3 1 1 {wrong}")),
        ("pkix", 1, format!("1 1 1 {digest}")),
        ("clear", 2, format!("3 1 1 {digest}")),
        ("pkixclear", 2, format!("1 1 1 {digest}")),
        ("none", 1, String::new()),
        ("noneclear", 2, String::new()),
        ("lost", 1, String::new()),
    ] {
        text += &format!("{host} A 127.0.0.{address}\nm-{host} MX 10 {host}\n");
        if !tlsa.is_empty() {
            text += &format!("_25._tcp.{host} TLSA {tlsa}\n");
        }
    }
    // An alias whose host has no TLSA records has its own (RFC 7672 §2.2.3).
    text += &format!("other CNAME none\nm-other MX 10 other\n_25._tcp.other TLSA 3 1 1 {wrong}\n");
    // Records that stand in one place for many hosts (RFC 7671 §6).
    text += "linked A 127.0.0.1\nm-linked MX 10 linked\n_25._tcp.linked CNAME _25._tcp.good\nm-null MX 0 .\n";
    // A wildcard that makes the records of any name, and an alias of what has no MX.
    text += "m-next MX 10 pkix\nm-next MX 20 good\n*.wild MX 10 good\nm-aliased CNAME none\n";
    // Its TLSA records are in a zone that is signed and does not answer.
    text += &format!("_tcp.lost NS nowhere\n_tcp.lost DS 1 13 2 {}\n", "1".repeat(64));
    // So many that the answer does not fit into a datagram.
    text += "m-many MX 10 good\n";
    (0..40).for_each(|n| text += &format!("m-many MX 50 one-of-the-many-hosts-that-are-not-there-{n}\n"));
    // An MX elsewhere, whatever zone this is.
    text + "m-away MX 10 wrong.signed.test.\nm-near MX 10 good.signed.test.\nm-lured MX 10 good.forged.test.\n"
}

#[test]
fn dane_is_used_wherever_it_is_published() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, in_the_clear, digest)) = customers(&nodes) else { return };
    let Some(knot) = Knot::start(&dane_records(&nodes, &digest)) else { return };
    start(&mut nodes, &knot.address(), &knot, "auto");
    let waits = [
        ("m-wrong.signed.test", "no TLSA record matches the certificate"),
        ("m-away.plain.test", "no TLSA record matches the certificate"),
        ("m-clear.signed.test", "TLS is required, but clear.signed.test does not offer it"),
        ("m-unnamed.signed.test", "certificate"),
        ("m-other.signed.test", "no TLSA record matches the certificate"),
        // It has no MX, and is its own host.
        ("wrong.signed.test", "no TLSA record matches the certificate"),
        ("m-pkixclear.signed.test", "TLS is required, but pkixclear.signed.test does not offer it"),
        ("m-lost.signed.test", "4.7.5 TLSA of lost.signed.test"),
        ("m-good.forged.test", "4.4.3 MX of m-good.forged.test"),
        // The MX is proven, and the addresses of its host are forged.
        ("m-lured.signed.test", "4.4.3 host good.forged.test"),
    ];
    send(&nodes, &waits.map(|(domain, _)| domain));
    for (domain, reason) in waits {
        wait_deferred(&nodes, domain, reason);
    }
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    assert_eq!(in_the_clear.count(), 0);
    for (domain, host, word) in [
        ("m-near.plain.test", "good.signed.test", Some("Trusted")),
        ("m-good.signed.test", "good.signed.test", Some("Verified")),
        ("good.signed.test", "good.signed.test", Some("Verified")),
        ("m-many.signed.test", "good.signed.test", Some("Verified")),
        ("m-longer.signed.test", "longer.signed.test", Some("Verified")),
        ("m-linked.signed.test", "linked.signed.test", Some("Verified")),
        ("m-authority.signed.test", "authority.signed.test", Some("Verified")),
        ("m-domain.signed.test", "domain.signed.test", Some("Verified")),
        ("any.wild.signed.test", "good.signed.test", Some("Verified")),
        ("m-aliased.signed.test", "m-aliased.signed.test", Some("Untrusted")),
        ("m-pkix.signed.test", "pkix.signed.test", Some("Untrusted")),
        ("m-none.signed.test", "none.signed.test", Some("Untrusted")),
        ("m-noneclear.signed.test", "noneclear.signed.test", None),
        ("m-wrong.plain.test", "wrong.plain.test", Some("Untrusted")),
        ("m-clear.plain.test", "clear.plain.test", None),
    ] {
        send(&nodes, &[domain]);
        wait_sent(&nodes, domain, host, word);
    }
    let why = format!("a TLSA record vouches for (policy opportunistic; TLSA 3 1 1 {digest}");
    assert!(log(&nodes).contains(&why), "the log lacks: {why}");
    // What decides it is told without sending mail.
    let check = |domain: &str| {
        let output = nodes.ask(&["route", "check", domain]);
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (good, said) = check("m-good.signed.test");
    assert!(good && said.contains(&format!("TLSA 3 1 1 {digest}")) && said.contains("Verified"), "{said}");
    let (good, said) = check("m-wrong.signed.test");
    assert!(!good && said.contains("no TLSA record matches the certificate"), "{said}");
    let (good, said) = check("m-none.signed.test");
    assert!(
        good && said.contains("has no secure TLSA record") && said.contains("no MTA-STS policy"),
        "{said}"
    );
    // That there is nobody is a proof as well, or is known without one.
    let nobody = [
        ("m-null.signed.test", "5.1.10"),
        ("m-null.plain.test", "5.1.10"),
        ("absent.signed.test", "5.1.2"),
        ("absent.plain.test", "5.1.2"),
    ];
    for (domain, status) in nobody {
        let (good, said) = check(domain);
        assert!(!good && said.contains(&format!("would come back: {status}")), "{said}");
    }
    // A route may ask for DANE, and nothing counts without a proof then.
    for (domain, verdict) in [
        ("m-longer.signed.test", "would go now"),
        ("m-good.plain.test", "would wait: 4.7.5 the MX of m-good.plain.test is not secured by DNSSEC"),
        ("m-null.plain.test", "would wait"),
        ("absent.plain.test", "would wait"),
        // Its route may be wrong.
        ("absent.signed.test", "would wait: 4.1.2"),
    ] {
        nodes.set_route(domain, &["--mx", "--tls", "dane"]);
        let (_, said) = check(domain);
        assert!(said.contains(&format!("mail for {domain} {verdict}")), "{said}");
    }
    // Mail that says so goes rather than waits (RFC 8689 §4.1).
    nodes.wait_level(4);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let waived = b"Subject: waived\r\nTLS-Required: No\r\n\r\ntext\r\n";
    assert_eq!(client.transact("waived", &["waived@m-clear.signed.test"], waived).outcome, Outcome::Ok);
    wait_for("it to go in the clear", || in_the_clear.count() == 3);
}

/// RFC 7672 §2.1.1: who does not hear whether there are TLSA records may not go without, and those of a host count however little is heard of one
/// family of its addresses.
#[test]
fn what_a_name_server_keeps_to_itself_makes_nobody_less_strict() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, _in_the_clear, digest)) = customers(&nodes) else { return };
    let Some(knot) = Knot::start(&dane_records(&nodes, &digest)) else { return };
    let front = in_front_of(knot.address(), |name, kind| match (name, kind) {
        ("_25._tcp.longer.signed.test", TLSA) | ("wrong.signed.test", AAAA) => Answer::Silence,
        ("_25._tcp.pkix.signed.test", TLSA) | ("good.signed.test", AAAA) => Answer::Failure,
        _ => Answer::Passed,
    });
    start(&mut nodes, &front, &knot, "auto");
    let waits = [
        ("m-longer.signed.test", "4.7.5 TLSA of longer.signed.test"),
        ("m-pkix.signed.test", "4.7.5 TLSA of pkix.signed.test"),
        ("m-wrong.signed.test", "no TLSA record matches the certificate"),
    ];
    send(&nodes, &waits.map(|(domain, _)| domain));
    for (domain, reason) in waits {
        wait_deferred(&nodes, domain, reason);
    }
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    // The next one is asked.
    for domain in ["m-good.signed.test", "m-next.signed.test"] {
        send(&nodes, &[domain]);
        wait_sent(&nodes, domain, "good.signed.test", Some("Verified"));
    }
    assert!(log(&nodes).contains("pkix.signed.test is passed over: 4."), "{}", log(&nodes));
}

/// A resolver that checks proofs itself is asked, and its word counts.
#[test]
fn a_resolver_on_this_machine_is_taken_at_its_word() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, _in_the_clear, digest)) = customers(&nodes) else { return };
    let records = dane_records(&nodes, &digest)
        + "alias CNAME good.plain.test.\nm-alias MX 10 alias\n_25._tcp.alias TLSA 3 1 1 "
        + &"0".repeat(64)
        + "\n";
    let Some(knot) = Knot::start(&records) else { return };
    let Some(unbound) = Unbound::start(&knot) else { return };
    start(&mut nodes, &unbound.address(), &knot, "resolver");
    let waits = [
        ("m-wrong.signed.test", "no TLSA record matches the certificate"),
        ("m-lost.signed.test", "4.7.5 TLSA of lost.signed.test"),
        ("m-good.forged.test", "4.4.3 MX of m-good.forged.test"),
        // A proven alias of what is not: its own records count (RFC 7672 §2.2.3).
        ("m-alias.signed.test", "no TLSA record matches the certificate"),
    ];
    send(&nodes, &waits.map(|(domain, _)| domain));
    for (domain, reason) in waits {
        wait_deferred(&nodes, domain, reason);
    }
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    for (domain, host, word) in [
        ("m-good.signed.test", "good.signed.test", Some("Verified")),
        ("m-none.signed.test", "none.signed.test", Some("Untrusted")),
        ("m-wrong.plain.test", "wrong.plain.test", Some("Untrusted")),
    ] {
        send(&nodes, &[domain]);
        wait_sent(&nodes, domain, host, word);
    }
}

/// RFC 7672 §2.1.1: nor does one that gives signatures make anybody less strict if they do not hold here, as with a wrong clock or a key that was replaced.
#[test]
fn a_trust_anchor_that_does_not_hold_has_mail_wait() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, in_the_clear, digest)) = customers(&nodes) else { return };
    let Some(knot) = Knot::start(&dane_records(&nodes, &digest)) else { return };
    let anchor = std::fs::read_to_string(knot.anchor()).unwrap();
    // Each line ends with the 64 octets of a key.
    let other = |line: &str| {
        let line = line.trim_end();
        format!("{}AAAAAA==\n", &line[..line.len() - 8])
    };
    std::fs::write(knot.anchor(), anchor.lines().map(other).collect::<String>()).unwrap();
    start(&mut nodes, &knot.address(), &knot, "auto");
    send(&nodes, &["m-wrong.signed.test"]);
    wait_deferred(&nodes, "m-wrong.signed.test", "4.4.3 MX of m-wrong.signed.test");
    assert!(!postfix.maillog().contains("status=sent") && in_the_clear.count() == 0);
}

/// Some name servers strip what proofs are made of. Mail goes on, unless the operator wants it to wait.
#[test]
fn a_name_server_without_signatures_stops_mail_only_if_told_to() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, _in_the_clear, digest)) = customers(&nodes) else { return };
    let records = dane_records(&nodes, &digest);
    let Some(signing) = Knot::start(&records) else { return };
    let Some(stripped) = Knot::start_stripped(&records) else { return };
    start(&mut nodes, &stripped.address(), &signing, "always");
    send(&nodes, &["m-wrong.signed.test"]);
    wait_deferred(&nodes, "m-wrong.signed.test", "4.4.3 MX of m-wrong.signed.test");
    assert!(!postfix.maillog().contains("status=sent"));
    (1..=3).for_each(|id| nodes.kill(id));
    start(&mut nodes, &stripped.address(), &signing, "auto");
    wait_sent(&nodes, "m-wrong.signed.test", "wrong.signed.test", Some("Untrusted"));
    let said = "the name servers give no DNSSEC proof";
    assert!((1..=3).any(|id| nodes.stderr(id).contains(said)));
}

#[test]
fn an_mta_sts_policy_is_enforced() {
    if !network::is_own() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((postfix, in_the_clear, _)) = customers(&nodes) else { return };
    let mut records =
        String::from("good A 127.0.0.1\nbad A 127.0.0.1\nother A 127.0.0.1\nclear A 127.0.0.2\n");
    let mut names = Vec::new();
    for (domain, mx, host) in [
        ("m-good", "good", 3),
        ("m-bad", "bad", 3),
        ("m-other", "other", 3),
        ("m-clear", "clear", 3),
        ("m-down", "other", 9),
    ] {
        records += &format!(
            "{domain} MX 10 {mx}\n_mta-sts.{domain} TXT \"v=STSv1; id=1;\"\nmta-sts.{domain} A 127.0.0.{host}\n"
        );
        names.push(format!("mta-sts.{domain}.plain.test"));
    }
    records += "m-none MX 10 other\n";
    let Some(knot) = Knot::start(&records) else { return };
    let Some(()) = certificate(&nodes.dir().join("pki"), "policies", &names) else { return };
    let policy = "version: STSv1\r\nmode: enforce\r\nmx: good.plain.test\r\nmx: bad.plain.test\r\nmx: cl*.plain.test\r\n\
                  mx: clear.plain.test\r\nmax_age: 86400\r\n";
    let Some(host) = policy_host(&nodes, policy) else { return };
    start(&mut nodes, &knot.address(), &knot, "auto");
    nodes.wait_level(8);
    let waits = [
        ("m-bad.plain.test", "invalid peer certificate"),
        ("m-other.plain.test", "other.plain.test is not among the MX hosts of its domain's MTA-STS policy"),
        ("m-clear.plain.test", "TLS is required, but clear.plain.test does not offer it"),
    ];
    send(&nodes, &waits.map(|(domain, _)| domain));
    for (domain, reason) in waits {
        wait_deferred(&nodes, domain, reason);
    }
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    assert_eq!(in_the_clear.count(), 0);
    for (domain, host, word) in [
        ("m-good.plain.test", "good.plain.test", "Verified"),
        ("m-none.plain.test", "other.plain.test", "Untrusted"),
        ("m-down.plain.test", "other.plain.test", "Untrusted"),
    ] {
        send(&nodes, &[domain]);
        wait_sent(&nodes, domain, host, Some(word));
    }
    // What is known counts on when the policy cannot be fetched any more.
    drop(host);
    send(&nodes, &["m-good.plain.test"]);
    wait_deferred(&nodes, "m-bad.plain.test", "invalid peer certificate");
    wait_for("both to go", || log(&nodes).matches("to=<r@m-good.plain.test>").count() >= 2);
    // Also by who has never fetched it: the next leader.
    let leader = nodes.wait_leader();
    let next = leader % 3 + 1;
    let output = nodes.insist(&["cluster", "transfer", "--to", &next.to_string()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    send(&nodes, &["m-good.plain.test", "m-bad.plain.test"]);
    wait_for("it to go once more", || log(&nodes).matches("to=<r@m-good.plain.test>").count() >= 3);
    // Nor has the third one, if that leads by then.
    let of = |id| nodes.maillog(id).matches("to=<r@m-bad.plain.test>").count();
    let told = || (1..=3).filter(|id| *id != leader).map(of).sum::<usize>();
    wait_for("the next leader to try the others", || told() >= 2);
    let all = log(&nodes);
    let bad = all.lines().filter(|line| line.contains("to=<r@m-bad.plain.test>"));
    assert!(
        bad.clone().all(|line| line.contains("invalid peer certificate")),
        "{:?}",
        bad.collect::<Vec<_>>()
    );
    let verified = all.matches("Verified TLS connection established to good.plain.test").count();
    assert!(verified >= 1 && !all.contains("Untrusted TLS connection established to good.plain.test"));
}

/// How such a program's `server` speaks TLS: with the certificate and the key that are its first arguments.
const SERVE: &str = "
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1], sys.argv[2])
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
";

/// Answers over HTTPS as the host of each of these domains' policies: its arguments are certificate and key.
const POLICIES: &str = "
import http.server, ssl, sys
policy = 'version: STSv1\\nmode: %s\\nmx: %s\\nmax_age: 86400\\n'
class Host(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        which = self.headers['Host'].split('.')[1]
        self.send_response(302 if which == 'm-moved' and self.path != '/moved' else 200)
        self.send_header('Location', '/moved')
        self.send_header('Content-Type', 'text/html' if which == 'm-page' else 'text/plain')
        host = 'other.plain.test' if which == 'm-listed' else 'mx.elsewhere.example'
        text = policy % ('testing' if which in ('m-testing', 'm-listed') else 'enforce', host)
        text += 'x: ' + 'y' * 70000 if which == 'm-long' else ''
        self.send_header('Content-Length', str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())
server = http.server.ThreadingHTTPServer(('127.0.0.4', 443), Host)
";

fn policies(pki: &std::path::Path) -> PolicyHost {
    let host = Command::new("python3")
        .args(["-c", &format!("{POLICIES}{SERVE}")])
        .args([&pki.join("policies.crt"), &pki.join("policies.key")])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait_for("the policies' host", || std::net::TcpStream::connect("127.0.0.4:443").is_ok());
    PolicyHost(host)
}

/// RFC 8461 §3.3 and §5: what only tests refuses nothing, and what is no policy is none. Each of these names a host that no mail goes to.
#[test]
fn a_policy_that_only_tests_or_is_none_stops_no_mail() {
    if !network::is_own() {
        return;
    }
    if program("python3").is_none() {
        return;
    }
    let mut nodes = Nodes::prepare(|_, text| text);
    let Some((_postfix, _in_the_clear, _)) = customers(&nodes) else { return };
    let domains = [
        ("m-testing", "MTA-STS mode: testing"),
        ("m-moved", "its MTA-STS policy cannot be had"),
        ("m-long", "its MTA-STS policy cannot be had"),
        ("m-page", "its MTA-STS policy cannot be had"),
        // Whoever answers for DNS can stand in the place of its host, without a certificate for that.
        ("m-unproven", "its MTA-STS policy cannot be had"),
        ("m-real", "is not among the MX hosts of its domain's MTA-STS policy"),
    ];
    let mut records = String::from("other A 127.0.0.1\n");
    for (domain, _) in domains {
        records += &format!(
            "{domain} MX 10 other\n_mta-sts.{domain} TXT \"v=STSv1; id=1;\"\nmta-sts.{domain} A 127.0.0.4\n"
        );
    }
    let Some(knot) = Knot::start(&records) else { return };
    let pki = nodes.dir().join("pki");
    let proven = domains.iter().filter(|(domain, _)| *domain != "m-unproven");
    let names: Vec<String> = proven.map(|(domain, _)| format!("mta-sts.{domain}.plain.test")).collect();
    let Some(()) = certificate(&pki, "policies", &names) else { return };
    let _host = policies(&pki);
    start(&mut nodes, &knot.address(), &knot, "auto");
    for (domain, expected) in domains {
        let output = nodes.ask(&["route", "check", &format!("{domain}.plain.test")]);
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(expected), "{domain}: {said}");
        assert_eq!(output.status.success(), domain != "m-real", "{domain}: {said}");
    }
    let why: String = (1..=3).map(|id| nodes.stderr(id)).collect();
    for reason in
        ["HTTP status 302", "length limit exceeded", "its content type is `text/html`", "not valid for name"]
    {
        assert!(why.contains(reason), "{reason}: {why}");
    }
    send(&nodes, &["m-testing.plain.test", "m-moved.plain.test"]);
    wait_sent(&nodes, "m-testing.plain.test", "other.plain.test", Some("Untrusted"));
    wait_sent(&nodes, "m-moved.plain.test", "other.plain.test", Some("Untrusted"));
}

/// Takes reports over HTTPS and keeps them in a file: its arguments are certificate, key and file.
const COLLECTOR: &str = "
import http.server, ssl, sys
class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        report = self.rfile.read(int(self.headers['Content-Length']))
        kind = self.headers['Content-Type'].encode()
        with open(sys.argv[3], 'ab') as kept:
            kept.write(kind + b' ' + report + b'\\n')
        self.send_response(201)
        self.end_headers()
server = http.server.HTTPServer(('127.0.0.3', 443), Collector)
";

/// A domain that asks for it hears once a day what came of TLS with its hosts (RFC 8460).
#[test]
fn domains_hear_what_came_of_tls() {
    if !network::is_own() {
        return;
    }
    let library = needed("libfaketime", faketime());
    let (Some(python), Some(library)) = (program("python3"), library) else { return };
    let mut nodes = Nodes::prepare(|_, text| text);
    nodes.with_clocks(library);
    let Some((_postfix, _in_the_clear, digest)) = customers(&nodes) else { return };
    let mut records = dane_records(&nodes, &digest) + "reports A 127.0.0.3\n";
    for domain in ["m-good", "m-wrong", "m-lost", "m-pkix"] {
        records += &format!("_smtp._tls.{domain} TXT \"v=TLSRPTv1; rua=https://reports.plain.test/v1\"\n");
    }
    records += "_mta-sts.m-wrong TXT \"v=STSv1; id=1;\"\n"; // and no policy
    // Policies that only test: one names another host, the other one this one, which has no certificate for its name.
    for domain in ["m-testing", "m-listed"] {
        records += &format!(
            "{domain} MX 10 other\n_mta-sts.{domain} TXT \"v=STSv1; id=1;\"\nmta-sts.{domain} A 127.0.0.4\n\
             _smtp._tls.{domain} TXT \"v=TLSRPTv1; rua=https://reports.plain.test/v1\"\n"
        );
    }
    let Some(knot) = Knot::start(&records) else { return };
    let pki = nodes.dir().join("pki");
    let Some(()) = certificate(&pki, "reports", &["reports.plain.test".into()]) else { return };
    let kept = nodes.dir().join("reports");
    let collector = Command::new(python)
        .args(["-c", &format!("{COLLECTOR}{SERVE}")])
        .args([&pki.join("reports.crt"), &pki.join("reports.key"), &kept])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let _collector = PolicyHost(collector);
    let names = ["m-testing", "m-listed"].map(|domain| format!("mta-sts.{domain}.plain.test"));
    let Some(()) = certificate(&pki, "policies", &names) else { return };
    let _policies = policies(&pki);
    start(&mut nodes, &knot.address(), &knot, "auto");
    send(&nodes, &["m-good.signed.test", "m-none.signed.test", "m-wrong.signed.test"]);
    send(&nodes, &["m-lost.signed.test", "m-pkix.signed.test", "m-wrong.plain.test"]);
    wait_deferred(&nodes, "m-lost.signed.test", "4.7.5 TLSA of lost.signed.test");
    wait_sent(&nodes, "m-pkix.signed.test", "pkix.signed.test", Some("Untrusted"));
    wait_sent(&nodes, "m-wrong.plain.test", "wrong.plain.test", Some("Untrusted"));
    send(&nodes, &["m-testing.plain.test", "m-listed.plain.test"]);
    wait_sent(&nodes, "m-testing.plain.test", "other.plain.test", Some("Untrusted"));
    wait_sent(&nodes, "m-listed.plain.test", "other.plain.test", Some("Untrusted"));
    wait_sent(&nodes, "m-good.signed.test", "good.signed.test", Some("Verified"));
    wait_deferred(&nodes, "m-wrong.signed.test", "no TLSA record matches the certificate");
    // The next day, after all reports have gone out.
    (1..=3).for_each(|id| nodes.set_clock(id, 30));
    let reported = [
        "m-good.signed.test",
        "m-wrong.signed.test",
        "m-lost.signed.test",
        "m-pkix.signed.test",
        "m-wrong.plain.test",
        "m-testing.plain.test",
        "m-listed.plain.test",
    ];
    let mut reports = String::new();
    wait_for("all reports", || {
        reports = std::fs::read_to_string(&kept).unwrap_or_default();
        let is_there = |domain: &&str| reports.contains(&format!(".{domain}@"));
        reported.iter().all(is_there)
    });
    let of = |domain: &str| {
        let own = reports.lines().find(|line| line.contains(&format!(".{domain}@")));
        let report = own.and_then(|line| line.strip_prefix("application/tlsrpt+json ")).unwrap_or_default();
        serde_json::from_str::<serde_json::Value>(report).unwrap()["policies"][0].clone()
    };
    let good = of("m-good.signed.test");
    assert_eq!(good["policy"]["policy-type"], "tlsa", "{reports}");
    assert_eq!(good["policy"]["policy-domain"], "good.signed.test", "{reports}");
    assert!(good["summary"]["total-successful-session-count"].as_u64() >= Some(1), "{reports}");
    let wrong = of("m-wrong.signed.test");
    assert_eq!(wrong["failure-details"][0]["result-type"], "validation-failure", "{reports}");
    for (domain, kind, failure) in [
        ("m-lost.signed.test", "tlsa", "dnssec-invalid"),
        ("m-pkix.signed.test", "tlsa", "tlsa-invalid"),
        ("m-wrong.plain.test", "sts", "sts-policy-fetch-error"),
        ("m-testing.plain.test", "sts", "validation-failure"),
        ("m-listed.plain.test", "sts", "certificate-host-mismatch"),
    ] {
        let policy = of(domain);
        assert_eq!(policy["policy"]["policy-type"], kind, "{domain}: {reports}");
        assert_eq!(policy["failure-details"][0]["result-type"], failure, "{domain}: {reports}");
    }
    assert!(!reports.contains("m-none"), "it did not ask");
    wait_for("the log to tell of all", || {
        (1..=3).map(|id| nodes.stderr(id).matches("told what came of TLS").count()).sum::<usize>()
            >= reported.len()
    });
}
