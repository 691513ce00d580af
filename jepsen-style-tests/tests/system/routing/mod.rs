//! Where mail goes by DNS (RFC 5321 §5.1, RFC 7505), in a network of its own since an MX listens on port 25: by preference, past dead hosts, and never
//! back to us. DNS is Knot.

mod families;
mod ourselves;
mod relay_hosts;
mod short_keys;

use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::name_server::{AAAA, Answer, in_front_of};
use jepsen_style_tests::peers::odd_host;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

/// 127.0.0.2, 127.0.0.3 and ::1 take mail, 127.0.0.5 is a node of ours, nobody is at 127.0.0.9.
const RECORDS: &str = "a A 127.0.0.2\nb A 127.0.0.3\nself A 127.0.0.5\ndead A 127.0.0.9\n\
    m-order MX 20 b\nm-order MX 10 a\n\
    m-past MX 10 dead\nm-past MX 20 nowhere\nm-past MX 30 b\n\
    m-null MX 0 .\nbare TXT \"no mail\"\nbare-none TXT x\nbare-require TXT x\nbare-verify TXT x\nm-lost MX 10 nowhere\nm-lost A 127.0.0.3\nimplicit A 127.0.0.3\nm-alias CNAME m-order\n\
    m-self MX 10 self\nm-self MX 20 b\n\
    m-backup MX 10 dead\nm-backup MX 20 self\nm-backup MX 30 b\n\
    m-slow MX 10 a\nm_under MX 10 a_host\na_host A 127.0.0.2\n\
    m-many MX 1 lost-a\nm-many MX 2 lost-b\nm-many MX 3 lost-c\nm-many MX 4 lost-d\nm-many MX 5 lost-e\nm-many MX 6 lost-f\n\
    m-many MX 7 lost-g\nm-many MX 8 lost-h\nm-many MX 9 lost-i\nm-many MX 10 lost-j\nm-many MX 11 lost-k\nm-many MX 12 lost-l\n\
    six AAAA ::1\nm-six MX 10 six\nhalf A 127.0.0.9\nhalf A 127.0.0.3\nm-half MX 10 half\nboth AAAA ::1\nboth A 127.0.0.9\n\
    m-wide MX 10 wide\nwide A 127.0.0.11\nwide A 127.0.0.12\nwide A 127.0.0.13\nwide A 127.0.0.14\nwide A 127.0.0.15\nwide A 127.0.0.16\n\
    m-beside MX 0 .\nm-beside MX 10 b\nring CNAME gnir\ngnir CNAME ring\n\
    m-servfail MX 10 servfail\nservfail A 127.0.0.3\nm-silent MX 10 silent\nsilent A 127.0.0.3\n";

/// What a name server says that knows nothing of IPv6.
fn without_ipv6(name: &str, kind: u16) -> Answer {
    match (name, kind) {
        ("servfail.plain.test", AAAA) => Answer::Failure,
        ("silent.plain.test", AAAA) => Answer::Silence,
        _ => Answer::Passed,
    }
}

/// Sends a small message to `to` through the first node.
fn send_to(nodes: &Nodes, to: &str) {
    odd_host::send(nodes, "one", &[to]);
}

