//! Upgrades: today's nodes open data directories that earlier versions wrote, and lose nothing.
//!
//! | archive | content |
//! | --- | --- |
//! | `kept/feature-2.tar.gz` | waiting mail and plain routes |
//! | `kept/feature-8.tar.gz` | also DSN options, all route options and every kind of table |
//! | `kept/feature-9.tar.gz` | also route limits, the audit log and a revocation |
//! | `kept/feature-10.tar.gz` | also customers, people, keys, a guarded route, traffic, an invitation |
//! | `kept/feature-11.tar.gz` | also a pause, a hold and each message's client |
//! | `kept/feature-12.tar.gz` | the same, with the recent ids in packed pages |
//! | `kept/commit-8268fad.tar.gz` | level 12, with a customer's mailboxes, an export, stories and receipts |
//! | `kept/feature-15.tar.gz` | a fleet's primary: shared and adopted mail, copies, DSNs, receipts |
//! | `kept/feature-20.tar.gz` | the same after a merge of settings, with a conflict |
//! | `kept/commit-e60893a2.tar.gz` | users' mail, senders and links; `filter/people.rs` opens it |
//! | `kept/feature-21.tar.gz` | the same with joined addresses, a group and a new holder |
//! | `kept/feature-22.tar.gz` | a learned model, protected names and new classes; `filter/learning.rs` opens it |
//! | `kept/feature-23.tar.gz` | activity in blocks; `panel/history.rs` opens it |
//! | `kept/feature-24.tar.gz` | a packed list of senders, and later changes; `filter/packed_senders.rs` opens it |
//! | `kept/feature-25.tar.gz` | the same at that level |
//! | `kept/feature-27.tar.gz` | a reseller with defaults and senders; `panel/resellers.rs` opens it |
//! | `kept/feature-28.tar.gz` | a folder for each of these, and a keeper with watermarks and an open hand-off |
//! | `kept/feature-29.tar.gz` | rejected mail that is kept; `panel/rejected.rs` opens it |
//! | `kept/feature-30.tar.gz` | a rotated secret; `authentication/sending/secret.rs` opens it |
//! | `kept/feature-31.tar.gz` | marks, mail that was saved after a fork, and its report |
//! | `kept/tag-35.tar.gz` | routes with TLS partners; `panel/tls_partners.rs` opens it |
//! | `kept/tag-1007.tar.gz` | mail in two quarantines; `filter/sharing.rs` opens it |
//! | `kept/tag-1008.tar.gz` | submitted mail and a domain's key; `authentication/applications.rs` opens it |
//! | `kept/tag-1017.tar.gz` | mail that awaits its bounce, or has outlasted it; `p1_ways_out.rs` opens it |
//! | `kept/tag-1018.tar.gz` | mail in the name of a domain with a TLS partner, and a held route's policy; `private.rs` opens it |
//! | `kept/feature-16.tar.gz` | outgoing mail, keys, credentials, limits; `authentication::sending` opens it |

use std::collections::BTreeSet;
use std::process::Output;
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent, Taken, digest};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::kept::{self, MESSAGES, octets, rcpt, unpack};
use jepsen_style_tests::panel::{PEOPLE, Panel, Person, Totp};
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::message;
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::Value;

/// An unused port in the test's own network, for tests that look nothing up.
const NO_NAME_SERVER: &str = "127.0.0.1:2653";

/// Starts three nodes on an archive. Also returns the directory with the archive's other files.
fn open(feature: &str, name_server: &str) -> (Nodes, tempfile::TempDir) {
    let (mut nodes, files) = unpack(feature, name_server);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    (nodes, files)
}

fn open_with_panel(feature: &str) -> (Panel, tempfile::TempDir) {
    let dns = ZoneServer::start();
    let (nodes, files) = unpack(feature, dns.address());
    (Panel::start_archived(nodes, dns), files)
}

