//! What stays private for somebody who changes no setting.

use std::fs;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::smarthost::{Submitter, letter};
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, UNCHECKED_SENDERS, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{files_contain, free_port, secret, signal, wait_for};

use crate::common::tools::{NOWHERE, TIMEOUT, assert_fails, run, said};
use crate::logins::user;

const RELAY: &str = "[smtp]\nrelay_networks = [\"127.0.0.1\"]\n";
const ANN: &str = "ann@clinic.example";

/// Starts nodes that let 127.0.0.1 relay, and waits until they allow all tags.
fn start(edit: impl Fn(String) -> String) -> Nodes {
    let nodes = Nodes::start_with(|_, text| edit(text.replace("[smtp]\n", RELAY)));
    nodes.wait_level(31);
    nodes
}

/// Sends `text` through node 1, and returns its id.
fn send(mut client: Client, from: &str, to: &[&str], text: &str) -> String {
    let recipients = to.iter().map(|to| format!("RCPT TO:<{to}>\r\n"));
    let lines = [format!("MAIL FROM:<{from}>\r\n")].into_iter().chain(recipients);
    for line in lines.chain(["DATA\r\n".into(), format!("{text}.\r\n")]) {
        assert!(client.insist(&line).unwrap() < 400, "{line}: {}", client.text());
    }
    client.text().split_whitespace().last().unwrap().into()
}

fn client(nodes: &Nodes) -> Client {
    Client::connect(1, &nodes.smtp(1)).unwrap()
}

fn stranger(nodes: &Nodes) -> Client {
    Client::connect_from(9, 1, &nodes.smtp(1)).unwrap()
}

fn wait_said(nodes: &Nodes, command: &str, words: &str) {
    wait_for(words, || run(nodes, command).contains(words));
}

#[test]
fn a_host_that_has_done_tls_gets_no_plaintext_from_any_leader() {
    let mut nodes = start(|text| text);
    let [cert, key] =
        ["crt", "key"].map(|it| nodes.dir().join(format!("pki/node-1.{it}")).display().to_string());
    let Some(server) = Postfix::start_as_customer(free_port(), &cert, &key) else { return };
    let address = server.address();
    nodes.route("clinic.example", &address);
    send(client(&nodes), ANN, &[ANN], &letter(ANN));
    nodes.wait_drained();
    drop(server);
    let stripped = Customer::start_at(&address);
    send(client(&nodes), ANN, &[ANN], &letter(ANN));
    wait_said(&nodes, "status", "has done TLS before");
    nodes.kill(nodes.wait_leader());
    wait_for("the next leader's check", || {
        said(&nodes.ask(&["route", "check", "clinic.example"])).contains("has done TLS before")
    });
    assert_eq!(stripped.count(), 0);
    nodes.set_route("clinic.example", &["--tls", "none"]);
    wait_for("the mail", || stripped.count() == 1);
}

#[test]
fn waiting_mail_keeps_its_tls_policy_until_an_operator_names_another() {
    let server = Customer::start();
    let to = server.address();
    let mut nodes = start(|text| text);
    for name in ["held.example", "replaced.example", ".wide.example", "file.example"] {
        nodes.set_route(name, &["--to", NOWHERE, "--tls", "verify"]);
    }
    let domains = ["held.example", "replaced.example", "sub.wide.example", "file.example"];
    for domain in domains {
        send(client(&nodes), ANN, &[&format!("bo@{domain}")], &letter(ANN));
    }
    nodes.insist(&["route", "remove", "held.example", "--hold"]);

    let follower = nodes.wait_leader() % 3 + 1;
    wait_for("the follower", || {
        said(&holdfast(&["route", "list", "--config", &nodes.config(follower)])).contains("held")
    });
    nodes.stop(follower);
    let [data, journal] = [nodes.data(follower), nodes.dir().join("sent")].map(|it| it.display().to_string());
    let export = holdfast(&["store", "export", &data, "--send-to", to, "--journal", &journal]);
    assert_eq!(said(&export).matches("use --tls verify").count(), 4, "{}", said(&export));
    nodes.start(follower);

    let file = nodes.dir().join("routes.toml");
    fs::write(&file, run(&nodes, "export").replace("tls = \"verify\"\n", "")).unwrap();
    assert_fails(&nodes.ask(&["apply", file.to_str().unwrap(), "--yes"]), "was accepted under");
    nodes.route("main.example", to);
    assert_fails(
        &nodes.ask(&["route", "set", "file.example", "--alias-of", "main.example"]),
        "was accepted under",
    );
    for words in ["held.example", "replaced.example --replace", "sub.wide.example", "file.example"] {
        let answer = run(&nodes, &format!("route set {words} --to {to} --force"));
        assert!(answer.contains("verify"), "{words}: {answer}");
    }
    wait_for("four refusals", || run(&nodes, "queue shape").matches("TLS is required").count() == 4);
    assert_eq!(server.count(), 0);
    domains.iter().for_each(|domain| nodes.set_route(domain, &["--tls", "opportunistic"]));
    wait_for("the mail", || server.count() == 4);
}

