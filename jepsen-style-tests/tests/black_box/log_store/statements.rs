//! The evidence's statements on settings and archives follow the world when that changes.

use jepsen_style_tests::panel::{PATIENCE, Panel, Tenant};
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::tools::{faketime, secret, wait_for};
use serde_json::json;

use super::{answer, evidence_of, relay, start};
use crate::authentication::said;
use crate::filter::assert_has;

/// Checks that `change` makes the answer `title` say `words`, which it did not say before.
#[track_caller]
fn assert_follows(panel: &Panel, tenant: &Tenant, title: &str, change: impl FnOnce(), words: &str) {
    let read = || answer(&evidence_of(panel, tenant), title);
    let before = read();
    assert!(!before.contains(words), "{before}");
    change();
    wait_for(&format!("\"{words}\" in place of {before}"), PATIENCE, || read().contains(words));
}

#[test]
fn each_statement_on_people_and_domains_follows_its_change() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let follows = |title, change: &dyn Fn(), words| assert_follows(&panel, &acme, title, change, words);
    let patch = |path: &str, body| drop(panel.api().patch(path, body).assert_ok());
    let set = |body| patch(&acme.domain_path, body);

    follows(
        "Accounts",
        &|| drop(panel.key(&panel.administrator(&acme), &[])),
        "1 account in the panel, 1 with the panel's second factor, and 1 API key",
    );
    follows("Mailbox users", &|| set(json!({ "mailbox_login": true })), "2 addresses can");
    follows("Domains' settings", &|| set(json!({ "require_sender_tls": true })), "of senders for 1");
    follows("Domains' settings", &|| panel.turn_filter_on(&acme), "is on for 1");
    let add_alias = || {
        patch(
            &panel.domain(&acme, "old.example"),
            json!({ "alias_of": "acme.example", "mailbox_login": true }),
        )
    };
    follows("Mailbox users", &add_alias, "4 addresses can");

    let staff = "The service's staff";
    follows(staff, &|| drop(panel.staff("abroad", &["--support"])), "and 1 in support");
    follows(
        staff,
        &|| patch(&acme.path, json!({ "restricted": true })),
        "US persons see this customer in the panel: 1 superuser, and 0 in support",
    );
    let head = || {
        let audit = said(&panel, "audit");
        let line = audit.lines().find(|it| it.starts_with("head ")).unwrap();
        line.split_once(':').map_or(line, |it| &it.1[..16]).to_owned()
    };
    let before = head();
    said(&panel, "route pause acme.example --because move");
    wait_for("the chain's new head", PATIENCE, || {
        let head = head();
        head != before && answer(&evidence_of(&panel, &acme), "Audit log").contains(&head)
    });
}

#[test]
fn a_node_with_other_settings_shows_in_each_statement_on_all_nodes() {
    let (mut panel, acme, _) = start(&|_, text| text);
    let answers = |panel: &Panel| {
        let evidence = evidence_of(panel, &acme);
        ["Time allowed", "Versions and settings", "Encryption at rest", "Loss of a site"]
            .map(|title| format!("{title}: {}\n", answer(&evidence, title)))
            .concat()
    };
    assert_has(
        &answers(&panel),
        &[
            "Time allowed: configured",
            "Versions and settings: configured",
            "Encryption at rest: not_met: 0 of 3 nodes",
            "Loss of a site: not_met",
        ],
    );
    panel.nodes.kill(3);
    panel.nodes.wait_accepting();
    assert_has(&answers(&panel), &["Time allowed: no_data", "Versions and settings: no_data"]);

    secret(&panel.nodes.dir().join("at-rest.key"), &"5a".repeat(32));
    shell(
        panel.nodes.dir(),
        r#"sed -i -e '/^erase_within/s/3s/1m/' -e '/^\[storage\]/a key_file = "at-rest.key"' node-3.toml"#,
    );
    panel.nodes.start(3);
    wait_for("the node", PATIENCE, || answers(&panel).contains("of 3 nodes"));
    assert_has(
        &answers(&panel),
        &["Time allowed: not_met", "Versions and settings: not_met", "at rest: not_met: 1 of 3 nodes"],
    );
}

#[test]
fn an_archive_that_cannot_be_written_is_overdue() {
    let Some(library) = faketime() else { return };
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "archive = \"archive\"") else {
        return;
    };
    store.with_clock(&library);
    let follows =
        |title, change: &mut dyn FnMut(), words| assert_follows(&panel, &acme, title, change, words);
    follows("Retention", &mut || store.start(), "configured: Logs can be searched");
    relay(&panel, &["ann@acme.example"]);
    store.wait_working(&panel.nodes);
    let mut block = || {
        store.shell(&format!("mkdir -p archive; touch archive/{}", acme.id));
        store.set_clock(48);
    };
    follows("Archives", &mut block, "not_met: These days have 0 archives");
    follows("Archives", &mut || store.kill(), "A store did not answer");
}
