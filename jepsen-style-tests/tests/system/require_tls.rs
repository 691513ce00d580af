//! Mail that is not to go in the clear. REQUIRETLS (RFC 8689): what asks for it goes only where the host is known by its certificate and promises the same, and comes back otherwise.
//! The next hop that knows of it is another cluster of the product's.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for};

/// Sends a message from a sender of this name, over TLS.
fn send(nodes: &Nodes, sender: &str, with: &str) {
    let mut client = Client::connect_encrypted(1, &nodes.smtp(1)).unwrap();
    let mut say = |line: String| {
        let code = client.say(&line).unwrap();
        assert!(code < 400, "{code} to {line}");
    };
    say(format!("MAIL FROM:<{sender}@client.example>{with}\r\n"));
    say("RCPT TO:<r@test.example>\r\n".into());
    say("DATA\r\n".into());
    client.send(format!("Subject: {sender}\r\n\r\nsecret\r\n").as_bytes()).unwrap();
    assert_eq!(client.say(".\r\n").unwrap(), 250);
}

#[test]
fn mail_that_requires_tls_goes_where_all_promise_it() {
    let customer = Customer::start();
    let senders_own = Customer::start();
    // One node of the first cluster takes mail within TLS alone from these clients.
    let strict = |id, text: String| match id {
        3 => text.replace("[smtp]\n", "[smtp]\ntls_networks = [\"127.0.0.0/8\"]\n"),
        _ => text,
    };
    let near = Nodes::start_with(strict);
    let far = Nodes::start_with(|_, text| text);
    let Some(digest) = key_digest(&far.dir().join("pki/node-1.crt")) else { return };
    for nodes in [&near, &far] {
        nodes.route("client.example", senders_own.address());
        nodes.wait_level(4);
    }
    far.route("test.example", customer.address());
    let notice_to = |sender: &str| {
        let own = || senders_own.taken().into_iter().find(|taken| taken.recipient == sender);
        wait_for("a notice", || own().is_some());
        String::from_utf8_lossy(&own().unwrap().octets).into_owned()
    };
    // Nobody vouches for the certificate.
    near.route("test.example", &far.smtp(1));
    send(&near, "stranger", " REQUIRETLS");
    assert!(notice_to("stranger").contains("Status: 5.7.30\r\n"));
    // It is pinned: the next cluster takes it, and finds that the customer has no TLS.
    let to_pinned =
        |to: &str| near.set_route("test.example", &["--to", to, "--tls", "verify", "--pin", &digest]);
    to_pinned(&far.smtp(1));
    send(&near, "strict", " REQUIRETLS RET=FULL");
    let notice = notice_to("strict");
    assert!(notice.contains("Status: 5.7.10\r\n") && notice.contains("Subject: strict\r\n"), "{notice}");
    assert!(!notice.contains("secret"), "its text comes back to nobody (RFC 8689 §5)");
    assert_eq!(customer.count(), 0);
    // A host whose certificate is good, and that knows nothing of it.
    let cert = "pki/node-1.crt";
    let key = "pki/node-1.key";
    let file = |name| far.dir().join(name).display().to_string();
    let port = free_port();
    let Some(postfix) = Postfix::start_as_customer(port, &file(cert), &file(key)) else { return };
    to_pinned(&postfix.address());
    send(&near, "promised", " REQUIRETLS");
    assert!(notice_to("promised").contains("Status: 5.7.30\r\n"));
    assert!(!postfix.maillog().contains("status=sent"), "{}", postfix.maillog());
    to_pinned(&far.smtp(1));
    // What does not ask for it goes all the way.
    send(&near, "any", "");
    [&near, &far].iter().for_each(|nodes| nodes.wait_drained());
    assert_eq!(customer.count(), 1);
    let mut in_the_clear = Client::connect(1, &near.smtp(1)).unwrap();
    assert_eq!(in_the_clear.say("MAIL FROM:<a@client.example> REQUIRETLS\r\n").unwrap(), 555);
    let mail = "MAIL FROM:<a@client.example>\r\n";
    assert_eq!(Client::connect(3, &near.smtp(3)).unwrap().say(mail).unwrap(), 530);
    // What came in so comes back without its text.
    near.set_route("test.example", &["--replace", "--to", customer.address()]);
    let mut strict = Client::connect_encrypted(3, &near.smtp(3)).unwrap();
    let sender = "MAIL FROM:<partner@client.example> RET=FULL\r\n";
    for line in [sender, "RCPT TO:<bounce@test.example>\r\n", "DATA\r\n"] {
        assert!(strict.say(line).unwrap() < 400, "{line}");
    }
    assert_eq!(strict.say("Subject: partner\r\n\r\nsecret\r\n.\r\n").unwrap(), 250);
    let notice = notice_to("partner");
    assert!(notice.contains("Subject: partner\r\n") && !notice.contains("secret"), "{notice}");
}

/// What a smarthost's customers hand in goes out encrypted or waits, whatever its route and its header say.
#[test]
fn mail_of_a_strict_listener_never_goes_in_the_clear() {
    let customer = Customer::start();
    let listener = |port: u16| {
        format!(
            "\n[[smtp.listener]]\nname = \"strict\"\naddress = \"127.0.0.1:{port}\"\noutbound_tls = \"require\"\n"
        )
    };
    let strict = free_port();
    let mx = free_port();
    let nodes = Nodes::start_with(|id, text| if id == 1 { text + &listener(strict) } else { text });
    let file = |name: &str| nodes.dir().join(name).display().to_string();
    let Some(postfix) = Postfix::start_as_customer(mx, &file("pki/node-1.crt"), &file("pki/node-1.key"))
    else {
        return;
    };
    nodes.route("test.example", customer.address());
    let send = |address: &str| {
        // While older nodes may be among the members it is taken nowhere.
        nodes.wait_level(7);
        let mut client = Client::connect(1, address).unwrap();
        let octets = b"Subject: strict\r\nTLS-Required: No\r\n\r\ntext\r\n";
        assert_eq!(client.transact("strict", &["r"], octets).outcome, Outcome::Ok);
    };
    send(&format!("127.0.0.1:{strict}"));
    let waits = || String::from_utf8_lossy(&nodes.ask(&["queue", "list"]).stdout).into_owned();
    wait_for("a reason to wait", || waits().contains("TLS is required, but"));
    send(&nodes.smtp(1));
    wait_for("what may go in the clear", || customer.count() == 1);
    wait_for("nothing else to wait", || nodes.queued() == Some(1));
    nodes.route("test.example", &postfix.address());
    nodes.wait_drained();
    wait_for("Postfix to throw it away", || postfix.maillog().matches("status=sent").count() == 1);
    assert_eq!(customer.count(), 1);
}