/// Routes `test.example` to a new server and asserts that exactly the numbered messages arrive.
fn deliver_waiting_mail(nodes: &Nodes) {
    let customer = Customer::start();
    nodes.route("test.example", customer.address());
    nodes.wait_drained();
    let history: Vec<Sent> = (0..=MESSAGES)
        .map(|n| {
            let (name, octets) = octets(n);
            let recipients = if n == MESSAGES { vec!["r1"] } else { vec!["r1", "r2"] };
            let recipients = recipients.into_iter().map(str::to_string).collect();
            let bytes = octets.len();
            let digest = digest(&octets);
            Sent { name, recipients, node: 1, outcome: Outcome::Ok, id: None, bytes, digest }
        })
        .collect();
    judge(&history, &customer.taken()).assert_good();
}

/// Every archived message is still queued, and is delivered once its destination is back.
#[test]
fn p1_directories_of_earlier_formats_open_and_lose_nothing() {
    if !kept::can_be_opened() {
        return;
    }
    let feature = "feature-2";
    let (mut nodes, _) = open(feature, NO_NAME_SERVER);
    wait_for("the queue", || nodes.queued() == Some(MESSAGES as u64 + 1));
    let routes = String::from_utf8_lossy(&nodes.ask(&["route", "list"]).stdout).into_owned();
    assert!(
        routes.contains("other.example  to mail.other.example:2525  tls opportunistic"),
        "{feature}: {routes}"
    );
    deliver_waiting_mail(&nodes);
    // All members are upgraded: newer features work, and survive a restart of all nodes.
    nodes.wait_level(3);
    let pin = "ab".repeat(32);
    nodes.set_route("pinned.example", &["--to", "192.0.2.7", "--tls", "verify", "--pin", &pin]);
    std::thread::sleep(Duration::from_secs(1)); // a checkpoint
    for id in 1..=3 {
        nodes.kill(id);
        nodes.start(id);
    }
    nodes.wait_accepting();
    let routes = String::from_utf8_lossy(&nodes.ask(&["route", "list"]).stdout).into_owned();
    assert!(routes.contains(&pin) && routes.contains("mail.other.example:2525"), "{feature}: {routes}");
}

#[test]
fn p1_saved_mail_and_the_report_of_a_fork_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let (nodes, files) = open("feature-31/fork", NO_NAME_SERVER);
    let reports = std::fs::read(files.path().join("forks.json")).unwrap();
    assert_eq!(nodes.insist(&["cluster", "forks", "--json"]).stdout, reports);
    deliver_waiting_mail(&nodes);
}

#[test]
fn p1_mail_and_tables_of_feature_level_8_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let (nodes, files) = open("feature-8", NO_NAME_SERVER);
    assert_mail_and_tables(&nodes, &files);
}

#[test]
fn p1_mail_and_tables_of_feature_level_9_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let (panel, files) = open_with_panel("feature-9");
    let nodes = &panel.nodes;
    let records = std::fs::read_to_string(files.path().join("audit.txt")).unwrap();
    assert!(records.contains("pki revoke support"));
    assert!(nodes.insist(&["audit", "--records"]).stdout.starts_with(records.as_bytes()));
    assert_mail_and_tables(nodes, &files);
    assert!(nodes.insist(&["audit", "--verify"]).status.success());
    panel.api().on(2).get("/customers").assert_ok();
}

#[test]
fn p1_mail_and_records_of_feature_level_10_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let (panel, files) = open_with_panel("feature-10");
    assert_records(&panel, &files);
    assert_mail_and_tables(&panel.nodes, &files);
}

/// Checks customers, people, the key and the traffic, and lets the waiting invitation arrive.
fn assert_records(panel: &Panel, files: &tempfile::TempDir) {
    let facts = std::fs::read(files.path().join("panel.json")).unwrap();
    let facts: Value = serde_json::from_slice(&facts).unwrap();
    let fact = |name: &str| facts[name].as_str().unwrap();
    let [root, support, admin] = ["root", "support", "admin.acme.example"].map(|name| {
        let address = format!("{name}@{PEOPLE}");
        let totp = Totp::new(fact(name));
        let scope = if name.starts_with("admin") { fact("customer") } else { "/staff" };
        let person = Person { address, scope: scope.into(), totp, browser: panel.browser() };
        person.log_in(&person.browser).assert_text("Log out");
        person
    });
    root.browser.open(fact("restricted")).assert_text("Orbital");
    support.browser.open(fact("restricted")).assert_status(404);
    let page = |path: &str| admin.browser.open(&format!("{}/{path}", admin.scope)).assert_ok();
    page("domains/acme.example/start").assert_text("Accepted 2 Delivered 2");
    page("people").assert_text("invited@people.example");
    // The key ends by the wall clock, some months after the archive was written.
    let keys = page("keys").assert_text("Provisioning").text().to_lowercase();
    let status = if keys.contains("expired") { 401 } else { 200 };
    panel.api_with(fact("key")).get(&admin.scope).assert_status(status);

    panel.server.set_down(false);
    assert_eq!(panel.wait_mail("invited", 0).link(), fact("invitation"));
    assert!(std::fs::read_to_string(files.path().join("routes.txt")).unwrap().contains("guarded"));
}

