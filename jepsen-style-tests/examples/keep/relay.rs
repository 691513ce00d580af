//! A cluster with waiting mail, every kind of route and table, customers, journals and receipts.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::kept::{self, MAIL_OPTIONS, MESSAGES, RCPT_OPTIONS, RECEIPTS, octets, rcpt};
use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::peers::knot::{Knot, certificate};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::log_store::shell;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{program, wait_for};
use serde_json::{Value, json};

use crate::{archive, save, start_panel, wait_checkpoints};

pub fn write(folder: &Path) {
    let knot = Knot::start(kept::ZONE).expect("Knot is installed");
    let customer = Customer::start_at("127.0.0.1:2601");
    let mut nodes = start_with_records(&knot.address());
    nodes.route("test.example", customer.address());
    let mut traced = settle_and_sign(&nodes, &customer);
    customer.set_down(true);
    traced.push(set_routes(&nodes));
    fill_mailboxes_and_greylist(&nodes);
    fetch_policy(&nodes);
    send_with_extensions(&nodes);
    let waiting = Vec::from_iter((0..MESSAGES).map(|n| send(&nodes, octets(n), &["r1", "r2"])));
    traced.push(waiting[0].clone());
    // A message without its final dot leaves pieces.
    let mut unfinished = connect(&nodes);
    assert!(unfinished.open("unfinished", &["r1"], &message("unfinished", 600_000)).is_ok());
    run(&nodes, &["pki", "revoke", "support"]);
    save(&nodes, "audit.txt", run(&nodes, &["audit", "--records"]));
    save(&nodes, "export.toml", run(&nodes, &["export"]));
    save(&nodes, "stories.json", Value::from_iter(traced.iter().map(|id| story(&nodes, id))).to_string());
    // Wait for checkpoints of all this; the last message is in the log only.
    std::thread::sleep(Duration::from_secs(5));
    send(&nodes, octets(MESSAGES), &["r1"]);
    let files = "routes.txt audit.txt panel.json export.toml stories.json pki/ca.crt";
    archive(&mut nodes, &format!("{files} {}", RECEIPTS.join(" ")), folder);
}

/// Sets up customers, people, a key, a guarded route, mailboxes, traffic and a waiting invitation.
fn start_with_records(name_server: &str) -> Nodes {
    let panel = start_panel(Panel::start_archived);
    let first_name_server = panel.dns.address().to_string();
    let acme = panel.customer("Acme", "acme.example");
    let restricted = panel.restricted_customer("Orbital", "orbital.example");
    let admin = panel.administrator(&acme);
    let support = panel.staff("support", &["--support"]);
    let key = panel.key(&admin, &[]);
    let route =
        json!({ "hosts": [format!("relay.example:{}", panel.server_port())], "tls": "opportunistic" });
    key.put(&format!("{}/route", acme.domain_path), route).assert_ok();
    key.put(&format!("{}/mailboxes", acme.domain_path), json!({ "addresses": kept::CUSTOMER_MAILBOXES }))
        .assert_ok();
    send(&panel.nodes, ("counted".into(), message("counted", 1500)), &["a@acme.example", "b@acme.example"]);
    panel.wait_mail("b@acme.example", 0);
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    let invitation = panel.invite(&acme.path, "invited", "customer_admin", &[]).string("/link");
    let facts = json!({
        "customer": acme.path, "restricted": restricted.path, "key": key.key, "invitation": invitation,
        "root": panel.superuser().totp.key, "support": support.totp.key, "admin.acme.example": admin.totp.key,
    });
    let mut nodes = panel.nodes;
    save(&nodes, "panel.json", facts.to_string());
    for id in 1..=3 {
        nodes.stop(id);
        let text = std::fs::read_to_string(nodes.config(id)).expect("a node file");
        std::fs::write(nodes.config(id), text.replace(&first_name_server, name_server))
            .expect("a scratch file");
        nodes.start(id);
        nodes.wait_accepting();
    }
    nodes
}

fn connect(nodes: &Nodes) -> Client {
    Client::connect(1, &nodes.smtp(1)).expect("a node that accepts mail")
}

/// Returns the message's queue id.
fn send(nodes: &Nodes, (name, content): (String, Vec<u8>), recipients: &[&str]) -> String {
    connect(nodes).transact(&name, recipients, &content).id.expect("the message is accepted")
}

fn story(nodes: &Nodes, id: &str) -> Value {
    let found = serde_json::from_slice::<Value>(&run(nodes, &["trace", id, "--json"]));
    found.expect("JSON")["messages"][0].take()
}