/// Waits for a line about `to` in a mail log that has `words`, and returns all lines about it.
fn wait_logged(nodes: &Nodes, to: &str, words: &str) -> String {
    let about = format!("to=<{to}>");
    let began = std::time::Instant::now();
    loop {
        let log = odd_host::log(nodes);
        let lines = Vec::from_iter(log.lines().filter(|line| line.contains(&about))).join("\n");
        if lines.contains(words) {
            return lines;
        }
        assert!(began.elapsed() < Duration::from_secs(30), "{to}: wanted {words} in\n{lines}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Runs a command, and returns all that it prints.
fn printed(nodes: &Nodes, command: &str) -> String {
    let output = nodes.ask(&Vec::from_iter(command.split(' ')));
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn a_check_tries_senders_but_no_recipient_at_an_mx() {
    if !network::is_own() {
        return;
    }
    let Some(knot) = Knot::start(RECORDS) else { return };
    let (_, heard) = odd_host::host_at("127.0.0.2:25", odd_host::PIPELINING, |_, line| odd_host::good(line));
    odd_host::host_at("127.0.0.3:25", odd_host::PIPELINING, |_, line| {
        if line.starts_with("MAIL") { "530 5.7.0 STARTTLS first\r\n" } else { odd_host::good(line) }
    });
    let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", knot.address());
    let nodes = Nodes::start_with(|_, text| text + &dns);
    nodes.set_route(".plain.test", &["--mx"]);
    for (domain, verdict) in [("m-slow", "no recipient was tried"), ("implicit", "would come back: 530")] {
        let said = printed(&nodes, &format!("route check {domain}.plain.test"));
        assert!(said.contains(verdict), "{said}");
    }
    assert!(!heard.lock().unwrap().iter().any(|line| line.contains("RCPT")));
}

#[test]
fn mail_goes_where_mx_records_say() {
    if !network::is_own() {
        return;
    }
    let Some(knot) = Knot::start(RECORDS) else { return };
    let a = Customer::start_at("127.0.0.2:25");
    let b = Customer::start_at("127.0.0.3:25");
    let front = in_front_of(knot.address(), without_ipv6);
    let dns = format!("\n[dns]\nservers = [\"{front}\"]\ndnssec = \"off\"\n");
    let six = Customer::start_at("[::1]:25");
    let own = "\n[[smtp.listener]]\nname = \"mx\"\naddress = \"127.0.0.5:25\"\n\
               [[smtp.listener]]\nname = \"six\"\naddress = \"[::1]:2525\"\nrelay_networks = [\"::1/128\"]\n";
    let relays = "[smtp]\nrelay_networks = [\"127.0.0.0/8\"]";
    let nodes = Nodes::start_with(|id, text| {
        let text = text.replace("[smtp]", relays);
        if id == 2 { text + own + &dns } else { text + &dns }
    });
    nodes.set_route(".plain.test", &["--mx"]);
    nodes.route("client.test.example", "127.0.0.3:25"); // for notices
    for tls in ["none", "require", "verify"] {
        let domain = format!("bare-{tls}.plain.test");
        nodes.set_route(&domain, &["--mx", "--tls", tls]);
    }
    let log = || (1..=3).map(|id| nodes.maillog(id)).collect::<String>();
    let send = |domain: &str| {
        let name = domain.to_string();
        let to = format!("r@{domain}.test");
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        assert_eq!(client.transact(&name, &[&to], &message(&name, 500)).outcome, Outcome::Ok);
    };
    let wait = |domain: &str, what: &str| {
        let to = format!("to=<r@{domain}.test>");
        let is_told = |log: &str| log.lines().any(|line| line.contains(&to) && line.contains(what));
        let done =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| wait_for("it", || is_told(&log()))));
        let told: Vec<String> = log().lines().filter(|line| line.contains(&to)).map(Into::into).collect();
        assert!(done.is_ok(), "{domain}: wanted {what}: {}", told.join("\n"));
    };
    let fates = [
        ("m-order.plain", "relay=a.plain.test[127.0.0.2]:25"),
        ("m-past.plain", "relay=b.plain.test[127.0.0.3]:25"),
        ("implicit.plain", "relay=implicit.plain.test[127.0.0.3]:25"),
        ("m-alias.plain", "relay=a.plain.test[127.0.0.2]:25"),
        ("m_under.plain", "relay=a_host.plain.test[127.0.0.2]:25"),
        ("m-servfail.plain", "relay=servfail.plain.test[127.0.0.3]:25"),
        ("m-silent.plain", "relay=silent.plain.test[127.0.0.3]:25"),
        ("m-six.plain", "relay=six.plain.test[::1]:25"),
        ("both.plain", "relay=both.plain.test[::1]:25"),
        ("m-half.plain", "relay=half.plain.test[127.0.0.3]:25"),
        ("m-beside.plain", "relay=b.plain.test[127.0.0.3]:25"),
        ("ring.plain", "5.4.4 host ring.plain.test: it has no address, and there is no MX"),
        ("m-null.plain", "5.1.10 domain m-null.plain.test takes no mail"),
        ("absent.plain", "5.1.2 domain absent.plain.test does not exist"),
        ("bare.plain", "5.4.4 host bare.plain.test: it has no address, and there is no MX"),
        ("bare-none.plain", "5.4.4 host bare-none.plain.test: it has no address"),
        ("bare-require.plain", "5.4.4 host bare-require.plain.test: it has no address"),
        ("bare-verify.plain", "5.4.4 host bare-verify.plain.test: it has no address"),
        ("m-lost.plain", "status=deferred (4.4.3 host nowhere.plain.test"),
        // An operator may mend a route.
        ("m-self.plain", "status=deferred (4.4.6"),
        ("m-self.signed", "5.4.6 mail for m-self.signed.test loops back"),
        ("m-backup.plain", "status=deferred (4.4.1 connect to 127.0.0.9"),
    ];
    for (domain, _) in fates {
        send(domain);
    }
    for (domain, fate) in fates {
        wait(domain, fate);
    }
    // A host to which this relay is preferred makes no verdict better.
    for (domain, verdict) in
        [("m-self.signed", "come back: 5.4.6"), ("m-self.plain", "wait: 4.4.6"), ("m-order.plain", "go now")]
    {
        let checked = nodes.ask(&["route", "check", &format!("{domain}.test")]).stdout;
        let checked = String::from_utf8_lossy(&checked);
        assert!(checked.contains(&format!("mail for {domain}.test would {verdict}")), "{checked}");
    }
    // Who names hosts without end has ten of them looked up.
    let checked = nodes.ask(&["route", "check", "m-many.plain.test"]).stdout;
    let checked = String::from_utf8_lossy(&checked);
    let found = ('a'..='l').filter(|n| checked.contains(&format!("lost-{n}.plain.test")));
    assert_eq!(found.collect::<String>(), "abcdefghij", "{checked}");
    let checked = nodes.ask(&["route", "check", "m-wide.plain.test"]).stdout;
    let checked = String::from_utf8_lossy(&checked);
    let tried = (11..=16).filter(|n| checked.contains(&format!("127.0.0.{n}")));
    assert_eq!(tried.count(), 5, "addresses of one host: {checked}");
    // A client of IPv6, for an address that is no name.
    nodes.set_route("*", &["--mx"]);
    let mut client = Client::connect(2, "[::1]:2525").unwrap();
    let sent = client.transact("literal", &["r@[IPv6:::1]"], &message("literal", 500));
    assert_eq!(sent.outcome, Outcome::Ok);
    wait_for("it to arrive", || six.count() == 3);
    let traces: String =
        six.taken().iter().map(|taken| String::from_utf8_lossy(&taken.octets).into_owned()).collect();
    assert!(traces.contains("(localhost [IPv6:::1])"), "{traces}");
    assert!(log().contains("connect from localhost[::1]"));
    // A name server that does not answer is no reason to give mail up.
    knot.pause(true);
    send("m-slow.plain");
    wait("m-slow.plain", "status=deferred (4.4.3");
    knot.pause(false);
    wait("m-slow.plain", "status=sent");
    assert_eq!(a.count(), 4, "three by DNS, one after its name server was back");
    assert!(b.count() >= 2);
}
