//! What is known of a mailbox outlives its list, and a change of the domain gives its mail to nobody else.

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Panel, Person, Tenant};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::people::{clinic, send, upload, warnings};
use super::{ANN, BOB, assert_has};
use crate::authentication::said;

const NAMES: [&str; 5] = ["ann", "kim", "kim.ray", "ward", "ward3"];

fn join(panel: &Panel, tenant: &Tenant, name: &str, update: Value) {
    panel.api().put(&format!("{}/mailboxes/{name}/holder", tenant.domain_path), update).assert_ok();
}

fn second_domain(panel: &Panel, acme: &Tenant) -> Tenant {
    let mut old = acme.clone();
    old.domain = "old.example".into();
    old.domain_path = panel.domain(acme, "old.example");
    panel.api().patch(&old.domain_path, json!({ "mailbox_login": true })).assert_ok();
    old
}

/// Checks that a domain which has just lost its list keeps Kim's block and bar, and the group.
fn assert_protected(panel: &Panel, tenant: &Tenant) {
    let address = |name: &str| format!("{name}@{}", tenant.domain);
    assert_has(&send(panel, STRANGER, &address("kim.ray"), "Hello").unwrap_err(), &["blocked sender"]);
    let imported = upload(panel, tenant, &NAMES.map(address).join("\n"));
    assert!(!warnings(&imported).contains("the existing ones stay"));
    let browser = panel.browser();
    for name in &NAMES[1..] {
        let form = browser.open("/login/link").form_with("address").set("address", &address(name));
        browser.submit(form).assert_ok();
    }
    panel.mailbox_user(&address("ann"));
    panel.nodes.wait_drained();
    assert_eq!(
        Vec::from_iter(NAMES[1..].iter().filter(|it| !panel.mails(&address(it)).is_empty())),
        [&""; 0]
    );
}

#[test]
fn further_addresses_keep_bars_and_blocks_however_their_list_ends() {
    for by_operator in [false, true] {
        let (panel, acme) = clinic(&NAMES);
        let api = panel.api();
        let old = second_domain(&panel, &acme);
        let kim = format!("{}/mailboxes/kim", acme.domain_path);
        api.patch(&old.domain_path, json!({ "alias_of": "acme.example" })).assert_ok();
        join(&panel, &acme, "kim", json!({ "aliases": ["kim.ray"] }));
        join(&panel, &acme, "ward", json!({ "aliases": ["ward3"], "managers": ["ann"] }));
        api.put(&format!("{kim}/filter"), json!({ "rights": { "log_in": false } })).assert_ok();
        api.post(&format!("{kim}/senders"), json!({ "sender": STRANGER, "action": "block" })).assert_ok();

        let ended = match by_operator {
            true => said(&panel, "route set old.example --alias-of= --json"),
            false => warnings(&api.patch(&old.domain_path, json!({ "alias_of": null }))),
        };
        assert_has(&ended, &["separates 2 aliases"]);
        assert_protected(&panel, &old);
        match by_operator {
            true => drop(said(&panel, "mailbox drop acme.example")),
            false => assert_has(
                &warnings(&api.delete(&format!("{}/mailboxes", acme.domain_path))),
                &["separates 2 aliases"],
            ),
        }
        assert_protected(&panel, &acme);

        // Joined again, the address has no copy left that could outlive its mailbox's block.
        api.delete(&format!("{}/mailboxes", acme.domain_path)).assert_ok();
        upload(&panel, &acme, "Email,Aliases\nkim@acme.example,kim.ray@acme.example\n");
        api.delete(&format!("{kim}/senders/{STRANGER}")).assert_ok();
        api.delete(&format!("{}/mailboxes", acme.domain_path)).assert_ok();
        send(&panel, STRANGER, "kim.ray@acme.example", "Hello").unwrap();
    }
}

#[test]
fn a_digest_with_its_own_hours_misses_no_mail_of_an_address_that_joins() {
    let (panel, acme) = clinic(&["ann", "lee", "bob"]);
    let set_hours = |hours: Value| {
        let path = format!("{}/mailboxes/ann/filter", acme.domain_path);
        panel.api().put(&path, json!({ "digest_hours": hours })).assert_ok();
    };
    let distant_hour = (std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 12) % 24;
    set_hours(json!([distant_hour]));
    panel.quarantine(ANN, "First");
    panel.digest(&acme, ANN);
    // Lee's own digests are off, so Ann's pass her mail by.
    panel
        .api()
        .put(&format!("{}/mailboxes/lee/filter", acme.domain_path), json!({ "digest_hours": [] }))
        .assert_ok();
    panel.quarantine("lee@acme.example", "Biopsy");
    panel.quarantine(ANN, "Second");
    assert!(!panel.digest(&acme, ANN).body.contains("Biopsy"));
    set_hours(json!([]));
    join(&panel, &acme, "ann", json!({ "aliases": ["lee"], "same_person": true }));
    set_hours(json!([distant_hour]));
    panel.quarantine(ANN, "Third");
    assert_has(&panel.digest(&acme, ANN).body, &["Biopsy", "Third"]);
}

