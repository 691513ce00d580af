//! Commands understand what operators type and paste, and refuse what means nothing.

use std::process::{Command, Output};

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn assert_refused(output: Output, words: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains(words), "{words}: {output:?}");
}

#[test]
fn selectors_are_parsed_as_what_they_are() {
    let customer = Customer::start();
    customer.set_down(true);
    let nodes = Nodes::start_all(customer.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for sender in ["", "shop@xn--bcher-kva.example", "shop@xn--bcher-kva.example"] {
        assert_eq!(client.insist(&format!("MAIL FROM:<{sender}>\r\n")).unwrap(), 250);
        assert_eq!(client.insist("RCPT TO:<info@test.example>\r\n").unwrap(), 250);
        assert_eq!(client.say("DATA\r\n").unwrap(), 354);
        assert_eq!(client.say("Subject: x\r\n\r\n.\r\n").unwrap(), 250);
    }
    for (option, value, count) in [
        ("--from", "<>", 1),
        ("--from", "", 1),
        ("--from", "shop@BÜCHER.example", 2),
        ("--from", "\u{200b}<shop@XN--BCHER-KVA.example.> ", 2),
        ("--from", "other@bücher.example", 0),
        ("--to-domain", "TEST.example.", 3),
        ("--to-domain", "@test.example", 3),
        ("--state", "HELD", 0),
    ] {
        let listed = printed(nodes.insist(&["queue", "list", "--json", option, value]));
        assert_eq!(listed.lines().count(), count, "{option} {value}");
    }
    for (option, value, words) in [
        ("--state", "defered", "active, deferred, held or rejected"),
        ("--from", "shop", "is no sender"),
        ("--from", " ", "is no sender"),
        ("--to-domain", "info@test.example", "is no domain"),
        ("--to-domain", "", "is no domain"),
        ("--id", "12", "16 letters and digits"),
    ] {
        for command in ["list", "retry", "remove"] {
            assert_refused(nodes.ask(&["queue", command, option, value]), words);
        }
    }
    assert_eq!(nodes.remove_queued(&["--from", "<>", "--to-domain", "Test.Example."]), 1);
    assert_eq!(printed(nodes.insist(&["queue", "list", "--json"])).lines().count(), 2);
}

#[test]
fn exported_and_pasted_mailboxes_get_their_mail() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    nodes.wait_level(5);
    let export = "\u{feff}#TYPE Mailbox\r\nName;Mail;proxyAddresses\r\n\
                  Büro;\u{200b}info@test.example;\"smtp:office@test.example;X500:/o=Org\"\r\n";
    let file = nodes.dir().join("export.csv");
    std::fs::write(&file, export.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let mut load = Command::new(binary());
    load.args(["mailbox", "load", "Test.Example.", "-", "--config", &nodes.config(1)]);
    printed(load.stdin(std::fs::File::open(file).unwrap()).output().unwrap());
    printed(nodes.insist(&["mailbox", "add", "\u{2060}sales@test.example\u{a0}"]));
    assert_refused(nodes.ask(&["mailbox", "add", "sup\u{ad}port@test.example"]), "U+00AD SOFT HYPHEN");
    wait_for("the list to be in force", || {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        client.insist("MAIL FROM:<>\r\n").unwrap();
        let reply = |name| client.say(&format!("RCPT TO:<{name}@test.example>\r\n")).unwrap();
        ["info", "office", "sales", "support"].map(reply) == [250, 250, 250, 550]
    });
}

#[test]
fn init_names_the_postmaster() {
    let dir = tempfile::tempdir().unwrap();
    let init = |address| holdfast(&["init", dir.path().to_str().unwrap(), "--postmaster", address]);
    assert_refused(init("nobody"), "--postmaster");
    printed(init("Mail Team <mail@Test.Example>"));
    let written = std::fs::read_to_string(dir.path().join("node-3.toml")).unwrap();
    let setting = written.lines().find(|line| line.starts_with("postmaster")).unwrap();
    assert_eq!(setting, "postmaster = \"mail@test.example\"");

    let default = |id| format!("postmaster = \"postmaster@node-{id}.holdfast.test\"");
    let nodes = Nodes::start_with(|id, text| text.replace(&default(id), setting));
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.insist("MAIL FROM:<>\r\n").unwrap(), 250);
    assert_eq!(client.say("RCPT TO:<Postmaster>\r\n").unwrap(), 250);
}

#[test]
fn check_refuses_a_shortest_pause_above_the_longest() {
    let nodes = Nodes::prepare(|id, text| match id {
        1 => text.replace("retry_min = \"1s\"", "retry_min = \"3s\""),
        2 => text.replace("probe_min = \"250ms\"\n", ""),
        _ => text.replace("retry_min = \"1s\"", "retry_min = \"2s\""),
    });
    let check = |id| holdfast(&["check", "--config", &nodes.config(id)]);
    assert_refused(check(1), "delivery.retry_min: 3s is longer than retry_max");
    assert_refused(check(2), "delivery.probe_min: 1s is longer than probe_max");
    printed(check(3));
}