#[test]
fn a_tls_partner_gets_nothing_in_the_domains_name_in_plaintext() {
    let world = Customer::start();
    let nodes = start(|text| text);
    nodes.route("*", world.address());
    nodes.set_route("clinic.example", &["--to", NOWHERE, "--tls-partners", "lab.example"]);
    let to = &["kim@lab.example"];
    for (sender, author) in [
        ("", ANN),
        ("root", ANN),
        ("app@web1.clinic.example", "app"),
        ("b@esp.example", ANN),
        ("b@esp.example", "b@esp.example, ann@clinic.example"),
    ] {
        send(client(&nodes), sender, to, &letter(author));
    }
    let mut cron = client(&nodes);
    assert_eq!(cron.say("EHLO web1.clinic.example\r\n").unwrap(), 250);
    send(cron, "root", to, "From: root\r\n\r\ntext\r\n");
    send(client(&nodes), "eve@other.example", to, &letter("eve@other.example"));
    wait_for("the other domain's mail", || nodes.queued() == Some(6) && world.count() > 0);
    wait_said(&nodes, "queue shape", "TLS partner");
    assert_fails(&nodes.ask(&["route", "check", "lab.example"]), "TLS partner");
    let file = nodes.dir().join("routes.toml");
    fs::write(
        &file,
        String::from_iter(run(&nodes, "export").split_inclusive('\n').filter(|it| !it.contains("partners"))),
    )
    .unwrap();
    for change in [
        "route remove clinic.example",
        "route remove clinic.example --hold",
        "route set clinic.example --mx --replace",
        &format!("apply {} --yes", file.display()),
    ] {
        assert_fails(&nodes.ask(&Vec::from_iter(change.split(' '))), "a TLS partner of clinic.example");
    }
    assert_eq!(world.count(), 1);
    nodes.set_route("clinic.example", &["--tls-partners", ""]);
    nodes.wait_drained();
}

#[test]
fn a_directory_with_a_partners_mail_and_a_held_policy_opens() {
    if !kept::can_be_opened() {
        return;
    }
    let (mut nodes, _files) = kept::unpack("tag-1018", "127.0.0.1:2653");
    let world = Customer::start_at("127.0.0.1:2601");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_for("both reasons", || {
        run(&nodes, "queue retry --all");
        run(&nodes, "queue shape").contains("TLS partner")
    });
    let answer = said(&nodes.insist(&["route", "set", "held.example", "--to", world.address(), "--force"]));
    assert!(answer.contains("under --tls verify"), "{answer}");
    assert_eq!((nodes.queued(), world.count()), (Some(3), 0));
}

#[test]
fn a_withdrawn_right_ends_in_open_sessions_and_no_other_does() {
    let server = Customer::start();
    let address = format!("127.0.0.1:{}", free_port());
    let listener =
        format!("\n[[smtp.listener]]\nname = \"users\"\naddress = \"{address}\"\nusers = \"users\"\n");
    let mut nodes =
        Nodes::prepare(|id, text| text.replace("[smtp]\n", RELAY) + if id == 1 { &listener } else { "" });
    let users = nodes.dir().join("users");
    let bob = user("bob", "pw");
    secret(&users, &[user("ann", "pw"), user("eve", "pw"), bob.clone()].concat());
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("*", server.address());
    // These are the names with the password, in Base64.
    let [mut ann, mut bob_session, mut eve] = ["AGFubgBwdw==", "AGJvYgBwdw==", "AGV2ZQBwdw=="].map(|login| {
        let mut client = Client::connect_encrypted(1, &address).unwrap();
        assert_eq!(client.say(&format!("AUTH PLAIN {login}\r\n")).unwrap(), 235);
        client
    });
    let mut by_network = client(&nodes);
    for line in ["MAIL FROM:<eve@a.example>\r\n", "RCPT TO:<x@far.example>\r\n", "DATA\r\n"] {
        assert!(eve.insist(line).unwrap() < 400);
    }

    secret(&users, &(user("ann", "new") + &bob));
    fs::write(nodes.config(1), fs::read_to_string(nodes.config(1)).unwrap().replace(RELAY, "[smtp]\n"))
        .unwrap();
    signal("HUP", nodes.pid(1).unwrap());
    wait_for("the end of a changed password", || ann.say("NOOP\r\n").unwrap() == 421);
    wait_for("the end of a network", || by_network.say("NOOP\r\n").unwrap() == 421);
    assert_eq!(eve.say("Subject: stolen\r\n\r\n.\r\n").unwrap(), 450);
    assert_eq!(bob_session.say("NOOP\r\n").unwrap(), 250);
    Submitter(bob_session).send(ANN, "x@far.example", &letter(ANN)).unwrap();
    nodes.wait_drained();
    assert_eq!(server.count(), 1);
}

