//! What senders ask of notices (RFC 3461), and mail beyond ASCII (RFC 6531): passed on where the next host takes it, seen to here otherwise.

use std::time::Duration;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for, wait_within};

/// Three nodes that all know the newest feature level.
fn nodes(customer: &Customer) -> Nodes {
    let nodes = Nodes::start_all(customer.address());
    nodes.wait_level(4);
    nodes
}

/// Sends a message with these words behind MAIL and RCPT.
fn send(client: &mut Client, mail: &str, rcpt: &[&str], octets: &[u8]) {
    let mut say = |line: &str| {
        let code = client.say(&format!("{line}\r\n")).unwrap();
        assert!(code < 400, "{code} to {line}");
    };
    say(&format!("MAIL FROM:{mail}"));
    rcpt.iter().for_each(|to| say(&format!("RCPT TO:{to}")));
    say("DATA");
    client.send(octets).unwrap();
    assert_eq!(client.say(".\r\n").unwrap(), 250);
}

/// The notices that came to a sender, in order.
fn notices(customer: &Customer, sender: &str) -> Vec<String> {
    let taken = customer.taken();
    let own = taken.iter().filter(|taken| taken.recipient == sender);
    own.map(|taken| String::from_utf8_lossy(&taken.octets).into_owned()).collect()
}

fn wait_notices(customer: &Customer, sender: &str, count: usize) -> Vec<String> {
    wait_for("notices", || notices(customer, sender).len() >= count);
    notices(customer, sender)
}

const MAIL: &[u8] = b"Subject: a lamp\r\n\r\nthe text of it\r\n";

#[test]
fn what_is_asked_of_notices_is_passed_on_or_seen_to() {
    let customer = Customer::start();
    let nodes = nodes(&customer);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    // A host that knows nothing of it: we say that it went there (RFC 3461 §5.2.2).
    let success = ["<r@test.example> NOTIFY=SUCCESS ORCPT=rfc822;old+2Br@test.example", "<s@test.example>"];
    send(&mut client, "<one@test.example> RET=FULL ENVID=Q+2B1", &success, MAIL);
    let [notice] = &wait_notices(&customer, "one", 1)[..] else { panic!("one notice") };
    for line in [
        "Subject: Successful Mail Delivery Report",
        "Original-Envelope-Id: Q+1",
        "Original-Recipient: rfc822; old+r@test.example",
        "Final-Recipient: rfc822; r@test.example",
        "Action: relayed",
        "Subject: a lamp",
    ] {
        assert!(notice.contains(&format!("{line}\r\n")), "{line} in\n{notice}");
    }
    assert!(!notice.contains("s@test.example") && !notice.contains("the text of it"), "{notice}");
    // Failures: with the text for who asked for it, and not at all for who wants none.
    send(&mut client, "<two@test.example> RET=FULL", &["<bounce@test.example>"], MAIL);
    let notice = &wait_notices(&customer, "two", 1)[0];
    assert!(notice.contains("Action: failed\r\n") && notice.contains("the text of it"), "{notice}");
    let never = ["<bounce1@test.example> NOTIFY=NEVER", "<bounce2@test.example> NOTIFY=SUCCESS,FAILURE"];
    send(&mut client, "<three@test.example>", &never, MAIL);
    let notice = &wait_notices(&customer, "three", 1)[0];
    assert!(notice.contains("bounce2@") && !notice.contains("bounce1@"), "{notice}");
    // A host that knows of it sees to it.
    customer.set_offers(&["DSN"]);
    nodes.wait_drained();
    std::thread::sleep(Duration::from_secs(3)); // connections linger
    send(&mut client, "<four@test.example> RET=HDRS ENVID=Q+2B4", &success, MAIL);
    nodes.wait_drained();
    let commands = customer.commands();
    let has = |line: &str| commands.iter().any(|command| command.starts_with(line));
    assert!(
        commands.iter().any(|c| c.contains("<four@") && c.ends_with(" RET=HDRS ENVID=Q+2B4")),
        "{commands:?}"
    );
    assert!(has("RCPT TO:<r@test.example> NOTIFY=SUCCESS ORCPT=rfc822;old+2Br@test.example"), "{commands:?}");
    assert_eq!(notices(&customer, "four").len(), 0);
    assert_eq!(["one", "two", "three"].map(|sender| notices(&customer, sender).len()), [1; 3]);
    // Where one recipient's mail goes out encrypted or not at all, its text comes back to nobody.
    nodes.set_route("secret.example", &["--to", "127.0.0.1:1", "--tls", "require"]);
    let both = ["<bounce@test.example>", "<r@secret.example>"];
    send(&mut client, "<five@test.example> RET=FULL", &both, MAIL);
    let notice = &wait_notices(&customer, "five", 1)[0];
    assert!(notice.contains("Subject: a lamp") && !notice.contains("the text of it"), "{notice}");
}

