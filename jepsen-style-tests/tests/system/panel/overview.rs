//! A domain's home page, its counts, and times in a person's zone.

use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::panel::{Api, PACKED_SENDERS_LEVEL, Panel};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::{Value, json};

use super::log::send;
use super::notices::{restart_with_clocks, set_clocks};
use crate::filter::assert_has;

/// Waits until the counts of 400 days have `figure` at a JSON pointer, and returns them.
#[track_caller]
pub(super) fn wait_figure(api: &Api, domain_path: &str, pointer: &str, figure: u64) -> Value {
    let mut counts = Value::Null;
    wait_for(&format!("{figure} at {pointer}"), || {
        counts = api.get(&format!("{domain_path}/counts?days=400")).json();
        counts.pointer(pointer) == Some(&json!(figure))
    });
    counts
}

#[test]
fn a_domain_that_is_set_up_opens_on_its_state_and_counts() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bounce"]);
    panel.nodes.stop_keeping("acme.example");
    let browser = panel.administrator(&acme).browser;
    let api = panel.api();
    let path = &acme.domain_path;
    browser.open(path).assert_text("of 5 steps").assert_text("Verify that the domain");
    api.patch(path, json!({ "locked_down": true })).assert_ok();
    panel.turn_filter_on(&acme);
    let mut encrypted = Submitter(Client::connect_encrypted(2, &panel.nodes.smtp(2)).unwrap());
    encrypted.send_as(STRANGER, "ann@acme.example").unwrap();
    send(&panel, 3, "ann@acme.example, bounce@acme.example").unwrap();
    panel.quarantine("ann@acme.example", "Offer");
    for (node, to) in [(1, "sales"), (2, "Sales"), (3, "sales"), (1, "typo")] {
        send(&panel, node, &format!("{to}@acme.example")).unwrap_err();
    }
    for (name, figure) in [
        ("received", 4),
        ("received_with_tls", 1),
        ("delivered", 2),
        ("delivered_with_tls", 0),
        ("bounced", 1),
        ("quarantined", 1),
        ("spam", 1),
        ("refusals/unknown_mailbox", 4),
    ] {
        wait_figure(api, path, &format!("/total/{name}"), figure);
    }
    let counts = wait_figure(api, path, "/unknown_addresses/0/refusals", 3);
    assert_eq!(counts["unknown_addresses"][0]["address"], "sales@acme.example");
    let home = browser.open(path);
    assert_has(
        &home.text(),
        &[
            "The last 24 hours",
            "Incoming 8 Passed 3 Quarantined 1 Refused 4",
            "@acme.example 3 times",
            "From senders to us 25 %",
        ],
    );
    browser.click(&home, "Month").assert_text("The last 30 days").assert_text("Delivered 2");
    browser.click(&home, "Incoming mail").assert_text("of 5 steps");
    browser.click(&home, "sales").assert_text("Add the mailbox");

    panel.server.set_down(true);
    send(&panel, 1, "ann@acme.example").unwrap();
    wait_for("the outage", || browser.open(path).text().contains("See what waits"));

    let account = browser.open("/account").form_with("zone");
    browser.submit(account.clone().set("zone", "Mars/Olympus")).assert_status(422);
    browser.submit(account.set("zone", "Asia/Tokyo")).assert_ok();
    for page in ["logs", "activity", "domains/acme.example/queue"] {
        let text = browser.open(&format!("{}/{page}", acme.path)).text();
        assert!(text.contains("JST") && !text.contains("UTC"), "{text}");
    }
}

#[test]
fn counts_that_wait_are_neither_lost_nor_doubled_when_all_nodes_stop() {
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api().clone();
    panel.nodes.wait_level(PACKED_SENDERS_LEVEL);
    for round in 1..=3 {
        // The first mail shows that the node counts, and the others come just after the leader has asked.
        send(&panel, 1, "ann@acme.example").unwrap();
        wait_figure(&api, &acme.domain_path, "/total/received", 4 * round - 3);
        (1..=3).for_each(|node| drop(send(&panel, node, "ann@acme.example").unwrap()));
        (1..=3).for_each(|id| _ = panel.nodes.stop(id));
        (1..=3).for_each(|id| panel.nodes.start(id));
        panel.nodes.wait_healthy();
    }
    wait_figure(&api, &acme.domain_path, "/total/received", 12);
}

#[test]
fn counts_outlive_each_node_and_are_kept_for_400_days() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let browser = &panel.superuser().browser;
    let form = browser.open("/staff/keys/new").form_with("access").set("name", "Lasting");
    let api =
        panel.api_with(&browser.submit(form.set("access", "all").set("days", "730")).text_of("api-key"));
    for node in 1..=3 {
        send(&panel, node, "ann@acme.example").unwrap();
        wait_figure(&api, &acme.domain_path, "/total/received", node);
        panel.nodes.wait_drained();
        panel.nodes.kill(node);
        panel.nodes.start(node);
        panel.nodes.wait_healthy();
    }
    set_clocks(&panel, 398 * 24);
    wait_for("an empty week", || {
        api.get(&format!("{}/counts", acme.domain_path)).json()["total"]["received"] == 0
    });
    wait_figure(&api, &acme.domain_path, "/total/received", 3);
}
