//! What a run changes: previews, confirmations, second readings, edits by hand, and the schedule.

use jepsen_style_tests::peers::odd_directory::{OddDirectory, PASSWORD};
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::{Value, json};

use super::{list, people, reply, start, start_synced, sync};
use crate::authentication::said;
use crate::filter::assert_has;
use crate::panel::notices::{restart_with_clocks, set_clocks};

#[test]
fn the_first_run_is_a_preview_and_edits_by_hand_outlast_later_ones() {
    let server = OddDirectory::start();
    let (panel, acme) = start(&[server.port]);
    let browser = panel.administrator(&acme).browser;
    let api = panel.api();
    panel.relayed_customer("Other", "other.example", &["eve"]);
    api.patch(&panel.domain(&acme, "alias.example"), json!({ "alias_of": "acme.example" })).assert_ok();
    let all = [
        people(0..20),
        ["spy@other.example", "<b>junk", "P1@acme.example", "only@alias.example"].map(String::from).into(),
    ]
    .concat();
    server.set(all.clone());
    let form = browser
        .click(&browser.open(&format!("{}/directories", acme.path)), "Other LDAP server")
        .form_with("server");
    let form = server
        .settings()
        .as_object()
        .unwrap()
        .iter()
        .fold(form, |form, (name, value)| form.set(name, value.as_str().unwrap()));
    let path = browser.submit(form).assert_ok().path;
    let settled = || {
        wait_for("the run", || api.get(&path).json()["running"] == false);
        browser.open(&path)
    };
    let preview = settled()
        .assert_text("1 of other domains, 1 repeated, 1 malformed")
        .assert_text("first list of acme.example");
    server.set(people(0..5));
    browser.submit(preview.form("Confirm")).assert_ok();
    settled().assert_text("This is a preview");
    assert_eq!(reply(&panel, "anybody"), 250, "a reading that is shorter than its preview starts no list");
    server.set(all);
    browser.submit(preview.form("Confirm")).assert_text("Another run has ended");
    browser.submit(settled().form("Confirm")).assert_ok();
    settled().assert_text("Added to acme.example");
    assert_eq!(
        ["p7", "only@alias.example", "anybody", "spy@other.example"].map(|to| reply(&panel, to)),
        [250, 250, 550, 550]
    );

    let mailboxes = format!("{}/mailboxes", acme.domain_path);
    api.post(&mailboxes, json!({ "addresses": ["fax"] })).assert_ok();
    for refused in [
        api.put(&mailboxes, json!({ "addresses": ["x"] })),
        api.delete(&mailboxes),
        api.delete(&format!("{mailboxes}/p1")),
    ] {
        refused.assert_status(409).assert_text("directory");
    }
    let before = list(&panel, &acme);
    assert_eq!(sync(&panel, &path, "", "ok")["always_accepted"], json!(["fax@acme.example"]));
    assert_has(&said(&panel, "directory sync acme.example"), &["In sync", "0 added, 0 removed"]);
    assert_eq!(list(&panel, &acme), before, "an unchanged list is not rewritten");
    let activity = api.get(&format!("{}/activity", acme.path)).assert_text("Added 21 mailboxes").body;
    let dump = holdfast(&["store", "dump", panel.nodes.data(3).to_str().unwrap()]).stdout;
    assert!(!dump.is_empty());
    let shown = [
        activity,
        api.get(&path).body,
        browser.open(&format!("{path}/settings")).body,
        panel.logs(),
        String::from_utf8_lossy(&dump).into(),
    ];
    assert!(!shown.concat().contains(PASSWORD));
    api.delete(&path).assert_ok();
    assert_eq!(list(&panel, &acme), before);
    api.delete(&mailboxes).assert_ok();
}

#[test]
fn p5_a_fifth_of_the_list_goes_only_as_a_person_has_seen_it() {
    let (panel, acme, server, path) = start_synced();
    let browser = panel.administrator(&acme).browser;
    panel
        .api()
        .patch(&format!("{}/notices", acme.path), json!({ "addresses": ["oncall@people.example"] }))
        .assert_ok();
    server.set(people(12..21));
    for query in ["force=true", ""] {
        sync(&panel, &path, query, "needs_attention");
    }
    assert_eq!(["p0", "p20"].map(|to| reply(&panel, to)), [250; 2]);
    let mail = panel.wait_mail(&acme.administrator, 1);
    println!("{}", mail.body);
    assert_has(&mail.body, &["12 of 20 mailboxes", "p0@acme.example", "and 2 more"]);
    assert!(!panel.wait_mail("oncall", 0).body.contains("p0@"));
    server.set(people(13..21));
    sync(&panel, &path, "force=true", "needs_attention");
    assert_eq!(list(&panel, &acme).0, 21, "these are other removals than were shown");
    browser.submit(browser.open(&mail.link()).form("Confirm").set("force", "on")).assert_ok();
    wait_for("the removals", || list(&panel, &acme).0 == 8);
    assert_eq!((reply(&panel, "p0"), panel.mails(&acme.administrator).len()), (550, 2));
}

#[test]
fn the_schedule_removes_only_what_two_readings_lack_and_shows_a_late_run() {
    let Some(library) = faketime() else { return };
    let (mut panel, acme, server, path) = start_synced();
    restart_with_clocks(&mut panel, library);
    let wait_state = |state: &str| wait_for(state, || panel.api().get(&path).json()["state"] == state);
    server.set(people(2..21));
    set_clocks(&panel, 2);
    wait_for("the addition", || list(&panel, &acme).0 == 21);
    wait_state("overdue");
    panel.nodes.metrics(1).inspect(|it| assert_has(it, &["holdfast_directories_overdue 1\n"]));
    server.set(people((1..21).filter(|n| *n != 2)));
    set_clocks(&panel, 3);
    wait_for("the second reading", || list(&panel, &acme).0 == 20);
    wait_state("ok");
    assert_eq!(["p0", "p1", "p2"].map(|to| reply(&panel, to)), [550, 250, 250]);
    let result: Value = panel.api().get(&path).json()["lists"][0].take();
    assert_eq!(
        [&result["added"], &result["removed"]],
        [&json!(["p20@acme.example"]), &json!(["p0@acme.example"])]
    );
}
#[test]
fn a_changed_search_removes_nobody_unseen_and_a_failure_shows_at_the_list() {
    let (panel, acme, server, path) = start_synced();
    server.set(people(1..21));
    panel.api().patch(&path, json!({ "filter": "(!(cn=p0))" })).assert_ok();
    assert_eq!(
        sync(&panel, &path, "", "needs_attention")["lists"][0]["needs_force"],
        "The changed search lacks 1 mailbox."
    );
    assert_eq!([reply(&panel, "p0"), reply(&panel, "p20")], [250; 2]);
    panel.superuser().browser.open(&format!("{}/mailboxes", acme.domain_path)).assert_text("is not in sync");
    sync(&panel, &path, "force=true", "ok");
    server.set(people(2..21));
    assert!(sync(&panel, &path, "dry_run=true", "preview")["lists"][0]["needs_force"].is_null());
}