/// Told once, though the leader that did so dies.
#[test]
fn who_wants_to_hear_of_a_delay_hears_of_it_once() {
    let customer = Customer::start();
    let senders_own = Customer::start();
    let mut nodes =
        Nodes::start_with(|_, text| text.replace("[queue]\n", "[queue]\ndelay_notice = \"3s\"\n"));
    nodes.route("test.example", customer.address());
    nodes.route("client.example", senders_own.address());
    nodes.wait_level(4);
    customer.set_down(true);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let both = ["<r@test.example> NOTIFY=DELAY,FAILURE", "<s@test.example> NOTIFY=FAILURE"];
    send(&mut client, "<one@client.example>", &both, MAIL);
    send(&mut client, "<two@client.example>", &["<t@test.example>"], MAIL);
    let notice = &wait_notices(&senders_own, "one", 1)[0];
    for line in [
        "Subject: Delayed Mail (still being tried)",
        "Action: delayed",
        "Final-Recipient: rfc822; r@test.example",
    ] {
        assert!(notice.contains(&format!("{line}\r\n")), "{line} in\n{notice}");
    }
    assert!(notice.contains("Will-Retry-Until: ") && !notice.contains("s@test.example"), "{notice}");
    // The notice was handed off, and all nodes know that.
    wait_for("two messages to wait", || nodes.queued() == Some(2));
    nodes.kill(nodes.wait_leader());
    nodes.wait_accepting();
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(["one", "two"].map(|sender| notices(&senders_own, sender).len()), [1, 0]);
    customer.set_down(false);
    nodes.wait_drained();
    assert_eq!(customer.count(), 3);
}

/// P8: a message to many recipients who are refused comes back with its text once; else it would fill the log many times over.
#[test]
fn p8_a_message_comes_back_once_however_many_refuse_it() {
    let customer = Customer::start();
    // Who may send anywhere may name so many at once.
    let relays = "[smtp]\nrelay_networks = [\"127.0.0.0/8\"]";
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", relays));
    nodes.route_bouncing("test.example", customer.address());
    nodes.wait_level(4);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let to: Vec<String> = (0..500).map(|n| format!("<bounce{n}@test.example>")).collect();
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    let text = "all of it, again and again\r\n".repeat(2000);
    send(&mut client, "<one@test.example> RET=FULL", &to, format!("Subject: x\r\n\r\n{text}").as_bytes());
    nodes.wait_drained();
    let notices = notices(&customer, "one");
    let octets = notices.iter().map(String::len).sum::<usize>();
    // Each is told of by name, twice.
    let room = text.len() + 300 * to.len();
    assert!(notices.len() >= 5 && octets < room, "{} notices, {octets} octets", notices.len());
    assert_eq!(notices.iter().filter(|notice| notice.contains(&text)).count(), 1);
}

/// P8: whoever has very many notices made for senders that nobody can reach fills no queue with them, and keeps none from those who can be reached.
#[test]
fn p8_notices_that_nobody_takes_are_few() {
    if !network::is_own() {
        return;
    }
    let customer = Customer::start();
    let living = Customer::start_at("127.0.0.2:25");
    let silent = std::net::TcpListener::bind("127.0.0.3:25").unwrap();
    let Some(knot) = Knot::start("living A 127.0.0.2\ndead A 127.0.0.9\n") else { return };
    let dns = format!(
        "\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n[panel]\nprivate_networks = [\"127.0.0.0/8\"]\n",
        knot.address()
    );
    let nodes = Nodes::start_with(|_, text| text.replace("[queue]\n", "[queue]\nnotices_max = 4\n") + &dns);
    nodes.route_bouncing("test.example", customer.address());
    nodes.wait_level(4);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let mut refused = |sender: &str| send(&mut client, sender, &["<bounce@test.example>"], MAIL);
    let told = |what: &str| (1..=3).map(|id| nodes.maillog(id).matches(what).count()).sum::<usize>();
    let refusals = || told("status=bounced (550");
    // Nobody is there.
    for _ in 0..5 {
        let before = refusals();
        ["<x@[127.0.0.9]>", "<x@dead.plain.test>", "<x@dead.forged.test>"].into_iter().for_each(&mut refused);
        wait_for("some to be given up", || {
            nodes.queued().is_some_and(|waiting| waiting <= 4) && refusals() >= before + 3
        });
    }
    assert!(told("undeliverable notice discarded") >= 2);
    refused("<one@living.signed.test>");
    wait_notices(&living, "one", 1);
    // Somebody is, and says nothing: these wait for their turn.
    for _ in 0..12 {
        let before = refusals();
        refused("<x@[127.0.0.3]>");
        wait_for("it to be refused", || refusals() > before);
    }
    wait_for("few to wait", || nodes.queued().is_some_and(|waiting| waiting <= 10));
    assert!(told("sender not notified") >= 3);
    drop(silent);
}

