//! A domain that follows another's relay, list and settings.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::STRANGER;
use serde_json::json;

use super::{reply, start};
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn an_alias_follows_relay_list_and_filter_and_only_its_own_customer() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api();
    let [alias, third] = ["alias.example", "third.example"].map(|name| panel.domain(&acme, name));
    let other = panel.relayed_customer("Other", "other.example", &["eve"]);
    let follow = |path: &str, main: &str| api.patch(path, json!({ "alias_of": main }));
    for (main, why) in [
        ("other.example", "not among your verified"),
        ("alias.example", "its own alias"),
        ("third.example", "no destination server"),
    ] {
        follow(&alias, main).assert_status(422).assert_text(why);
    }
    api.put(&format!("{alias}/mailboxes"), json!({ "addresses": ["bob"] })).assert_ok();
    follow(&alias, "acme.example").assert_status(422).assert_text("bob@alias.example");
    panel.relay_mailboxes(&acme, &["bob"]);
    let changed = follow(&alias, " ACME.example ").assert_ok().json();
    assert!(
        changed["mailboxes"] == 2 && changed["status"]["label"] != "Needs a destination server",
        "{changed}"
    );
    let replies = || ["ann", "ann-news", "carl"].map(|name| reply(&panel, &format!("{name}@alias.example")));
    assert_eq!(replies(), [250, 550, 550]);
    api.patch(&acme.domain_path, json!({ "subaddress_delimiter": "-" })).assert_ok();
    panel.relay_mailboxes(&acme, &["carl"]);
    assert_eq!(replies(), [250; 3]);
    panel.stranger(1).send_as(STRANGER, "ann@alias.example").unwrap();
    panel.wait_mail("ann", 0);
    assert!(panel.server.commands().iter().any(|it| it.contains("TO:<ann@alias.example>")));

    panel.set_filter(&acme, json!({ "on": true }));
    panel.quarantine("ann@alias.example", "Held");
    api.post(&format!("{}/senders", acme.domain_path), json!({ "sender": STRANGER, "action": "block" }))
        .assert_ok();
    assert_has(&panel.stranger(1).send_as(STRANGER, "ann@alias.example").unwrap_err(), &["blocked sender"]);

    follow(&third, "alias.example").assert_text("itself an alias");
    follow(&acme.domain_path, "third.example").assert_text("are aliases of");
    api.post(&format!("{}/domains", other.path), json!({ "name": "alias.example" })).assert_ok();
    let claim = format!("{}/domains/alias.example", other.path);
    assert!(api.get(&claim).json()["alias_of"].is_null());
    for refused in [
        api.delete(&format!("{}?force=true", acme.domain_path)),
        api.post(&format!("{claim}/assignment"), json!({ "take_over": true })),
        api.patch(&alias, json!({ "subaddress_delimiter": "+" })),
        api.patch(&format!("{alias}/filter"), json!({ "on": false })),
        api.put(&format!("{alias}/route"), json!({ "hosts": ["relay.example"] })),
        api.put(&format!("{alias}/mailboxes"), json!({ "addresses": ["x"] })),
    ] {
        refused.assert_status(409).assert_text("is an alias of acme.example");
    }
    let browser = &panel.superuser().browser;
    browser.open(&format!("{alias}/mailboxes")).assert_text("carl@alias.example");
    let question =
        browser.submit(browser.open(&format!("{alias}/settings")).form_with("alias_of").set("alias_of", ""));
    browser
        .submit(question.assert_text("loses the list of 3 mailboxes").form("End the alias"))
        .assert_text("No list yet");
    assert_eq!(reply(&panel, "anybody@alias.example"), 250);
}

#[test]
fn operators_set_export_and_apply_aliases() {
    let (panel, _) = start(&[]);
    said(&panel, "route set main.example --to 127.0.0.1:1");
    said(&panel, "route set alias.example --alias-of main.example");
    for (words, why) in [
        ("route set alias.example --to 127.0.0.1:2", "no settings of its own"),
        ("route set b.example --alias-of acme.example", "same customer"),
        ("route set b.example --alias-of alias.example", "itself an alias"),
        ("route set main.example --recipient-check ask", "control address"),
        ("route remove main.example", "is an alias of"),
    ] {
        assert_has(
            &String::from_utf8_lossy(&panel.nodes.ask(&Vec::from_iter(words.split(' '))).stderr),
            &[why],
        );
    }
    let file = panel.nodes.dir().join("routes.toml");
    let text = said(&panel, "export").replace(":1\"", ":2\"");
    std::fs::write(&file, &text).unwrap();
    said(&panel, &format!("apply {} --yes", file.display()));
    said(&panel, &format!("diff {}", file.display()));
    assert_has(&said(&panel, "route list"), &["alias.example  to 127.0.0.1:2", "alias-of main.example"]);
}