#[test]
fn disks_and_backups_are_encrypted_with_the_keys_of_init() {
    let mut nodes = start(|text| text + "# pki/at-rest-node-1.key pki/at-rest-node-2.key\n");
    nodes.route("secret-clinic.example", NOWHERE);
    send(client(&nodes), ANN, &["bo@secret-clinic.example"], "Subject: a\r\n\r\nMARK-OF-THE-BODY\r\n");
    let has_mail = |id| files_contain(&nodes.data(id), b"MARK-OF-THE-BODY");
    wait_for("the node whose key is gone", || has_mail(3));
    assert!(!has_mail(1) && !has_mail(2));
    let doctor = |id| said(&holdfast(&["doctor", "--config", &nodes.config(id)]));
    assert!(doctor(3).contains("lies unencrypted"));
    let report = doctor(1);
    assert!(
        !report.contains("lies unencrypted") && report.contains("nodes 1, 2 and 3 run on one machine"),
        "{report}"
    );

    let path = |name: &str| nodes.dir().join(name).display().to_string();
    let has_route = |name| String::from_utf8_lossy(&fs::read(path(name)).unwrap()).contains("secret-clinic");
    nodes.insist(&["backup", &path("sealed")]);
    nodes.insist(&["restore", &path("sealed"), "--verify"]);
    nodes.insist(&["backup", &path("plain"), "--unencrypted"]);
    assert_fails(&nodes.ask(&["restore", &path("plain"), "--verify"]), "use --unencrypted");
    assert!(nodes.ask(&["restore", &path("plain"), "--verify", "--unencrypted"]).status.success());
    fs::remove_file(path("backup.key")).unwrap();
    assert_fails(&nodes.ask(&["backup", &path("plain")]), "--unencrypted");
    assert!(has_route("plain") && !has_route("sealed"));

    nodes.insist(&["node", "new", "4", "--host", "127.0.0.1", "--in-place-of", "3"]);
    assert!(nodes.dir().join("pki/at-rest-node-4.key").exists());
    let [data, folder] = [nodes.data(1).display().to_string(), path("rescued")];
    nodes.stop(1);
    assert!(holdfast(&["store", "export", &data, "--to", &folder]).status.success());
    assert!(files_contain(folder.as_ref(), b"MARK-OF-THE-BODY"), "an export finds the key");
    let key = nodes.dir().join("pki/at-rest-node-1.key");
    fs::remove_file(&key).unwrap();
    let doctor = || said(&holdfast(&["doctor", "--config", &nodes.config(1)]));
    assert!(doctor().contains("Put that key back"));
    secret(&key, &"5a".repeat(32));
    assert!(doctor().contains("Put that key back"), "another key is no remedy");
}

#[test]
fn a_node_that_is_removed_while_it_runs_erases_what_the_cluster_has() {
    let server = Customer::start();
    server.set_down(true);
    let mut nodes = start(|text| text);
    nodes.route("clinic.example", server.address());
    send(client(&nodes), ANN, &[ANN], "Subject: a\r\n\r\nMARK-OF-THE-BODY\r\n");
    let gone = if nodes.wait_leader() == 3 { 2 } else { 3 };
    let data = nodes.data(gone);
    wait_for("its copy", || files_contain(&data, b"MARK-OF-THE-BODY"));
    nodes.insist(&["cluster", "remove", &gone.to_string()]);
    for _ in 0..2 {
        assert_eq!(nodes.wait_exit(gone, TIMEOUT), Some(5));
        assert!(nodes.stderr(gone).contains("has erased its copies"));
        assert!(!files_contain(&data, b"MARK-OF-THE-BODY"));
        nodes.start(gone);
    }
    server.set_down(false);
    wait_for("the mail", || server.count() == 1);
}