/// Has a message delivered, deferred and bounced, and saves its receipts. Returns its id and its DSN's.
fn settle_and_sign(nodes: &Nodes, customer: &Customer) -> Vec<String> {
    nodes.route("client.test.example", customer.address());
    let content = [b"Message-ID: <delivered@app.example>\r\n", &message("delivered", 1500)[..]].concat();
    let mut client = Client::connect_encrypted(1, &nodes.smtp(1)).expect("a node that offers TLS");
    let id = client.transact("delivered", &["r1", "defer", "bounce"], &content).id.expect("it is accepted");
    wait_for("all mail but the invitation", || customer.count() == 3 && nodes.queued() == Some(1));
    run(nodes, &["route", "remove", "client.test.example"]);
    wait_for("the erasure", || {
        String::from_utf8_lossy(&run(nodes, &["trace", &id])).contains("Erased on nodes 1, 2 and 3")
    });
    let [data, page] = RECEIPTS.map(|name| nodes.dir().join(name).display().to_string());
    run(nodes, &["trace", &id, "--receipt", &data, "--receipt", &page]);
    let story = story(nodes, &id);
    let notice = story["events"].as_array().into_iter().flatten().find(|event| event["event"] == "notice");
    vec![id, notice.and_then(|event| event["id"].as_str()).expect("a DSN").into()]
}

