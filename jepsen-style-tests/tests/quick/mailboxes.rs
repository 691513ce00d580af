//! Lists of mailboxes: who is in none is refused at RCPT by every node, at once and after restarts; a file that was cut short changes nothing.

use std::fmt::Write;
use std::process::Output;

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;

/// More than fit into one entry of the log.
const MAILBOXES: usize = 10_000;

fn rcpt(nodes: &Nodes, id: u64, recipient: &str) -> Option<u16> {
    rcpt_from(nodes, id, "sender@client.test.example", recipient)
}

fn rcpt_from(nodes: &Nodes, id: u64, sender: &str, recipient: &str) -> Option<u16> {
    let mut client = Client::connect(id, &nodes.smtp(id)).ok()?;
    match client.say(&format!("MAIL FROM:<{sender}>\r\n")).ok()? {
        250 => client.say(&format!("RCPT TO:<{recipient}>\r\n")).ok(),
        code => Some(code),
    }
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn unknown_mailboxes_are_refused_at_once() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    nodes.route("other.example", customer.address());
    let file = nodes.dir().join("mailboxes.csv");
    let path = file.display().to_string();
    let write = |count: usize| {
        let mut text = String::from("Address,Name\n");
        (0..count).for_each(|n| writeln!(text, "user{n}@test.example,\"User, {n}\"").unwrap());
        std::fs::write(&file, text).unwrap();
    };
    let load = |nodes: &Nodes, more: &[&str]| {
        nodes.ask(&[&["mailbox", "load", "test.example", &path], more].concat())
    };
    assert_eq!(rcpt(&nodes, 1, "eve@test.example"), Some(250), "there is no list yet");
    let early = nodes.ask(&["mailbox", "add", "eve@test.example"]);
    assert!(!early.status.success() && said(&early).contains("has no recipient list"), "{}", said(&early));

    write(MAILBOXES);
    wait_for("all nodes to know what lists are", || load(&nodes, &[]).status.success());
    for id in 1..=3 {
        wait_for("a refusal for good", || rcpt(&nodes, id, "eve@test.example") == Some(550));
        for known in ["user0", "User9999", "user5000+news", "postmaster"] {
            assert_eq!(rcpt(&nodes, id, &format!("{known}@test.example")), Some(250), "{known} at node {id}");
        }
        assert_eq!(rcpt(&nodes, id, "eve@other.example"), Some(250), "another domain");
    }
    for (sender, tagged, code) in [
        ("", "prvs=0987fedcba=User7+news", 250),
        ("away@client.test.example", "btv1==417c0ffee12==user7", 250),
        ("", "prvs=0987fedcba=eve", 550),
        ("", "SRS0=x9Qz=4K=far.example=eve", 250),
        ("", "SRS1=b2Lm=hop.example==x9Qz=4K=far.example=eve", 250),
        ("eve@client.test.example", "SRS0=x9Qz=4K=far.example=eve", 550),
    ] {
        assert_eq!(rcpt_from(&nodes, 1, sender, &format!("{tagged}@test.example")), Some(code), "{tagged}");
    }

    write(MAILBOXES / 2);
    let cut = load(&nodes, &[]);
    assert_eq!(cut.status.code(), Some(1));
    assert!(said(&cut).contains("5000 of 10000 mailboxes would vanish"), "{}", said(&cut));
    let tried = load(&nodes, &["--force", "--dry-run"]);
    assert!(tried.status.success() && said(&tried).contains("0 more, 5000 less"), "{}", said(&tried));
    assert_eq!(rcpt(&nodes, 2, "user9999@test.example"), Some(250), "nothing was changed");
    assert!(load(&nodes, &["--force"]).status.success());
    wait_for("it to be refused", || rcpt(&nodes, 2, "user9999@test.example") == Some(550));
    for (what, address) in [("add", "new@test.example"), ("remove", "user1@test.example")] {
        let done = nodes.ask(&["mailbox", what, address]);
        assert!(done.status.success(), "{}", said(&done));
    }

    // A list is in the checkpoints, and in the log after them.
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    for id in 1..=3 {
        wait_for("a refusal for good", || rcpt(&nodes, id, "user1@test.example") == Some(550));
        assert_eq!(rcpt(&nodes, id, "new@test.example"), Some(250));
    }
    let listed = nodes.ask(&["mailbox", "list", "test.example"]).stdout;
    assert_eq!(String::from_utf8_lossy(&listed).lines().count(), MAILBOXES / 2);
    assert!(nodes.ask(&["mailbox", "drop", "test.example"]).status.success());
    wait_for("everybody to be taken", || rcpt(&nodes, 3, "eve@test.example") == Some(250));
    assert!(nodes.ask(&["mailbox", "list"]).stdout.is_empty());
}