#[test]
fn a_new_alias_shows_earlier_mail_only_to_the_same_person() {
    let (panel, acme) = clinic(&["ann", "bob", "dan"]);
    let api = panel.api();
    let old = second_domain(&panel, &acme);
    let list = format!("{}/quarantine", acme.path);
    panel.relay_mailboxes(&old, &["ann", "bob", "dan"]);
    panel.turn_filter_on(&old);
    join(&panel, &old, "ann", json!({ "aliases": ["dan"] }));
    ["ann", "bob", "dan"]
        .iter()
        .for_each(|it| drop(panel.quarantine(&format!("{it}@old.example"), "Biopsy")));
    api.delete(&format!("{}/mailboxes/bob?force=true", old.domain_path)).assert_ok();
    // A refused command hides nothing.
    said(&panel, "route set old.example --alias-of mistyped.example");
    api.patch(&old.domain_path, json!({ "alias_of": "acme.example" })).assert_ok();
    let users = [ANN, BOB, "dan@acme.example"].map(|it| panel.mailbox_user(it));
    let sees = |text| users.each_ref().map(|it| it.open(&list).body.contains(text));
    assert_eq!(sees("Biopsy"), [true, false, false]);
    panel.quarantine("dan@old.example", "Roster");
    assert_eq!(sees("Roster"), [false, false, true]);

    api.patch(&old.domain_path, json!({ "alias_of": null })).assert_ok();
    panel.quarantine("bob@old.example", "Meanwhile");
    said(&panel, "route set old.example --alias-of acme.example");
    assert_eq!(sees("Meanwhile"), [false; 3]);
}

#[test]
fn mail_that_is_quarantined_right_after_a_proof_is_in_the_log() {
    let (panel, acme) = clinic(&["ann"]);
    let names = ["a.example", "b.example", "c.example", "d.example"];
    for name in names {
        let path = format!("{}/domains/{name}", acme.path);
        panel.api().post(&format!("{}/domains", acme.path), json!({ "name": name })).assert_ok();
        panel.prove(&path);
        panel.api().patch(&path, json!({ "alias_of": "acme.example" })).assert_ok();
        panel.quarantine(&format!("ann@{name}"), "Biopsy");
    }
    let ann = panel.mailbox_user(ANN);
    let log = format!("{}/logs", acme.path);
    wait_for("the log", || names.iter().all(|it| ann.open(&log).text().contains(&format!("ann@{it}"))));
}

#[test]
fn a_domain_that_moves_amid_a_transaction_gives_its_next_owner_nothing() {
    let (panel, acme) = clinic(&["ann"]);
    let next = panel.unproven_customer("Next", "acme.example", false);
    let mut client = panel.stranger(1).0;
    for command in ["MAIL FROM:<before@far.example>".into(), format!("RCPT TO:<{ANN}>"), "DATA".into()] {
        assert!(client.insist(&(command + "\r\n")).unwrap() < 400, "{}", client.text());
    }
    let api = panel.api().on(1);
    api.post(&format!("{}/assignment", next.domain_path), json!({ "take_over": true })).assert_ok();
    std::thread::sleep(std::time::Duration::from_millis(300));
    client.send((letter(ANN, "Biopsy", SUSPICIOUS) + ".\r\n").as_bytes()).unwrap();
    let reply = client.reply().unwrap();
    assert!([250, 451].contains(&reply), "{}", client.text());
    send(&panel, "after@far.example", ANN, "Hello").unwrap();
    let shown = |tenant: &Tenant, what| api.get(&format!("{}/{what}", tenant.path)).assert_ok().body;
    wait_for("the log", || shown(&next, "logs").contains("after@"));
    assert!(!shown(&next, "logs").contains("before@") && !shown(&next, "quarantine").contains("Biopsy"));
    assert_eq!(shown(&acme, "quarantine").contains("Biopsy"), reply == 250);
}

#[test]
fn a_new_delimiter_puts_no_earlier_mail_into_a_log() {
    let (panel, acme) = clinic(&["ann"]);
    upload(&panel, &acme, "ann@acme.example\n*@acme.example\n");
    let log = format!("{}/logs", acme.path);
    send(&panel, "before@far.example", "ann-zoe@acme.example", "Hello").unwrap();
    panel.api().patch(&acme.domain_path, json!({ "subaddress_delimiter": "+-" })).assert_ok();
    send(&panel, "after@far.example", "ann-news@acme.example", "Hello").unwrap();
    let ann = panel.mailbox_user(ANN);
    wait_for("the log", || ann.open(&log).text().contains("after@"));
    assert!(panel.api().get(&log).body.contains("before@") && !ann.open(&log).text().contains("before@"));
}

#[test]
fn the_new_holder_of_a_managers_address_learns_no_subjects() {
    let (panel, acme) = clinic(&["ann", "bob"]);
    let api = panel.api();
    let holder = format!("{}/mailboxes/ann/holder", acme.domain_path);
    let manager = json!({ "address": ANN, "role": "quarantine_manager", "domains": ["acme.example"] });
    let invited = panel.key(&panel.administrator(&acme), &[]).post(&format!("{}/people", acme.path), manager);
    Person::accept(panel.browser(), &invited.string("/link"), &acme.path, ANN);
    api.put(&format!("{}/mailboxes/bob/filter", acme.domain_path), json!({ "rights": { "view": false } }))
        .assert_ok();
    let is_told = || {
        panel.quarantine(BOB, "Biopsy");
        panel.digest(&acme, ANN).body.contains("Biopsy")
    };
    assert!(is_told());
    assert_has(&warnings(&api.post(&format!("{holder}/new"), Value::Null)), &["An account", ANN]);
    assert!(!is_told());
    api.post(&format!("{holder}/same"), Value::Null).assert_ok();
    assert!(is_told());
    let mailbox = format!("{}/mailboxes/ann?force=true", acme.domain_path);
    assert_has(&warnings(&api.delete(&mailbox)), &["An account"]);
    api.put(&mailbox, Value::Null).assert_ok();
    assert!(!is_told());
}