/// Where many wait for a host that is down, one is tried for all. Operators see why with each, and each sender is told.
#[test]
fn why_a_host_is_down_is_told_of_all_that_wait_for_it() {
    let away = Customer::start();
    let senders_own = Customer::start();
    away.set_down(true);
    let nodes = Nodes::start_with(|_, text| text.replace("[queue]\n", "[queue]\nlifetime = \"10s\"\n"));
    nodes.route("test.example", away.address());
    nodes.route("client.example", senders_own.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for sender in ["<one@client.example>", "<two@client.example>", "<three@client.example>"] {
        send(&mut client, sender, &["<r@test.example>"], MAIL);
    }
    let why = "closed the connection";
    wait_within("the reason", Duration::from_secs(8), || {
        let list = nodes.ask(&["queue", "list"]).stdout;
        String::from_utf8_lossy(&list).lines().filter(|line| line.contains(why)).count() == 3
    });
    for sender in ["one", "two", "three"] {
        let notice = &wait_notices(&senders_own, sender, 1)[0];
        assert!(notice.contains(why) && !notice.contains("never tried"), "{notice}");
    }
}

#[test]
fn mail_beyond_ascii_goes_where_it_is_taken() {
    let customer = Customer::start();
    customer.set_offers(&["SMTPUTF8"]);
    let nodes =
        Nodes::start_with(|_, text| text.replace("[delivery]", "[delivery]\nutf8_header = \"bounce\""));
    nodes.route_bouncing("test.example", customer.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let international = "Subject: gr\u{fc}n\r\n\r\ntext\r\n".as_bytes();
    let to = ["<j\u{fc}rgen@test.example>"];
    send(&mut client, "<one@test.example> SMTPUTF8", &to, international);
    nodes.wait_drained();
    let commands = customer.commands();
    assert!(
        commands.iter().any(|c| c.starts_with("MAIL FROM:<one@") && c.ends_with(" SMTPUTF8")),
        "{commands:?}"
    );
    assert!(commands.contains(&"RCPT TO:<j\u{fc}rgen@test.example>".to_string()), "{commands:?}");
    let taken = customer.taken();
    let copy = taken.iter().find(|taken| taken.recipient == "j\u{fc}rgen").unwrap();
    let text = String::from_utf8_lossy(&copy.octets);
    assert!(
        text.ends_with(std::str::from_utf8(international).unwrap()) && text.contains("with UTF8SMTP id"),
        "{text}"
    );
    // What says SMTPUTF8 and has no use for it goes anywhere; the rest comes back (RFC 6531 §3.5).
    customer.set_offers(&[]);
    std::thread::sleep(Duration::from_secs(3)); // connections linger
    send(&mut client, "<two@test.example> SMTPUTF8", &["<r@test.example>"], MAIL);
    send(&mut client, "<three@test.example> SMTPUTF8", &["<\u{fc}@test.example>", "<s@test.example>"], MAIL);
    send(&mut client, "<four@test.example> SMTPUTF8", &["<r@test.example>"], international);
    let three = &wait_notices(&customer, "three", 1)[0];
    assert!(three.contains("Final-Recipient: utf-8; \\x{FC}@test.example\r\n"), "{three}");
    assert!(three.contains("Status: 5.6.7\r\n") && !three.contains("s@test.example>:"), "{three}");
    let four = &wait_notices(&customer, "four", 1)[0];
    assert!(
        four.contains("Status: 5.6.9\r\n") && four.contains("Content-Type: message/global-headers\r\n"),
        "{four}"
    );
    nodes.wait_drained();
    assert_eq!(customer.taken().iter().filter(|taken| ["r", "s"].contains(&&*taken.recipient)).count(), 2);
}

/// Postfix on both sides: as a client that asks for both extensions, and as a host that is asked.
#[test]
fn postfix_asks_and_is_asked() {
    let customer = Customer::start();
    let nodes = nodes(&customer);
    let Some(sink) = Postfix::start_to_discard(free_port()) else { return };
    nodes.route("postfix.example", &sink.address());
    let Some(source) = Postfix::start(free_port(), &nodes.smtp(2)) else { return };
    let mut client = Client::connect(0, &source.address()).unwrap();
    let to = ["<\u{fc}@postfix.example> NOTIFY=SUCCESS", "<u@postfix.example> NOTIFY=NEVER"];
    send(&mut client, "<\u{e4}@test.example> SMTPUTF8 ENVID=both", &to, MAIL);
    // Both recipients, and its notice. It says that there is one once that waits, and may have sent it by then.
    let counts = || ["status=sent", "status notification"].map(|what| sink.maillog().matches(what).count());
    wait_for("the last Postfix to see to it", || counts() >= [2 + 1, 1]);
    assert_eq!(counts(), [3, 1], "{}", sink.maillog());
    let log = nodes.maillog(nodes.wait_leader());
    assert!(!log.contains("notification"), "who was told to tell the sender does: {log}");
}