#[test]
fn p1_pauses_and_holds_of_feature_level_11_survive_an_upgrade() {
    if kept::can_be_opened() {
        let (panel, files) = open_with_panel("feature-11");
        assert_pauses_and_holds(&panel, &files);
    }
}

#[test]
fn p1_the_tables_of_feature_level_12_survive_an_upgrade() {
    if kept::can_be_opened() {
        let (panel, files) = open_with_panel("feature-12");
        assert_pauses_and_holds(&panel, &files);
    }
}

#[test]
fn p1_customers_journals_and_receipts_of_commit_8268fad_survive_an_upgrade() {
    if kept::can_be_opened() {
        assert_everything("commit-8268fad");
    }
}

#[test]
fn p1_the_tagged_settings_of_feature_level_13_survive_an_upgrade() {
    if kept::can_be_opened() {
        assert_everything("feature-13");
    }
}

#[test]
fn p1_the_tables_of_feature_level_14_survive_an_upgrade() {
    if kept::can_be_opened() {
        assert_everything("feature-14");
    }
}

#[test]
fn p1_a_fleets_mail_and_copies_of_feature_level_15_survive_an_upgrade() {
    if kept::can_be_opened() {
        open_fleet("feature-15");
    }
}

#[test]
fn p1_a_fleets_mail_and_a_conflict_of_feature_level_20_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let nodes = open_fleet("feature-20");
    let conflicts = succeeded(nodes.insist(&["fleet", "conflicts"]));
    let before = succeeded(nodes.insist(&["export"]));
    let (id, _) = conflicts.split_once("  the route of both.example").unwrap();
    succeeded(nodes.insist(&["fleet", "conflicts", "--apply", id]));
    assert_ne!(succeeded(nodes.insist(&["export"])), before);
}

#[test]
fn p1_watermarks_and_open_hand_offs_of_feature_level_28_survive_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let (mut nodes, _files) = unpack("feature-28/watermarks", NO_NAME_SERVER);
    start_with_link(&mut nodes);
    wait_for("the queue", || nodes.queued() == Some(1));
    let run = |command: &str| succeeded(nodes.insist(&Vec::from_iter(command.split(' '))));
    let customer = Customer::start_at("127.0.0.1:2601");
    run("fleet take-over ny --force --yes");
    run("fleet take-over lv --force --yes");
    run("route set silent.example --to 127.0.0.1:2601");
    wait_for("both messages", || customer.count() == 2);
    let names = BTreeSet::from_iter(customer.taken().into_iter().filter_map(|taken| taken.name));
    assert_eq!(names, ["copy", "open"].map(String::from).into());
}

fn start_with_link(nodes: &mut Nodes) {
    for id in 1..=3 {
        let text = std::fs::read_to_string(nodes.config(id)).unwrap();
        let link = format!("\n[fleet]\nlisten = \"127.0.0.1:253{id}\"\naddress = \"127.0.0.1:253{id}\"\n");
        std::fs::write(nodes.config(id), text + &link).unwrap();
        nodes.start(id);
    }
}

