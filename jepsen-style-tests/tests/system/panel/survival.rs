//! Contacts, counts, pauses, suspensions and recovery codes outlive an upgrade and a restore.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{ACCOUNTS_LEVEL, PASSWORD, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::log::send;
use super::overview::wait_figure;
use super::recovery::log_in;
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn a_backup_has_contacts_counts_suspensions_and_recovery_codes() {
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api().clone();
    let person = panel.administrator(&acme);
    let file = panel.nodes.dir().join("all.backup").display().to_string();
    let codes = person.recovery_codes();
    let notices = format!("{}/notices", acme.path);
    send(&panel, 1, "ann@acme.example").unwrap();
    wait_figure(&api, &acme.domain_path, "/total/delivered", 1);
    api.patch(&notices, json!({ "addresses": ["oncall@people.example"] })).assert_ok();
    api.patch(&acme.path, json!({ "suspended": true })).assert_ok();
    println!("{}", said(&panel, &format!("backup {file}")));
    panel.nodes.kill_all();
    for id in 1..=3 {
        std::fs::remove_dir_all(panel.nodes.data(id)).unwrap();
        panel.nodes.start(id);
    }
    panel.nodes.wait_healthy();
    panel.nodes.wait_level(ACCOUNTS_LEVEL);
    println!("{}", said(&panel, &format!("restore {file} --yes")));
    api.get(&notices).assert_text("oncall@people.example");
    log_in(&panel.browser(), &person.address, PASSWORD, &codes[0]).assert_ok();
    // The journal gives a domain's new owner no line of the batch in which it got the domain.
    let total = || api.get(&format!("{}/counts?days=400", acme.domain_path)).json()["total"].take();
    wait_for("a refusal to be counted", || {
        assert_has(&send(&panel, 1, "ann@acme.example").unwrap_err(), &["450 4.2.1"]);
        std::thread::sleep(Duration::from_millis(500));
        total()["put_off"].as_u64() > Some(0)
    });
    assert_eq!(total()["delivered"], 1);
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_of_level_18_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, files) = kept::unpack("feature-18", dns.address());
    let facts: Value =
        serde_json::from_slice(&std::fs::read(files.path().join("accounts.json")).unwrap()).unwrap();
    let [customer, address, code, id] =
        ["customer", "address", "code", "id"].map(|it| facts[it].as_str().unwrap());
    let [receipt, ca] = ["receipt.json", "pki/ca.crt"].map(|it| files.path().join(it).display().to_string());
    assert!(holdfast(&["receipt", "verify", &receipt, "--ca", &ca]).status.success());
    let panel = Panel::start_archived(nodes, dns);
    panel.nodes.wait_healthy();
    panel.server.set_down(false);
    let browser = panel.browser();
    log_in(&browser, address, PASSWORD, code).assert_ok();
    for (page, text) in [
        ("logs", "typo@acme.example"),
        (&format!("logs/{id}"), "JST"),
        ("notices", "oncall@people.example"),
        ("keys", "The organization"),
    ] {
        browser.open(&format!("{customer}/{page}")).assert_text(text);
    }
    assert_has(&send(&panel, 1, "ann@acme.example").unwrap_err(), &["450 4.2.1"]);
    said(&panel, "customer resume acme.example");
    said(&panel, "route resume acme.example");
    panel.wait_mail("waiting", 0);
}
