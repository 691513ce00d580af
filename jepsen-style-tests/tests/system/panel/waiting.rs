//! The list of waiting mail, "Deliver now", and the customer's pause.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::{Value, json};

use super::log::send;
use super::notices::{restart_with_clocks, set_clocks};
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn waiting_mail_shows_its_reply_and_expiry_and_goes_at_a_press() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    panel.relayed_customer("Other", "other.example", &["secret"]);
    let browser = panel.administrator(&acme).browser;
    let queue = format!("{}/queue", acme.domain_path);
    panel.nodes.wait_drained();
    browser.open(&queue).assert_text("The queue is empty");
    panel.server.set_refusal("RCPT", Some("452 4.2.2 mailbox is full"));
    let ids =
        ["ann@acme.example, secret@other.example", "bob@acme.example"].map(|to| send(&panel, 1, to).unwrap());
    wait_for("both replies", || panel.api().get(&queue).body.matches("mailbox is full").count() == 2);
    let first = panel.api().get(&format!("{queue}?limit=1"));
    let day = |pointer| first.string(pointer)[..10].to_string();
    assert!(
        day("/items/0/expires_at") > day("/items/0/received_at") && !first.body.contains("secret"),
        "{first}"
    );
    let second = panel.api().get(&format!("{queue}?limit=1&after={}", first.string("/next")));
    assert_eq!([first.string("/items/0/id"), second.string("/items/0/id")], ids);
    let listed = said(&panel, "queue list --to BOB@acme.example");
    assert!(listed.contains(&ids[1]) && !listed.contains(&ids[0]), "{listed}");
    assert_has(&said(&panel, "queue list --to bob"), &["`bob` is no recipient"]);

    let page = browser.open(&queue);
    let attempts = || panel.logs().matches("to=<bob@acme.example>, relay").count();
    assert_has(&page.text(), &["452 4.2.2 mailbox is full", "Received Expires"]);
    let before = attempts();
    browser.submit(page.form("Deliver now")).assert_text("We are trying your server now");
    wait_for("an attempt", || attempts() > before);
    panel.server.set_refusal("RCPT", None);
    panel.api().post(&format!("{queue}/retry"), Value::Null).assert_ok();
    panel.wait_mail("bob", 0);
}

#[test]
fn a_pause_holds_mail_until_it_is_resumed_or_runs_out() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let browser = panel.administrator(&acme).browser;
    let api = panel.api().clone();
    let queue = format!("{}/queue", acme.domain_path);
    let post = |act: &str, body| api.post(&format!("{queue}/{act}"), body);
    post("pause", json!({ "hours": 73 })).assert_status(422);
    browser.submit(browser.open(&queue).form("Pause delivery")).assert_text("Delivery is paused");
    send(&panel, 1, "ann@acme.example").unwrap();
    post("retry", Value::Null).assert_status(409);
    let page = browser.open(&queue).assert_text("Not for now");
    assert!(panel.mails("ann").is_empty() && !said(&panel, "config export").contains("planned work"));
    browser.submit(page.form("Resume delivery")).assert_text("Delivery is resumed");
    panel.wait_mail("ann", 0);

    said(&panel, "route pause acme.example --because abuse");
    post("resume", Value::Null).assert_status(409).assert_text("Our operators");
    said(&panel, "route resume acme.example");
    post("pause", json!({ "hours": 2 })).assert_ok();
    send(&panel, 1, "ann@acme.example").unwrap();
    let leader = panel.nodes.wait_leader();
    panel.nodes.kill(leader);
    panel.nodes.start(leader);
    panel.nodes.wait_healthy();
    assert_eq!(panel.mails("ann").len(), 1);
    set_clocks(&panel, 3);
    panel.wait_mail("ann", 1);
}
