//! The whole way of a wrongly held mail, with other people's programs at each step.

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::panel::{Chromium, Mail};
use jepsen_style_tests::peers::dovecot::Dovecot;
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for};
use serde_json::{Value, json};

use super::{BOTH, Site, assert_has, said};
use crate::authentication::{Dkimpy, new_key};

#[test]
fn postfix_sends_chromium_recovers_dovecot_receives_and_dkimpy_verifies() {
    let Some((dkimpy, chromium)) = Dkimpy::find().zip(Chromium::find()) else { return };
    let Some(mut site) = Site::start() else { return };
    let Site { panel, acme, .. } = &site;
    let Some(dovecot) = Dovecot::start(free_port(), &[("ann", 1 << 20), ("bob", 1 << 20)]) else { return };
    let settings = format!("relayhost = [{}\n", panel.nodes.smtp(1).replace(':', "]:"));
    let Some((postfix, (key, text))) = Postfix::start_with(free_port(), &settings).zip(new_key(panel)) else {
        return;
    };
    let record = ("s._domainkey.far.example".to_string(), text);
    panel.dns.set(&record.0, "TXT", &[&record.1]);
    panel.nodes.set_route("acme.example", &["--lmtp", "--to", &dovecot.address()]);
    let manager = panel.person(acme, "manager", "quarantine_manager", &["acme.example"]);
    panel
        .api()
        .put(&format!("{}/mailboxes/bob/filter", acme.domain_path), json!({ "rights": { "recover": "ask" } }))
        .assert_ok();

    let message = letter(BOTH, "Results of Monday's samples", SUSPICIOUS);
    let signed =
        String::from_utf8(dkimpy.run(["sign", "far.example", &key], message.as_bytes())).unwrap() + &message;
    Submitter(Client::connect(0, &postfix.address()).unwrap()).send(STRANGER, BOTH, &signed).unwrap();
    wait_for("both in quarantine", || site.quarantine("").json()["items"][1]["authenticated"] == true);
    panel.api().post(&format!("{}/filter/digests", acme.domain_path), Value::Null).assert_ok();
    let received = |user: &str, part: &str| {
        let find = || dovecot.mailbox(user).into_iter().find(|mail| mail.contains(part));
        wait_for(part, || find().is_some());
        find().unwrap().replace('\n', "\r\n")
    };
    let [ann, bob] =
        ["ann", "bob"].map(|user| Mail::parse(received(user, "Subject: Quarantine").as_bytes()).link());
    assert_eq!(dovecot.mailbox("ann").len(), 1);
    chromium.run(
        &mut site.panel,
        "recovery.py",
        json!({ "ann": ann, "bob": bob, "manager": manager.browser.cookies() }),
    );
    for user in ["ann", "bob"] {
        assert!(dkimpy.accepts(&record, received(user, "X-Holdfast-Filter: recovered").as_bytes()));
    }
    let story = said(&site.panel, "trace results@mail.far.example");
    println!("{story}");
    assert_has(&story, &["quarantined", "by ann@acme.example", "by manager@people.example"]);
}
