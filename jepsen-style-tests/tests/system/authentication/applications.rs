//! Mail of clients that may relay: whose is signed, and what `submission` changes.

use std::fs;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::smarthost::{Submitter, letter};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{programs, secret, signal, wait_for};

use super::Dkimpy;
use crate::common::tools::{NOWHERE, assert_fails, run, said};

const WRAPPING_KEY: &str = "\n[authentication]\nkey_file = \"wrap.key\"\n";
const ANN: &str = "ann@example.org";

/// Starts nodes of which the first two let loopback relay. `smtp` has further settings of each.
fn start(dns: &ZoneServer, server: &Customer, smtp: fn(u64) -> &'static str) -> Nodes {
    let mut nodes = Nodes::prepare(|id, text| {
        let text = text.lines().filter(|it| !it.starts_with("relay_networks")).map(|it| format!("{it}\n"));
        let relay = if id < 3 { "relay_networks = [\"127.0.0.1\"]\n" } else { "" };
        let text = String::from_iter(text).replace("[smtp]\n", &format!("[smtp]\n{relay}{}", smtp(id)));
        let text = text.replace("[queue]\n", "[queue]\ndelay_notice = \"1s\"\n");
        format!("{text}\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n{WRAPPING_KEY}", dns.address())
    });
    secret(&nodes.dir().join("wrap.key"), &"5a".repeat(32));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_level(nodes.wait_healthy()["nodes"][0]["feature_level"].as_u64().unwrap());
    nodes.route("example.org", server.address());
    nodes
}

/// Sends `message` to our own domain through node `id`, and returns it as it arrives.
fn relayed(nodes: &Nodes, id: u64, server: &Customer, message: &str) -> String {
    Submitter(Client::connect(id, &nodes.smtp(id)).unwrap()).send(ANN, "bo@example.org", message).unwrap();
    wait_for("the message", || server.count() > 0);
    String::from_utf8(server.drain().remove(0).1.octets).unwrap()
}

#[test]
fn only_the_mail_of_clients_that_may_relay_is_signed_and_never_leaves_unsigned() {
    let Some(dkimpy) = programs(&["openssl"]).and_then(|_| Dkimpy::find()) else { return };
    let dns = ZoneServer::start();
    let server = Customer::start();
    let nodes = start(&dns, &server, |_| "");
    let import = |options: &str| {
        let file = nodes.dir().join("key.pem").display().to_string();
        let made = std::process::Command::new("openssl")
            .args(["genrsa", "-out", &file])
            .args(options.split(' '))
            .output();
        assert!(made.unwrap().status.success());
        nodes.ask(&["dkim", "import", "--domain", "Example.ORG", "--selector", "mail", "--key", &file])
    };
    assert_fails(&import("1024"), "make a new key");
    let printed = said(&import("-traditional 2048"));
    assert!(!relayed(&nodes, 1, &server, &letter(ANN)).contains("DKIM"), "DNS lacks the record");
    let text = String::from_iter(printed.split('"').skip(1).step_by(2));
    let record = ("mail._domainkey.example.org".to_owned(), text);
    dns.set(&record.0, "TXT", &[&record.1]);
    for id in 1..=3 {
        let show = ["dkim", "show", "--domain", "example.org", "--config", &nodes.config(id)];
        wait_for("the key", || said(&holdfast(&show)).contains("is signed"));
    }

    let large = letter(ANN) + &"A line of a large message.\r\n".repeat(30_000);
    for message in [letter(ANN), letter("news@list.example.org"), large] {
        let mail = relayed(&nodes, 1, &server, &message);
        assert!(dkimpy.accepts(&record, mail.as_bytes()) && mail.ends_with(&message), "{mail:.2000}");
    }
    for (id, author) in [(3, ANN), (1, "ann@notexample.org"), (1, "ann@example.org, eve@far.example")] {
        assert!(!relayed(&nodes, id, &server, &letter(author)).contains("DKIM"), "{id} {author}");
    }
    assert!(run(&nodes, "trace example.org").contains("signed=mail._domainkey.example.org"));
    assert!(nodes.metrics(1).unwrap().contains("holdfast_signed_messages_total 3"));
    assert!(run(&nodes, "audit").contains("dkim import --selector mail"));

    let status = || nodes.ask(&["status", "--check"]);
    dns.set(&record.0, "TXT", &["v=DKIM1; p="]);
    wait_for("a problem", || !status().status.success());
    assert_fails(&status(), "DNS lacks the record mail._domainkey.example.org");
    dns.set(&record.0, "TXT", &[&record.1]);
    wait_for("its end", || status().status.success());

    let file = fs::read_to_string(nodes.config(2)).unwrap();
    fs::write(nodes.config(2), file.replace(WRAPPING_KEY, "")).unwrap();
    assert!(signal("HUP", nodes.pid(2).unwrap()));
    wait_for("a problem", || run(&nodes, "status").contains("PROBLEM: node 2: it defers mail"));
    let mut client = Client::connect(2, &nodes.smtp(2)).unwrap();
    for line in ["MAIL FROM:<ann@example.org>\r\n", "RCPT TO:<bo@example.org>\r\n", "DATA\r\n"] {
        assert!(client.say(line).unwrap() < 400);
    }
    assert_eq!(client.say(&format!("{}.\r\n", letter(ANN))).unwrap(), 451);
}

