//! Several cells are one service: one quarantine, one log, and limits that follow use.

use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::fleet::{Fleet, Setup, polled};
use jepsen_style_tests::kept;
use jepsen_style_tests::panel::PEOPLE;
use jepsen_style_tests::panel::filter::{STAND_IN, STRANGER, letter, section};
use jepsen_style_tests::panel::smarthost::{self, KEY_FILE, Submitter, WRAPPING_KEY};
use jepsen_style_tests::peers::odd_scanner::{OddScanner, SUSPICIOUS};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{PATIENCE, files_contain, secret, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::filter::{assert_has, with_file};

const DATACENTERS: [&str; 2] = ["la", "lv"];
const ANN: &str = "ann@acme.example";

/// Starts two cells with panel, smarthost and filter, of which only the first is in the fleet.
fn start_service() -> (Fleet, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join(KEY_FILE);
    let scanner = dir.path().join(STAND_IN);
    secret(&key_file, WRAPPING_KEY);
    OddScanner::start(&scanner, None);
    let edit = move |_: &str, _, text: String| {
        smarthost::node_file(&text).replace(KEY_FILE, key_file.to_str().unwrap())
            + &section(&scanner, "".as_ref())
    };
    let fleet =
        Fleet::unformed(Setup::of_cells(&DATACENTERS, 2).without_relays().with_panel().with_edit(edit));
    let panel = fleet.panel();
    panel.sign_own_mail();
    fleet.form_first_cell();
    [PEOPLE, "*"].iter().for_each(|domain| panel.nodes.route(domain, panel.server.address()));
    (fleet, dir)
}

/// The standard error of a command that must fail.
#[track_caller]
fn refusal(fleet: &Fleet, words: &str) -> String {
    let output = fleet.ask("la", words);
    assert!(!output.status.success(), "{words}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into()
}

fn quarantine_at(fleet: &Fleet, at: &str, subject: &str) -> String {
    let mut client = Submitter(Client::connect(1, &fleet.nodes(at).smtp(1)).unwrap());
    client.send(STRANGER, ANN, &letter(ANN, subject, SUSPICIOUS)).unwrap()
}

#[test]
fn p1_the_waiting_and_rejected_mail_of_any_cluster_is_read_and_delivered_again() {
    let (fleet, _dir) = start_service();
    let panel = fleet.panel();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    panel.turn_scanner_on(&acme);
    let api = panel.key(&panel.administrator(&acme), &[]).on(fleet.number("lv2", 1));
    let at = |rest: &str| format!("{}{rest}", acme.domain_path);
    ["add la2", "add lv2", "open"]
        .iter()
        .for_each(|step| drop(fleet.run("la", &format!("fleet {step} --cell 2"))));
    fleet.wait_well();
    api.patch(&at(""), json!({ "read_waiting": true, "mailbox_login": true })).assert_ok();
    api.post(&at("/route/test-mail"), json!({ "to": "bob" })).assert_ok();
    panel.wait_mail("bob", 0);
    panel.server.set_refusal("RCPT TO:<ann", Some("552 5.2.2 Mailbox is full"));
    let ids = ["la", "lv", "la2", "lv2"].map(|name| {
        let mut client = Submitter(Client::connect(1, &fleet.nodes(name).smtp(1)).unwrap());
        (name, client.send(STRANGER, ANN, &with_file("Results", "lab.txt", name.as_bytes())).unwrap())
    });
    let list = format!("{}/quarantine?class=rejected", acme.path);
    wait_for("all rejections", || api.get(&list).json()["items"].as_array().is_some_and(|it| it.len() == 4));
    wait_for("their count", || api.get(&at("")).json()["status"]["rejected"] == 4);
    for (name, id) in &ids {
        api.get(&at(&format!("/queue/{id}/text"))).assert_text("Results");
        assert_eq!(api.get(&at(&format!("/queue/{id}/attachments/1"))).body, *name);
    }
    let ann = panel.browser();
    ann.submit(
        ann.open(&api.post(&at("/login-links"), json!({ "address": ANN })).string("/url")).form("Log in"),
    );
    assert_eq!(ann.open("/").text().matches("Your file").count(), 4);

    panel.server.set_refusal("RCPT TO:<ann", None);
    api.post(&format!("{}/quarantine/{}-0/recover", acme.path, ids[3].1), Value::Null).assert_ok();
    panel.wait_mail(ANN, 0);
    assert_eq!(api.post(&at("/queue/deliver-again"), Value::Null).json()["recipients"], 3);
    fleet.wait_drained();
    assert_eq!(panel.mails(ANN).len(), 4);
}

#[test]
fn p1_two_cells_have_one_quarantine_and_one_leaves_only_when_it_is_empty() {
    let (mut fleet, _dir) = start_service();
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann"]);
    fleet.panel().turn_filter_on(&acme);
    assert_has(&refusal(&fleet, "fleet add la2"), &["both in the datacenter la", "--cell 2"]);
    fleet.run("la", "fleet add la2 --cell 2");
    assert_has(&refusal(&fleet, "fleet drain la2"), &["never been opened"]);
    assert_has(&refusal(&fleet, "fleet open la2"), &["no other cluster of cell 2 takes copies"]);
    fleet.run("la", "fleet add lv2 --cell 2");
    fleet.run("la", "fleet open --cell 2");
    fleet.wait_well();
    println!("{}", fleet.run("lv2", "fleet status"));

    let mail = [("lv2", "First"), ("lv2", "Second"), ("lv", "Third"), ("la2", "Canary"), ("la2", "Fifth")];
    let ids = mail.map(|(at, subject)| quarantine_at(&fleet, at, subject));
    assert!(!files_contain(fleet.nodes("la").dir(), b"Canary"), "custody stays in the cell");
    let panel = fleet.panel();
    let list = format!("{}/quarantine", acme.path);
    let api = panel.api().on(fleet.number("lv2", 2));
    let mut subjects = Vec::new();
    let mut query = Some(String::new());
    while let Some(rest) = query {
        let page = api.get(&format!("{list}?limit=2{rest}")).assert_ok().json().clone();
        subjects.extend(page["items"].as_array().unwrap().iter().map(|it| it["subject"].clone()));
        query = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    // Between clusters the order is exact only to a few seconds.
    subjects.sort_by_key(Value::to_string);
    assert_eq!(subjects, ["Canary", "Fifth", "First", "Second", "Third"]);
    assert_eq!(fleet.run("lv2", "quarantine list --json").lines().count(), 5);
    assert_has(&fleet.run("lv", &format!("trace {}", ids[1])), &["lv2", "quarantined"]);
    let text = format!("{list}/{}-0/text", ids[1]);
    api.get(&text).assert_status(403);
    panel.key(&panel.administrator(&acme), &[]).get(&text).assert_text(SUSPICIOUS);
    api.post(&format!("{list}/{}-0/delete", ids[3]), Value::Null).assert_ok();
    wait_for("the erasure", || {
        fleet.of_cell(2).iter().all(|name| !files_contain(fleet.nodes(name).dir(), b"Canary"))
    });

    let digest = panel.digest(&acme, ANN).body;
    assert_has(&digest, &["First", "Second", "Third", "Fifth"]);
    let link = |subject| digest.split_once(subject).unwrap().1.lines().nth(2).unwrap();
    let browser = panel.browser();
    browser.submit(browser.open(link("Second")).form("Release")).assert_ok();
    assert_has(&panel.wait_mail(ANN, 1).header, &["Second", "X-Holdfast-Filter: recovered"]);
    let sixth = quarantine_at(&fleet, "lv2", "Sixth");
    let next = panel.digest(&acme, ANN).body;
    assert!(next.contains("Sixth") && !next.contains("Fifth") && !next.contains("Third"), "{next}");

    fleet.of_cell(2).iter().for_each(|name| fleet.freeze(name, true));
    wait_for("the gap", || panel.api().get(&list).json()["missing_cells"] == json!([2]));
    panel.api().get(&list).assert_text("Third");
    panel.superuser().browser.open(&list).assert_text("may be incomplete");
    let late = browser.open(link("Fifth"));
    assert!(late.status == 503 && late.body.contains("try again"), "{late}");
    assert_has(&refusal(&fleet, "quarantine list"), &["leaves out the mail of cell 2"]);
    assert!(polled(PATIENCE, || fleet.run("la", "fleet status").contains("cell 2 is unreachable")));
    assert_has(&refusal(&fleet, "fleet remove --cell 2"), &["cell 2 is unreachable"]);
    fleet.of_cell(2).iter().for_each(|name| fleet.freeze(name, false));
    fleet.wait_well();

    fleet.run("la", "fleet drain --cell 2");
    assert_has(&refusal(&fleet, "fleet remove --cell 2"), &["still has 3 messages"]);
    browser.submit(browser.open(link("Fifth")).form("Release")).assert_ok();
    assert_has(
        &fleet.run("la", &format!("quarantine recover {} {} {sixth}", ids[0], ids[2])),
        &["3 recipients released"],
    );
    assert!(polled(PATIENCE, || fleet.ask("la", "fleet remove --cell 2").status.success()));
    fleet.of_cell(2).iter().for_each(|name| fleet.kill(name));
    fleet.wait_well();
    fleet.wait_drained();
    let mails = fleet.panel().mails(ANN);
    let count =
        |subject| mails.iter().filter(|it| it.header.contains(&format!("Subject: {subject}"))).count();
    assert_eq!(["First", "Second", "Third", "Canary", "Fifth", "Sixth"].map(count), [1, 1, 1, 0, 1, 1]);
}

#[test]
fn p5_nothing_takes_a_silent_cell_for_an_empty_one() {
    let (mut fleet, _dir) = start_service();
    fleet.add_cell(2);
    let panel = fleet.panel();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    fleet.wait_well();
    let api = panel.api();
    let domain = &acme.domain_path;
    // The second cell's log runs ahead of the primary's.
    let mut client = Submitter(Client::connect(1, &fleet.nodes("la2").smtp(1)).unwrap());
    for _ in 0..150 {
        client.send(STRANGER, ANN, &letter(ANN, "Filler", "Hello")).unwrap();
    }
    let earlier = [(); 3].map(|()| {
        let id = quarantine_at(&fleet, "la2", "Earlier");
        api.post(&format!("{domain}/mailboxes/ann/holder/new"), Value::Null).assert_ok();
        let item = format!("{}/quarantine/{id}-0", acme.path);
        assert_eq!(api.get(&item).json()["for_former_holder"], true);
        (id, item)
    });
    fleet.wait_status("la2", "la2", |own| own["waiting"] == 0);
    let status = || api.get(domain).json()["status"].clone();
    wait_for("a good status", || status()["state"] == "ok");

    let (id, item) = &earlier[0];
    fleet.run("la", "route pause acme.example --because test");
    api.post(&format!("{item}/recover"), Value::Null).assert_ok();
    wait_for("the released message", || status()["waiting"] == 1);
    fleet.of_cell(2).iter().for_each(|name| fleet.freeze(name, true));
    fleet.run("la", "route resume acme.example");
    wait_for("the silence", || status()["detail"].to_string().contains("does not answer"));
    assert_eq!([&status()["state"], &status()["waiting"]], [&json!("delayed"), &json!(1)]);
    api.get(&format!("{}/logs/{id}", acme.path)).assert_status(503);
    api.get(&format!("{}/warnings", acme.path)).assert_text("may be missing from these numbers");
    panel.superuser().browser.open("/cluster").assert_text("No cluster of cell 2 answers");
    for figures in [format!("{domain}/counts"), format!("{}/usage", acme.path)] {
        api.get(&figures).assert_text(r#""missing_datacenters":["la2","lv2"]"#);
    }
    panel.superuser().browser.open("/usage").assert_text("may lack the mail in la2 and lv2");
    // A node that has restarted remembers nothing of the cell, and the minute after a release has passed.
    fleet.kill("la");
    fleet.restart("la");
    let panel = fleet.panel();
    let route = format!("{domain}/route");
    let contact = format!("it@{PEOPLE}");
    let notices = format!("{}/notices", acme.path);
    let contacts = json!({ "addresses": [contact], "after_minutes": 1 });
    wait_for("the panel", || panel.api().get(&notices).status == 200);
    panel.api().patch(&notices, contacts).assert_ok();
    std::thread::sleep(Duration::from_secs(61));
    assert_has(&panel.wait_mail(&contact, 0).header, &["Subject: Mail for acme.example may be delayed"]);
    let hosts = [format!("other.example:{}", panel.server_port())];
    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    panel.api().put(&route, json!({ "hosts": hosts })).assert_status(409).assert_text("may still wait");
}

#[test]
fn p5_a_sender_gets_its_whole_limit_in_one_cluster_and_mail_flows_without_the_first_cell() {
    let (mut fleet, _dir) = start_service();
    fleet.add_cell(2);
    let panel = fleet.panel();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    panel.limit(&acme, json!({ "sender_per_hour": 40 }));
    fleet.wait_well();
    let passed = |fleet: &Fleet, at: &str, sender: &str, count: usize| {
        let mut client = login.connect(fleet.nodes(at), 2);
        (0..count).take_while(|_| client.send_as(sender, "bob@far.example").is_ok()).count()
    };
    assert_eq!([passed(&fleet, "lv", ANN, 3), passed(&fleet, "lv2", ANN, 50)], [3, 37]);
    let suspension = panel.wait_suspension(&acme);
    assert_eq!(passed(&fleet, "la2", ANN, 1), 0);
    panel.api().get(&format!("{}/suspensions/{suspension}", acme.path)).assert_text(ANN);

    fleet.of_cell(1).iter().for_each(|name| fleet.kill(name));
    fleet.wait_status("la2", "la", |line| line["state"] == "silent");
    assert_eq!(passed(&fleet, "la2", "colleague@acme.example", 30), 20, "the shares of its cell");
    let replies = [ANN, "new@acme.example"].map(|to| fleet.recipient_reply("lv2", 1, to).map(|it| it / 100));
    assert_eq!(replies, [Some(2), Some(4)]);
    assert_eq!(fleet.send("lv2", "known", &[ANN], 2_000).outcome, Outcome::Ok);
    let has_arrived = || fleet.panel().server.taken().iter().any(|it| it.name.as_deref() == Some("known"));
    wait_for("mail to the customer", has_arrived);
}

#[test]
fn p4_two_cells_share_a_routes_rate_and_one_leaves_with_its_lost_cluster() {
    let customer = Customer::start();
    let mut fleet = Fleet::start_with(Setup::of_cells(&DATACENTERS, 2).without_relays());
    fleet.route("test.example", customer.address());
    a_backlog_in_one_cluster_gets_the_whole_rate_and_all_together_no_more(&fleet, &customer);
    fleet.wait_drained();
    a_cell_leaves_with_its_lost_cluster_which_then_delivers_nothing_again(&mut fleet, &customer);
}

fn a_backlog_in_one_cluster_gets_the_whole_rate_and_all_together_no_more(fleet: &Fleet, customer: &Customer) {
    const RATE: usize = 8;
    fleet.run("la", &format!("route set test.example --max-rate {RATE}/s"));
    // Returns the most hand-offs in five seconds.
    let drain = |names: &[&str], count: usize| {
        fleet.run("la", "route pause test.example --because test");
        fleet.wait_well();
        for (name, n) in names.iter().cycle().zip(0..count) {
            assert_eq!(fleet.send(name, &format!("m{n}"), &["ann"], 500).outcome, Outcome::Ok);
        }
        fleet.run("la", "route resume test.example");
        wait_for("all mail", || customer.count() == count);
        let times = Vec::from_iter(customer.drain().into_iter().map(|(at, _)| at));
        let within = |from: &Instant| {
            times.iter().filter(|at| (*from..*from + Duration::from_secs(5)).contains(*at)).count()
        };
        times.iter().map(within).max().unwrap()
    };
    let alone = drain(&["lv2"], 80);
    let together = drain(&["la", "lv", "la2", "lv2"], 120);
    println!("in five seconds, one cluster delivered {alone} and all {together}");
    assert!(alone > 5 * RATE / 2, "an even share would be {}, and it had {alone}", 5 * RATE / 4);
    assert!(alone.max(together) <= 6 * RATE + 4, "{alone} and {together}");
}

fn a_cell_leaves_with_its_lost_cluster_which_then_delivers_nothing_again(
    fleet: &mut Fleet,
    customer: &Customer,
) {
    customer.set_down(true);
    assert_eq!(fleet.send("lv2", "waiting", &["ann"], 500).outcome, Outcome::Ok);
    fleet.kill("lv2");
    fleet.wait_status("la2", "lv2", |line| line["state"] == "silent");
    fleet.take_over("la2", "lv2");
    assert_has(&refusal(fleet, "fleet drain la2"), &["can take its 1 message"]);
    fleet.wait_status("la", "lv2", |line| line["state"] == "lost");
    fleet.run("la", "fleet drain --cell 2");
    customer.set_down(false);
    fleet.wait_drained();
    assert_has(&refusal(fleet, "fleet remove la2"), &["first run `holdfast fleet remove lv2`"]);
    fleet.run("la", "fleet remove --cell 2");
    fleet.kill("la2");
    fleet.restart("lv2");
    fleet.wait_status("lv2", "lv2", |own| own["state"] == "removed");
    assert!(!polled(Duration::from_secs(10), || customer.count() > 1) && customer.count() == 1);
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_of_level_26_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (mut nodes, _files) = kept::unpack("feature-26", dns.address());
    secret(&nodes.dir().join(KEY_FILE), WRAPPING_KEY);
    for id in 1..=3 {
        let text = smarthost::node_file(&std::fs::read_to_string(nodes.config(id)).unwrap());
        let link = format!("\n[fleet]\nlisten = \"127.0.0.1:253{id}\"\naddress = \"127.0.0.1:253{id}\"\n");
        std::fs::write(nodes.config(id), text + &link).unwrap();
        nodes.start(id);
    }
    wait_for("the queue", || nodes.queued() == Some(kept::LENT_MAIL));
    let status: Value = serde_json::from_slice(&nodes.insist(&["fleet", "status", "--json"]).stdout).unwrap();
    let place =
        |line: &Value| format!("{} {} {}", line["name"], line["datacenter"], line["cell"]).replace('"', "");
    let places = Vec::from_iter(status["clusters"].as_array().unwrap().iter().map(place));
    assert_eq!(places, ["la dc1 1", "lv lv 1", "la2 la 2", "lv2 lv 2"]);
}
