//! The evidence's statements on settings and archives follow the world when that changes.

use aws_lc_rs::digest::{SHA256, digest};
use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{faketime, secret, wait_for};
use serde_json::json;

use super::{answer, evidence_of, evidence_of_service, part, relay, start};
use crate::authentication::said;
use crate::filter::assert_has;

/// Checks that `change` makes the answer `title` say `words`, which it did not say before.
#[track_caller]
fn assert_follows(panel: &Panel, tenant: &Tenant, title: &str, change: impl FnOnce(), words: &str) {
    let read = || answer(&evidence_of(panel, tenant), title);
    let before = read();
    assert!(!before.contains(words), "{before}");
    change();
    wait_for(&format!("\"{words}\" in place of {before}"), || read().contains(words));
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
    wait_for("the chain's new head", || {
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
    wait_for("the node", || answers(&panel).contains("of 3 nodes"));
    assert_has(
        &answers(&panel),
        &["Time allowed: not_met", "Versions and settings: not_met", "at rest: not_met: 1 of 3 nodes"],
    );
}

/// Replaces each `old` in `bytes` by `new`, which has the same length. True if there was one.
fn replace(bytes: &mut [u8], old: &str, new: &str) -> bool {
    let places = Vec::from_iter(memchr::memmem::find_iter(bytes, old));
    places.iter().for_each(|at| bytes[*at..][..old.len()].copy_from_slice(new.as_bytes()));
    !places.is_empty()
}

fn length_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..][..4].try_into().unwrap()) as usize
}

/// No node accepts mail under one label, so this rewrites what the journals have recorded.
#[test]
fn a_message_under_one_power_label_is_not_on_two_machines() {
    let (mut panel, acme, _) = start(&|_, text| text);
    relay(&panel, &["ann@acme.example"]);
    let read = |panel: &Panel| answer(&evidence_of(panel, &acme), "Two machines");
    wait_for("the message", || read(&panel).contains("1 of 1"));
    assert_has(&read(&panel), &["not_met", "run on one machine"]);
    let evidence = evidence_of(&panel, &acme);
    let labels = part(&evidence, "lists", "Copies at acceptance")["rows"][0][1].as_str().unwrap();
    let one = Vec::from_iter(labels.split('+').map(|_| labels.split('+').next().unwrap())).join("+");
    panel.nodes.kill_all();
    for file in std::fs::read_dir(panel.nodes.data(1).join("trace")).unwrap().map(|it| it.unwrap().path()) {
        let mut bytes = std::fs::read(&file).unwrap();
        let mut at = 0;
        while bytes[at..].starts_with(b"\xffHJ1") {
            let end = at + 25 + length_at(&bytes, at + 8);
            replace(&mut bytes[at..end], labels, &one);
            let crc = crc32fast::hash(&bytes[at + 8..end]);
            bytes[at + 4..at + 8].copy_from_slice(&crc.to_le_bytes());
            at = end;
        }
        std::fs::write(file, bytes).unwrap();
    }
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_healthy();
    assert_has(&read(&panel), &["not_met", "0 of 1 message"]);
}

#[test]
fn an_audit_log_that_was_altered_in_a_backup_is_broken() {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    let file = nodes.dir().join("full.backup");
    let path = file.to_str().unwrap();
    for command in
        [&["route", "pause", "test.example", "--because", "arson"][..], &["backup", path, "--unencrypted"]]
    {
        assert!(nodes.insist(command).status.success(), "{command:?}");
    }
    assert_has(&answer(&evidence_of_service(&nodes), "Audit log"), &["measured", "unbroken"]);
    let mut bytes = std::fs::read(&file).unwrap();
    let mut at = 16;
    let mut last = vec![0; 32];
    assert!(replace(&mut bytes, "arson", "drill"));
    while at < bytes.len() {
        let end = at + 8 + length_at(&bytes, at);
        last = digest(&SHA256, &[&last, &bytes[at + 8..end]].concat()).as_ref().into();
        bytes[end..end + 32].copy_from_slice(&last);
        at = end + 32;
    }
    std::fs::write(&file, bytes).unwrap();
    nodes.kill_all();
    shell(nodes.dir(), "rm -r data/*; mkdir -m 700 data/node-1 data/node-2 data/node-3");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let restored = nodes.insist(&["restore", path, "--yes", "--unencrypted"]);
    assert!(restored.status.success(), "{restored:?}");
    assert_has(&answer(&evidence_of_service(&nodes), "Audit log"), &["not_met", "is broken"]);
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
    follows("Archives", &mut || store.kill(), "A log archive did not answer");
}