fn run(nodes: &Nodes, args: &[&str]) -> Vec<u8> {
    let output = nodes.insist(args);
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Sets routes with every option, holds one with its mail, and saves their listing. Returns the id of
/// the message that an operator holds.
fn set_routes(nodes: &Nodes) -> String {
    let pins = format!("{},{}", "12".repeat(32), "34".repeat(32));
    let all = format!(
        "--to a.example:24,b.example:2424 --lmtp --greylist --lifetime 9d --tls verify --tls-min 1.3 --pin {pins} \
         --max-connections 2 --max-messages-per-connection 30 --max-rate 5/s"
    );
    for (domain, options) in [
        ("all.example", all.as_str()),
        ("other.example", "--to mail.other.example:2525"),
        ("dane.example", "--mx --tls dane"),
        (".plain.test", "--mx"),
        ("grey.example", "--to 127.0.0.1:2601 --greylist --tls none"),
        ("listed.example", "--to 127.0.0.1:2601 --tls require --subaddress-delimiter +-"),
        ("dsn.example", "--to 127.0.0.2:2601"),
        ("held.example", "--to 127.0.0.2:2601"),
        ("paused.example", "--to 127.0.0.3:2601"),
        ("on-hold.example", "--to 127.0.0.3:2601"),
    ] {
        nodes.set_route(domain, &options.split(' ').collect::<Vec<_>>());
    }
    send(nodes, ("held".into(), message("held", 1500)), &["r1@held.example"]);
    run(nodes, &["route", "remove", "held.example", "--hold"]);
    run(nodes, &["route", "pause", "paused.example", "--because", "migration"]);
    let id =
        send(nodes, ("paused".into(), message("paused", 1500)), &["r1@paused.example", "r2@on-hold.example"]);
    run(nodes, &["queue", "hold", "--to-domain", "on-hold.example", "--yes"]);
    save(nodes, "routes.txt", run(nodes, &["route", "list"]));
    id
}

fn fill_mailboxes_and_greylist(nodes: &Nodes) {
    let file = nodes.dir().join("mailboxes.txt");
    std::fs::write(&file, "ann@listed.example\nbob@listed.example\n").expect("a scratch file");
    run(nodes, &["mailbox", "load", "listed.example", &file.display().to_string()]);
    for client in [kept::DEFERRED_CLIENT, kept::PASSED_CLIENT] {
        assert_eq!(rcpt(client, "r1@grey.example"), 450);
    }
    wait_for("the greylist delay", || rcpt(kept::PASSED_CLIENT, "r1@grey.example") == 250);
}

/// An HTTPS server that is killed on drop.
struct PolicyHost(Child);

impl Drop for PolicyHost {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn fetch_policy(nodes: &Nodes) {
    let dir = nodes.dir().join("policy");
    let policy = "version: STSv1\r\nmode: enforce\r\nmx: other.plain.test\r\nmax_age: 604800\r\n";
    std::fs::create_dir_all(dir.join(".well-known")).expect("a scratch directory");
    std::fs::write(dir.join(".well-known/mta-sts.txt"), policy).expect("a scratch file");
    certificate(&nodes.dir().join("pki"), "sts", &["mta-sts.sts.plain.test".into()])
        .expect("OpenSSL is installed");
    let Some(openssl) = program("openssl") else { panic!("OpenSSL is missing") };
    let server = Command::new(openssl)
        .args(["s_server", "-quiet", "-accept", "127.0.0.3:443", "-WWW"])
        .args(["-cert", "../pki/sts.crt", "-key", "../pki/sts.key"])
        .current_dir(dir)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _host = PolicyHost(server.expect("OpenSSL starts"));
    wait_for("the policy host", || TcpStream::connect("127.0.0.3:443").is_ok());
    kept::assert_policy_applies(nodes);
}

fn send_with_extensions(nodes: &Nodes) {
    let mut client = connect(nodes);
    let mut say = |line: &str| client.say(&format!("{line}\r\n")).expect("a reply");
    assert_eq!(say(&format!("MAIL FROM:<sender@client.test.example> {MAIL_OPTIONS}")), 250);
    assert_eq!(say(&format!("RCPT {RCPT_OPTIONS}")), 250);
    assert_eq!(say("DATA"), 354);
    assert_eq!(say("Subject: caf\u{e9}\r\n\r\ntext\r\n."), 250);
}

/// Writes two routes with a TLS partner: one is in the checkpoints, and one only in the log.
pub fn partners(folder: &Path) {
    let dns = ZoneServer::start();
    let mut nodes = kept::prepare(dns.address());
    (1..=3).for_each(|id| nodes.start(id));
    super::wait_newest_level(&nodes);
    let options = ["--to", "127.0.0.1:1", "--tls-partners", "lab.example"];
    nodes.set_route("checkpoint.example", &options);
    super::wait_checkpoints();
    nodes.set_route("log.example", &options);
    archive(&mut nodes, "", folder);
}

/// Mail that awaits its bounce, and mail whose bounce has failed: one of each in the checkpoints, and one
/// only in the log. Their route has said no to keeping.
pub fn bounces(folder: &Path) {
    let mut nodes = kept::prepare("127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    super::wait_newest_level(&nodes);
    let [server, senders] = ["127.0.0.1:2601", "127.0.0.1:2602"].map(Customer::start_at);
    nodes.route_bouncing("test.example", server.address());
    nodes.route("client.test.example", senders.address());
    server.set_refusal("RCPT", Some("550 5.7.1 not now"));
    senders.set_refusal("RCPT TO:<waits", Some("450 4.2.0 later"));
    senders.set_refusal("RCPT TO:<fails", Some("550 5.7.26 unsigned"));
    let mut client = Client::connect(1, &nodes.smtp(1)).expect("node 1 listens");
    for (round, place) in (1..).zip(["checkpoint", "log"]) {
        for name in ["waits", "fails"].map(|fate| format!("{fate}-{place}")) {
            let open = client.open_from(&name, &name, &["r"], &message(&name, 1500)).expect("a 354");
            assert!(client.finish(open).id.is_some());
        }
        wait_for("both bounces", || {
            let list = String::from_utf8_lossy(&nodes.insist(&["queue", "list"]).stdout).into_owned();
            ["4.2.0 later", "its bounce failed"].iter().all(|words| list.matches(words).count() == round)
        });
        if round == 1 {
            super::wait_checkpoints();
        }
    }
    archive(&mut nodes, "", folder);
}

/// Waiting mail that node 3 has saved from a history that gave way, and the report of that.
pub fn fork(folder: &Path) {
    let mut nodes = kept::prepare("127.0.0.1:2653");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("test.example", "127.0.0.1:2601");
    for id in 1..=2 {
        nodes.stop(id);
    }
    shell(nodes.dir(), "cp -a data/node-1 copy-1 && cp -a data/node-2 copy-2");
    (1..=2).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let mut client = Client::connect(1, &nodes.smtp(1)).expect("node 1 listens");
    for n in 0..=MESSAGES {
        let (name, octets) = octets(n);
        let recipients: &[&str] = if n == MESSAGES { &["r1"] } else { &["r1", "r2"] };
        assert!(client.transact(&name, recipients, &octets).id.is_some());
    }
    nodes.route("lost.example", "127.0.0.1:2601");
    nodes.kill_all();
    shell(nodes.dir(), "rm -r data/node-1 data/node-2 && mv copy-1 data/node-1 && mv copy-2 data/node-2");
    (1..=2).for_each(|id| nodes.start(id));
    nodes.route("later.example", "127.0.0.1:2601");
    nodes.start(3);
    wait_for("the merge", || nodes.stderr(3).contains("gave way is erased"));
    wait_checkpoints();
    save(&nodes, "forks.json", nodes.insist(&["cluster", "forks", "--json"]).stdout);
    archive(&mut nodes, "forks.json", folder);
}

/// Automatic replies to a TLS partner, which only their From names, and a held route that had `--tls verify`.
pub fn private(folder: &Path) {
    let mut nodes = kept::prepare("127.0.0.1:2653");
    let text = std::fs::read_to_string(nodes.config(1)).expect("init wrote it");
    let text = text.replace("[smtp]\n", "[smtp]\nrelay_networks = [\"127.0.0.1\"]\n");
    std::fs::write(nodes.config(1), text).expect("the file is ours");
    (1..=3).for_each(|id| nodes.start(id));
    super::wait_newest_level(&nodes);
    nodes.route("*", "127.0.0.1:2601");
    nodes.set_route("clinic.example", &["--to", "127.0.0.1:1", "--tls-partners", "lab.example"]);
    nodes.set_route("held.example", &["--to", "127.0.0.1:1", "--tls", "verify"]);
    let send = |to: &str| {
        let mut client = Client::connect(1, &nodes.smtp(1)).expect("node 1 listens");
        let rcpt = format!("RCPT TO:<{to}>\r\n");
        for line in ["MAIL FROM:<>\r\n", &rcpt, "DATA\r\n", "From: ann@clinic.example\r\n\r\nAway.\r\n.\r\n"]
        {
            assert!(client.insist(line).expect("a reply") < 400);
        }
    };
    send("checkpoint@lab.example");
    send("bo@held.example");
    nodes.insist(&["route", "remove", "held.example", "--hold"]);
    super::wait_checkpoints();
    send("log@lab.example");
    archive(&mut nodes, "", folder);
}
