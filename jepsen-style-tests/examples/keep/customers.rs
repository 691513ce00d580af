//! Clusters with customers' outgoing mail, accounts, logs and resellers.

use std::path::Path;
use std::time::Duration;

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::peers::odd_directory::OddDirectory;
use jepsen_style_tests::peers::odd_issuer::{CONTINUE, OddIssuer};
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::json;

use crate::{archive, save, start_panel, wait_checkpoints};

/// Outgoing mail, keys, credentials and limits.
pub fn sending(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_smarthost);
    panel.nodes.route("*", panel.server.address());
    let acme = panel.customer("Acme", "acme.example");
    let (name, value) = panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    panel.credential(&acme, json!({ "kind": "network", "networks": ["192.0.2.7"] }));
    panel.limit(&acme, json!({ "sender_per_hour": 1 }));
    panel.server.set_down(true);
    let mut client = login.connect(&panel.nodes, 1);
    let id = client.send_as("ann@acme.example", "before@far.example").expect("a 250");
    client.send_as("ann@bank.example", "refused@far.example").expect_err("a foreign sender");
    panel.wait_suspension(&acme);
    wait_checkpoints();
    client.send_as("bob@acme.example", "logged@far.example").expect("a 250");
    let facts =
        json!({ "user": login.user, "password": login.password, "name": name, "value": value, "id": id });
    save(&panel.nodes, "sending.json", facts.to_string());
    archive(&mut panel.nodes, "sending.json", folder);
}

/// A secret that was rotated twice, and forwarded mail that waits under each of its keys.
pub fn secret(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_smarthost);
    panel.nodes.route("*", panel.server.address());
    let acme = panel.customer("Acme", "acme.example");
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({ "forwarding": true }));
    let run = |words: &[&str]| assert!(panel.nodes.ask(words).status.success(), "{words:?}");
    run(&["route", "pause", "late.example", "--because", "test"]);
    let forward = |from| {
        panel.api().on(1).get(&acme.path).assert_ok();
        login.connect(&panel.nodes, 1).send_as(from, "max@late.example").expect("a 250");
    };
    forward("first@lab.example");
    run(&["pki", "rotate-secret"]);
    forward("second@lab.example");
    wait_checkpoints();
    run(&["pki", "rotate-secret"]);
    forward("third@lab.example");
    archive(&mut panel.nodes, "", folder);
}

/// A customer's log, contacts and counts.
pub fn accounts(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "waiting"]);
    let api = panel.api().clone();
    let person = panel.administrator(&acme);
    let codes = person.recovery_codes();
    let browser = &person.browser;
    browser.submit(browser.open("/account").form_with("zone").set("zone", "Asia/Tokyo")).assert_ok();
    let form = browser.open(&format!("{}/keys/new", acme.path)).form_with("access").set("name", "Sync");
    browser.submit(form.set("access", "all").set("owner", "customer")).assert_ok();
    let id = panel.stranger(1).send_as(STRANGER, "ann@acme.example").expect("a 250");
    panel.stranger(1).send_as(STRANGER, "typo@acme.example").expect_err("a 550");
    panel.wait_mail("ann", 0);
    api.patch(&format!("{}/notices", acme.path), json!({ "addresses": ["oncall@people.example"] }))
        .assert_ok();
    api.post(&format!("{}/queue/pause", acme.domain_path), json!({ "hours": 72 })).assert_ok();
    panel.stranger(1).send_as(STRANGER, "waiting@acme.example").expect("a 250");
    wait_checkpoints();
    api.patch(&acme.path, json!({ "suspended": true })).assert_ok();
    let receipt = api.get(&format!("{}/logs/{id}/receipt", acme.path)).assert_ok().body;
    let facts = json!({ "customer": acme.path, "address": person.address, "code": codes[0], "id": id });
    save(&panel.nodes, "accounts.json", facts.to_string());
    save(&panel.nodes, "receipt.json", receipt);
    archive(&mut panel.nodes, "pki/ca.crt receipt.json accounts.json", folder);
}

/// A directory, single sign-on and a log store.
pub fn logs(folder: &Path) {
    let server = OddDirectory::start_at(636);
    let issuer = OddIssuer::start_at(8443);
    let edit =
        |text: &str| issuer.admitted_in(&text.replace("[delivery]\nca = \"pki/ca.crt\"", "[delivery]"));
    let mut panel = start_panel(|nodes, dns| Panel::start_archived_with(nodes, dns, edit));
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api().clone();
    api.patch(&panel.domain(&acme, "alias.example"), json!({ "alias_of": "acme.example" })).assert_ok();
    server.set(vec!["ann@acme.example".into(), "bob@acme.example".into()]);
    panel.synced_directory(&acme, server.settings());
    let browser = panel.browser();
    let mut settings = issuer.settings();
    settings["issuer_enforces_second_factor"] = true.into();
    let login = api.patch(&format!("{}/sso", acme.path), settings).string("/login_url");
    browser.open(&issuer.way_back(&browser.open(&panel.invitation(&acme)).link(CONTINUE), "ann")).assert_ok();

    // One message ends in an archive, and one in the spool.
    let mut store = LogStore::beside(&panel.nodes, "").expect("age and zstd");
    let send = || panel.stranger(1).send_as(STRANGER, "ann@acme.example").expect("a 250");
    let first = send();
    store.export(&panel.nodes, &acme.id);
    let facts = json!({ "customer": acme.id, "login": login, "ids": [first, send()] });
    wait_checkpoints();
    api.patch(&format!("{}/retention", acme.path), json!({ "days": 3653, "legal_hold": true })).assert_ok();
    let dir = panel.nodes.dir().to_path_buf();
    assert!(
        panel
            .nodes
            .command(&["evidence", "--out", "evidence"])
            .current_dir(&dir)
            .status()
            .is_ok_and(|it| it.success())
    );
    store.kill();
    store.shell(&format!("mv store superuser.key {}", dir.display()));
    save(&panel.nodes, "logs.json", facts.to_string());
    archive(&mut panel.nodes, "pki/ca.crt store superuser.key evidence logs.json", folder);
}

/// Packed activity.
pub fn history(folder: &Path) {
    let mut panel = start_panel(|mut nodes, dns| {
        nodes.with_clocks(faketime().expect("libfaketime"));
        Panel::start_archived(nodes, dns)
    });
    panel.relayed_customer("Acme", "acme.example", &["ann"]);
    (1..=3).for_each(|id| panel.nodes.set_clock(id, 2));
    // The leader packs the entries, and a checkpoint stores the blocks.
    std::thread::sleep(Duration::from_secs(20));
    archive(&mut panel.nodes, "", folder);
}

/// A reseller, its defaults and its senders.
pub fn resellers(folder: &Path) {
    let mut panel = start_panel(Panel::start_archived_filter);
    let north = panel.reseller("North IT", "owner");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    panel.resell(&acme, &north);
    panel.colleague(&north, "tech", json!({ "role": "technician", "customers": [acme.id] }));
    north.api.patch(&north.path, json!({ "defaults": { "quarantine_days": 20 } })).assert_ok();
    north
        .api
        .post(&format!("{}/senders", north.path), json!({ "sender": "pest.example", "action": "block" }))
        .assert_ok();
    let filter = format!("{}/filter", acme.domain_path);
    wait_for("the defaults", || north.api.get(&filter).json()["quarantine_days"] == 20);
    archive(&mut panel.nodes, "", folder);
}