/// The archived cluster comes back without its keeper, takes that over, and delivers the mail of both.
fn open_fleet(archive: &str) -> Nodes {
    let (mut nodes, files) = unpack(archive, NO_NAME_SERVER);
    let file = |name: &str| files.path().join(name).display().to_string();
    for receipt in kept::RECEIPTS.map(file) {
        let verify = ["receipt", "verify", &receipt, "--ca", &file("pki/ca.crt"), "--ca", &file("lv-ca.crt")];
        assert!(succeeded(holdfast(&verify)).contains("Erased in la and lv."));
    }
    let copies = succeeded(holdfast(&["store", "copies", &nodes.data(1).display().to_string()]));
    assert!(copies.contains("Found whole copies of 5 messages."), "{copies}");
    start_with_link(&mut nodes);
    wait_for("the queue", || nodes.queued() == Some(3));
    let run = |command: &str| succeeded(nodes.insist(&Vec::from_iter(command.split(' '))));
    assert_eq!(run("route list"), std::fs::read_to_string(file("routes.txt")).unwrap());
    assert!(run("trace r1@test.example").contains("adopted       from lv"));
    run("fleet take-over lv --force --yes");
    let customer = Customer::start_at("127.0.0.1:2601");
    wait_for("all mail but the held message", || nodes.queued() == Some(1));
    assert!(run("queue list").contains("on hold until"));
    run("route set other.example --to 127.0.0.1:2601");
    assert_eq!(run("queue release --all"), "1 released\n");
    nodes.wait_drained();
    let taken = customer.taken();
    // The test's server refuses every address that begins with `bounce`.
    assert!(customer.commands().iter().any(|line| line.contains("TO:<bounced@client.test.example>")));
    assert_eq!(taken.len(), kept::FLEET_MAIL.len() - 1);
    for (_, name, bytes) in kept::FLEET_MAIL.into_iter().filter(|(_, name, _)| *name != "bounced") {
        // A DSN goes to the sender, whose local part is the message's name.
        let is_it = |it: &Taken| it.recipient == name || it.digest == Some(digest(&message(name, bytes)));
        assert!(taken.iter().any(is_it), "{name}");
    }
    nodes
}

/// Checks all that `examples/keep` writes.
fn assert_everything(archive: &str) {
    let (panel, files) = open_with_panel(archive);
    let nodes = &panel.nodes;
    let file = |name: &str| files.path().join(name).display().to_string();
    let stories: Vec<Value> = serde_json::from_slice(&std::fs::read(file("stories.json")).unwrap()).unwrap();
    assert_stories(nodes, &stories);
    let id = stories[0]["id"].as_str().unwrap();
    for key in ["<delivered@app.example>", "bounce@test.example"] {
        assert!(succeeded(nodes.ask(&["trace", key])).contains(id), "{key}");
    }
    for receipt in kept::RECEIPTS.map(file) {
        let verify = || holdfast(&["receipt", "verify", &receipt, "--ca", &file("pki/ca.crt")]);
        let said = succeeded(verify());
        assert!(["is valid", id, "Erased on nodes 1, 2 and 3."].iter().all(|it| said.contains(it)), "{said}");
        let text = std::fs::read_to_string(&receipt).unwrap();
        std::fs::write(&receipt, text.replacen("550 5.1.1", "250 5.1.1", 1)).unwrap();
        assert_eq!(verify().status.code(), Some(1), "{receipt} was changed");
    }
    // Today's nodes sign the archived lines too.
    succeeded(nodes.ask(&["trace", id, "--receipt", &file("new.html")]));
    assert!(succeeded(nodes.ask(&["receipt", "verify", &file("new.html")])).contains("550 5.1.1"));

    succeeded(nodes.insist(&["diff", &file("export.toml")]));
    let records = std::fs::read_to_string(file("audit.txt")).unwrap();
    assert!(succeeded(nodes.insist(&["audit", "--records"])).starts_with(&records));
    for mailbox in kept::CUSTOMER_MAILBOXES {
        assert_eq!(rcpt("203.0.113.1", mailbox), 250, "{mailbox}");
    }
    assert_eq!(rcpt("203.0.113.1", "eve@acme.example"), 550);
    assert_records(&panel, &files);
    assert_pauses_and_holds(&panel, &files);
    succeeded(nodes.insist(&["audit", "--verify"]));
}