#[test]
fn clients_lose_bcc_and_only_submission_reports_a_delay() {
    let server = Customer::start();
    let nodes = start(&ZoneServer::start(), &server, |id| if id == 2 { "" } else { "submission = true\n" });
    let message = format!("Bcc: pat@private.example\r\n{}", letter(ANN));
    assert!(!relayed(&nodes, 1, &server, &message).contains("pat@"));
    let by_default = relayed(&nodes, 2, &server, &message);
    assert!(by_default.ends_with(&letter(ANN)) && !by_default.contains("pat@"));
    assert!(relayed(&nodes, 3, &server, &message).ends_with(&message), "a stranger's mail is unchanged");

    nodes.route("down.example", NOWHERE);
    for (id, sender, notify) in
        [(2, "off", ""), (3, "stranger", ""), (1, "never", " NOTIFY=FAILURE"), (1, "author", "")]
    {
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        let mail = format!("MAIL FROM:<{sender}@example.org>\r\n");
        for line in [
            mail,
            format!("RCPT TO:<kim@down.example>{notify}\r\n"),
            "DATA\r\n".into(),
            letter(ANN) + ".\r\n",
        ] {
            assert!(client.insist(&line).unwrap() < 400, "{line}");
        }
    }
    // Notices are made in the order of arrival, and the author's message came last.
    wait_for("the notice", || server.count() > 0 && nodes.queued() == Some(4));
    let [notice] = &server.taken()[..] else { panic!("others were told too") };
    assert!(
        notice.recipient == "author" && String::from_utf8_lossy(&notice.octets).contains("Action: delayed")
    );
}

#[test]
fn kept_submitted_mail_reports_its_delay_and_its_domain_keeps_its_key() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let server = Customer::start();
    let (mut nodes, aside) = kept::unpack("tag-1008", dns.address());
    secret(&nodes.dir().join("wrap.key"), &fs::read_to_string(aside.path().join("wrap.key")).unwrap());
    for id in 1..=3 {
        fs::write(nodes.config(id), fs::read_to_string(nodes.config(id)).unwrap() + WRAPPING_KEY).unwrap();
        nodes.start(id);
    }
    nodes.wait_healthy();
    // The route comes first, because the one notice would be lost without it.
    nodes.route("example.org", server.address());
    nodes.kill_all();
    for id in 1..=3 {
        let text = fs::read_to_string(nodes.config(id)).unwrap();
        fs::write(nodes.config(id), text.replace("[queue]\n", "[queue]\ndelay_notice = \"1s\"\n")).unwrap();
        nodes.start(id);
    }
    wait_for("the notice", || server.count() > 0);
    assert!(String::from_utf8_lossy(&server.taken()[0].octets).contains("Action: delayed"));
    // The key still signs, but this name server lacks its record.
    wait_for("the look at DNS", || {
        run(&nodes, "dkim show").contains("Mail from example.org gets a signature")
    });
    assert!(run(&nodes, "trace kim@down.example").contains("signed=hf"));
}