#[test]
fn a_receipt_names_only_those_asked_for_and_admits_to_one_machine() {
    let server = Customer::start();
    let nodes = start(|text| text);
    nodes.route("*", server.address());
    let id = send(
        client(&nodes),
        ANN,
        &["kim@lab.example", "blind@insurer.example", "defer@insurer.example"],
        &letter(ANN),
    );
    nodes.wait_drained();
    let ca = nodes.dir().join("pki/ca.crt").display().to_string();
    for (number, (query, names_all)) in
        [("Kim@lab.example", false), ("lab.example", false), (&*id, true), (ANN, true)]
            .into_iter()
            .enumerate()
    {
        let file = nodes.dir().join(format!("receipt-{number}.json")).display().to_string();
        nodes.insist(&["trace", query, "--receipt", &file]);
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("kim@lab.example") && text.contains("insurer") == names_all, "{query}: {text}");
        let verified = holdfast(&["receipt", "verify", &file, "--ca", &ca]);
        assert!(
            verified.status.success() && said(&verified).contains("on one machine"),
            "{}",
            said(&verified)
        );
    }
}

#[test]
fn no_header_is_long_enough_to_carry_a_blind_copy() {
    let server = Customer::start();
    let nodes = start(|text| text);
    nodes.route("clinic.example", server.address());
    let mut client = client(&nodes);
    for line in ["MAIL FROM:<>\r\n", "RCPT TO:<ann@clinic.example>\r\n", "DATA\r\n"] {
        assert!(client.insist(line).unwrap() < 400);
    }
    let others = " somebody@clinic.example,\r\n".repeat(30_000);
    assert_eq!(client.say(&format!("To:{others}Bcc: pat@private.example\r\n\r\n.\r\n")).unwrap(), 552);
    send(client, "", &[ANN], &format!("Subject: no empty line\r\n{}", "a line of a log\r\n".repeat(30_000)));
    wait_for("the script's mail", || server.count() == 1);
}

#[test]
fn the_evidence_of_a_plain_relay_counts_reads_and_names_the_domains_of_plaintext() {
    let server = Customer::start();
    let nodes = start(|text| text);
    nodes.route("clinic.example", server.address());
    send(client(&nodes), ANN, &[ANN], &letter(ANN));
    nodes.wait_drained();
    let out = nodes.dir().join("evidence");
    wait_for("the reads and the hop", || {
        drop(fs::remove_dir_all(&out));
        nodes.insist(&["evidence", "--out", out.to_str().unwrap()]);
        let text = |name| fs::read_to_string(out.join(name)).unwrap_or_default();
        !text("evidence.json").contains("The records have 0 reads")
            && text("hops-in-the-clear.csv").contains("\"delivered\",\"clinic.example\"")
    });
}

#[test]
fn senders_are_checked_and_their_bounces_reach_no_internal_address() {
    let dns = ZoneServer::start();
    dns.set("lab.example", "TXT", &["v=spf1 -all"]);
    dns.set("lab.example", "MX", &["10 inside.lab.example."]);
    dns.set("inside.lab.example", "A", &["127.0.0.77"]);
    let server = Customer::start();
    let servers = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", dns.address());
    let nodes = start(|text| text.replace(UNCHECKED_SENDERS, "") + &servers);
    nodes.route_bouncing("clinic.example", server.address());
    let cluster = nodes.status().unwrap()["cluster"].as_str().unwrap().to_owned();
    let forged = format!("Authentication-Results: {cluster}; spf=pass\r\n{}", letter("kim@lab.example"));
    send(stranger(&nodes), "kim@lab.example", &[ANN], &forged);
    wait_for("the mail", || server.count() == 1);
    let text = String::from_utf8(server.taken().remove(0).octets).unwrap();
    assert!(text.starts_with(&format!("Authentication-Results: {cluster};\r\n\tspf=fail")), "{text}");
    assert_eq!(text.lines().filter(|it| it.starts_with("Authentication-Results")).count(), 1, "{text}");

    send(stranger(&nodes), "kim@lab.example", &["bounce@clinic.example"], &letter("kim@lab.example"));
    let log = || String::from_iter((1..=3).map(|id| nodes.maillog(id)));
    wait_for("the bounce's attempt", || log().contains("to=<kim@lab.example>"));
    assert!(!log().contains("connect to 127.0.0.77"), "{}", log());
}

#[test]
fn mail_does_not_wait_for_name_servers_that_have_never_answered() {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let servers = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", silent.local_addr().unwrap());
    let server = Customer::start();
    let nodes = start(|text| text.replace(UNCHECKED_SENDERS, "reverse_dns = false\n") + &servers);
    nodes.route("clinic.example", server.address());
    // The full time for each message's lookups would add up to several minutes.
    let mut sent = 0;
    wait_for("twenty messages", || {
        send(stranger(&nodes), &format!("kim@d{sent}.example"), &[ANN], &letter("kim@lab.example"));
        sent += 1;
        sent == 20
    });
    wait_for("the mail", || server.count() == 20);
    assert!(String::from_utf8_lossy(&server.taken()[0].octets).contains("spf=temperror"));
}
