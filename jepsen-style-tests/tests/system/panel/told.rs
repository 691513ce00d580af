//! A digest or a notification counts only once a server has taken it, and somebody always hears.

use std::process::Command;

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Mail, Panel, REJECTIONS_LEVEL};
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::json;

use super::notices::{restart_with_clocks, set_clocks};
use crate::filter::{ANN, assert_has};

const BOB: &str = "bob@acme.example";

fn unix_s(time: &str) -> u64 {
    let printed = Command::new("date").args(["-d", time, "+%s"]).output().unwrap().stdout;
    String::from_utf8(printed).unwrap().trim().parse().unwrap()
}

#[track_caller]
fn wait_subject(panel: &Panel, to: &str, subject: &str) -> Mail {
    let find = || panel.mails(to).into_iter().find(|it| it.header.contains(subject));
    wait_for(subject, || find().is_some());
    let mail = find().unwrap();
    println!("{}\n\n{}", mail.header, mail.body);
    mail
}

#[test]
fn the_mail_of_a_digest_that_bounced_is_in_the_next_and_no_setting_shortens_its_days() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    panel.turn_filter_on(&acme);
    let first = panel.quarantine(ANN, "First");
    panel.quarantine(BOB, "Named");
    panel.server.set_refusal("RCPT TO:<ann", Some("552 5.2.2 Mailbox is full"));
    panel.digest(&acme, BOB);
    wait_for("the bounce", || panel.logs().contains("status=bounced"));
    panel.server.set_refusal("RCPT TO:<ann", None);
    // The bounce has a time in seconds, and one within a round's second counts for the next too.
    std::thread::sleep(std::time::Duration::from_secs(1));
    panel.quarantine(BOB, "Later");
    let mails = panel.mails(BOB).len();
    assert_has(&panel.digest(&acme, ANN).body, &["First"]);
    assert!(!panel.wait_mail(BOB, mails).body.contains("Named"));

    panel.set_filter(&acme, json!({ "quarantine_days": 1 }));
    let second = panel.quarantine(ANN, "Second");
    assert!(!panel.digest(&acme, ANN).body.contains("First"));
    let days = [first, second].map(|item| {
        let item = panel.api().get(&format!("{}/quarantine/{item}", acme.path));
        (unix_s(&item.string("/expires_at")) - unix_s(&item.string("/received_at"))) / 86_400
    });
    assert_eq!(days, [15, 1]);
}

#[test]
fn administrators_hear_of_rejections_outages_a_suspension_and_a_lost_domain_unless_a_contact_does() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let admin = panel.administrator(&acme);
    let send = |to: &str| panel.stranger(1).send(STRANGER, to, &letter(to, "Results", "Normal.")).unwrap();
    admin.browser.open(&format!("{}/start", acme.domain_path)).assert_text("Where can we warn you?");
    send(BOB);
    panel.wait_mail(BOB, 0);

    panel.server.set_refusal("RCPT TO:<ann", Some("552 5.2.2 Mailbox is full"));
    send(ANN);
    wait_for("the rejection", || panel.api().get(&acme.domain_path).json()["status"]["rejected"] == 1);
    set_clocks(&panel, 1);
    let notice = wait_subject(&panel, &admin.address, "Your server has rejected mail for acme.example").body;
    assert!(notice.starts_with("1 message is safe with us until ") && !notice.contains("ann@"), "{notice}");

    // The only contact has left, so the notice of the outage goes on to the administrator.
    let form = admin.browser.open(&format!("{}/start", acme.domain_path)).form("Save the address");
    admin.browser.submit(form.set("addresses", "former@people.example")).assert_text("We will warn you");
    panel.server.set_refusal("RCPT TO:<former", Some("550 5.1.1 No such user"));
    panel.server.set_refusal("RCPT TO:<bob", Some("451 4.3.0 Try later"));
    (0..4).for_each(|_| drop(send(BOB)));
    set_clocks(&panel, 2);
    let notice = wait_subject(&panel, &admin.address, "Mail for acme.example is waiting").body;
    assert!(notice.starts_with("5 messages are safe with us until "), "{notice}");
    admin.browser.open(&format!("{}/notices", acme.path)).assert_text("former@people.example bounced");

    let is_delivered =
        || panel.api().get(&format!("{}/notices", acme.path)).json()["outages"][0]["is_delivered"] == true;
    wait_for("the notice to count", is_delivered);

    // A notice that only waits has told nobody either.
    panel.server.set_refusal("RCPT TO:<slow", Some("451 4.3.0 Try later"));
    let contacts = json!({ "addresses": ["slow@people.example"] });
    panel.api().patch(&format!("{}/notices", acme.path), contacts).assert_ok();
    panel.api().patch(&acme.path, json!({ "suspended": true })).assert_ok();
    wait_for("an attempt", || panel.logs().contains("to=<slow@people.example>"));
    assert!(panel.mails(&admin.address).iter().all(|it| !it.header.contains("suspended")));
    set_clocks(&panel, 3);
    wait_subject(&panel, &admin.address, "Your account is suspended");
    let contacts = json!({ "addresses": ["oncall@people.example"] });
    panel.api().patch(&format!("{}/notices", acme.path), contacts).assert_ok();
    let next = panel.unproven_customer("Next", "next.example", false);
    panel.api().post(&format!("{}/domains", next.path), json!({ "name": "acme.example" })).assert_ok();
    let assignment = format!("{}/domains/acme.example/assignment", next.path);
    panel.api().post(&assignment, json!({ "take_over": true })).assert_ok();
    let notice = wait_subject(&panel, "oncall@people.example", "acme.example is no longer your domain");
    assert!(!notice.body.contains("Next"));
    assert!(panel.mails(&admin.address).iter().all(|it| !it.header.contains("no longer your domain")));
}