/// Asserts that a trace still tells each event that the archive's writer told, field by field.
fn assert_stories(nodes: &Nodes, stories: &[Value]) {
    let mut kinds = BTreeSet::new();
    for story in stories {
        let found = succeeded(nodes.ask(&["trace", story["id"].as_str().unwrap(), "--json"]));
        let found: Value = serde_json::from_str(&found).unwrap();
        let events = found["messages"][0]["events"].as_array().unwrap();
        for event in story["events"].as_array().unwrap() {
            let fields = event.as_object().unwrap();
            let is_same = |told: &Value| fields.iter().all(|(key, value)| told[key] == *value);
            assert!(events.iter().any(is_same), "{event} is not in {found}");
            kinds.insert(event["event"].as_str().unwrap());
        }
    }
    for kind in "received durable acknowledged attempt operator notice created settled erased".split(' ') {
        assert!(kinds.contains(kind), "the archive has no event `{kind}`");
    }
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn assert_pauses_and_holds(panel: &Panel, files: &tempfile::TempDir) {
    let nodes = &panel.nodes;
    let customer = Customer::start_at("127.0.0.3:2601");
    let run =
        |command: &str| String::from_utf8(nodes.insist(&Vec::from_iter(command.split(' '))).stdout).unwrap();
    let held = run("queue list --client 127.0.0.1 --to-domain paused.example");
    assert!(held.contains("paused by operator: migration") && held.contains("on hold until"), "{held}");
    run("route resume paused.example");
    wait_for("the paused recipient", || customer.count() == 1);
    assert_eq!(run("queue release --to-domain on-hold.example"), "1 released\n");
    wait_for("the recipient on hold", || customer.count() == 2);
    run("route pause paused.example --because migration");
    panel.server.set_down(false);
    assert_mail_and_tables(nodes, files);
}

fn assert_mail_and_tables(nodes: &Nodes, files: &tempfile::TempDir) {
    // The numbered messages, a held one, and one with extensions.
    let waiting = MESSAGES as u64 + 3;
    wait_for("the queue", || nodes.queued() == Some(waiting));
    let routes = String::from_utf8(nodes.insist(&["route", "list"]).stdout).unwrap();
    assert_eq!(routes, kept::routes(files.path()));

    let new_client = "203.0.113.1";
    assert_eq!(rcpt(new_client, "ann@listed.example"), 250);
    assert_eq!(rcpt(new_client, "eve@listed.example"), 550);
    assert_eq!(rcpt(new_client, "r1@grey.example"), 450);
    assert_eq!(rcpt(kept::PASSED_CLIENT, "r2@grey.example"), 250, "its network is recorded");
    assert_eq!(rcpt(kept::DEFERRED_CLIENT, "r2@grey.example"), 450, "a new triplet");
    assert_eq!(rcpt(kept::DEFERRED_CLIENT, "r1@grey.example"), 250, "the recorded triplet");

    let customer = Customer::start();
    customer.set_offers(&["DSN", "SMTPUTF8"]);
    nodes.route("dsn.example", customer.address());
    wait_for("the message with extensions", || nodes.queued() == Some(waiting - 1));
    let commands = customer.commands().join("\n");
    for option in kept::MAIL_OPTIONS.split(' ').chain(kept::RCPT_OPTIONS.split(' ')) {
        assert!(commands.contains(option), "{option}: {commands}");
    }
    assert!(customer.taken()[0].octets.ends_with("Subject: caf\u{e9}\r\n\r\ntext\r\n".as_bytes()));

    let customer = Customer::start();
    nodes.route("held.example", customer.address());
    wait_for("the held message", || nodes.queued() == Some(waiting - 2));
    assert_eq!(customer.taken()[0].digest, Some(digest(&message("held", 1500))));

    // Neither the message delivered before the upgrade nor the unfinished one may arrive.
    deliver_waiting_mail(nodes);
    wait_for("erasure", || !files_contain(&nodes.data(1), b"canary-kept"));
    assert!(files_contain(&nodes.data(1), b"canary-unfinished"), "pieces stay until they expire");
}

/// No policy host runs, so only the archived row can supply the policy.
#[test]
fn an_mta_sts_policy_of_feature_level_8_survives_an_upgrade() {
    if !kept::can_be_opened() {
        return;
    }
    let Some(knot) = Knot::start(kept::ZONE) else { return };
    let (nodes, _) = open("feature-8", &knot.address());
    kept::assert_policy_applies(&nodes);
}
