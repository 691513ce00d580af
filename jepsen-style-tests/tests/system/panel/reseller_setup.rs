//! What a reseller may set up for a customer, and what becomes of that when the customer leaves.

use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::panel::smarthost::{Login, Submitter};
use jepsen_style_tests::panel::{Api, Chromium, Panel};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use crate::authentication::said;
use crate::filter::assert_has;

/// Starts a service with the rule that `init --domain` writes.
fn start() -> Panel {
    Panel::start_with_every_feature(&|_, text| text.replace(jepsen_style_tests::panel::STAFF_MAY_ROUTE, ""))
}

/// `browser/reseller.py` has the steps.
#[test]
fn a_reseller_alone_sets_up_a_customer_in_chromium() {
    let Some(chromium) = Chromium::find() else { return };
    let mut panel = start();
    let north = panel.reseller("North IT", "owner");
    chromium.run(&mut panel, "reseller.py", json!({ "cookies": north.owner.browser.cookies() }));
    panel.stranger(1).send_as(STRANGER, "a.lee@harbor.example").unwrap();
    panel.wait_mail("a.lee@harbor.example", 0);
    panel.quarantine("ann@harbor.example", "Offer");
}

#[test]
fn p5_a_proof_gives_its_maker_only_the_first_destination_and_the_first_list() {
    let panel = start();
    let north = panel.reseller("North IT", "owner");
    let bay = json!({ "name": "Bay", "domain": "bay.example", "administrator": "bay@people.example" });
    let customer = format!("/customers/{}", north.api.post("/customers", bay).string("/id"));
    let domain = format!("{customer}/domains/bay.example");
    let verify = || {
        let record = north.api.get(&domain);
        panel.dns.set(&record.string("/proof_record/name"), "TXT", &[&record.string("/proof_record/value")]);
        north.api.post(&format!("{domain}/proof"), Value::Null).assert_ok();
    };
    let route = |api: &Api, host: &str| {
        let hosts = [format!("{host}:{}", panel.server_port())];
        api.put(&format!("{domain}/route"), json!({ "hosts": hosts, "tls": "opportunistic" }))
    };
    let load = |alias_of: &str| {
        let list = json!({ "addresses": ["ann", "bo"], "aliases": { alias_of: ["a.lee"] } });
        north.api.put(&format!("{domain}/mailboxes?force=true"), list)
    };
    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    verify();
    route(panel.api(), "other.example").assert_status(403);
    route(&north.api, "relay.example").assert_ok();
    load("ann").assert_ok();
    panel.api().on(1).get("/customers").assert_ok();
    panel.stranger(1).send_as(STRANGER, "ann@bay.example").unwrap();
    panel.wait_mail("ann@bay.example", 0);

    route(&north.api, "other.example").assert_status(403).assert_text("Only the customer");
    load("bo").assert_status(403);
    load("ann").assert_ok();
    // Neither a second proof nor a new claim makes the domain new again.
    north.api.post(&format!("{domain}/proof"), Value::Null);
    route(&north.api, "other.example").assert_status(403);
    north.api.delete(&format!("{domain}?force=true")).assert_status(403);
}

#[test]
fn p5_the_right_to_the_first_list_ends_with_the_first_message() {
    let mut panel = start();
    let north = panel.reseller("North IT", "owner");
    let [waiting, delivered, quiet] = ["waiting", "delivered", "quiet"].map(|name| {
        let administrator = format!("{name}@people.example");
        let customer =
            json!({ "name": name, "domain": format!("{name}.example"), "administrator": administrator });
        let id = north.api.post("/customers", customer).assert_ok().string("/id");
        let domain = format!("/customers/{id}/domains/{name}.example");
        let record = north.api.get(&domain);
        panel.dns.set(&record.string("/proof_record/name"), "TXT", &[&record.string("/proof_record/value")]);
        north.api.post(&format!("{domain}/proof"), Value::Null).assert_ok();
        let hosts = [format!("relay.example:{}", panel.server_port())];
        north
            .api
            .put(&format!("{domain}/route"), json!({ "hosts": hosts, "tls": "opportunistic" }))
            .assert_ok();
        format!("{domain}/mailboxes?force=true")
    });
    let joined = json!({ "addresses": ["it"], "aliases": { "it": ["ceo"] } });
    let try_list = |path: &str| north.api.put(&format!("{path}&dry_run=true"), joined.clone());
    for path in [&waiting, &delivered, &quiet] {
        try_list(path).assert_ok();
    }

    panel.api().on(2).get("/customers").assert_ok();
    said(&panel, "route pause waiting.example --because test");
    panel.stranger(2).send_as(STRANGER, "ceo@waiting.example").unwrap();
    north.api.put(&waiting, joined.clone()).assert_status(403).assert_text("Only the customer");
    said(&panel, "route resume waiting.example");

    // The message is gone long before its count is replicated.
    panel.stranger(2).send_as(STRANGER, "boss@delivered.example").unwrap();
    panel.wait_mail("boss@delivered.example", 0);
    panel.nodes.wait_drained();
    try_list(&delivered).assert_status(403);
    north.api.put(&delivered, json!({ "addresses": ["it", "ceo"] })).assert_ok();
    try_list(&quiet).assert_ok();

    // An orderly restart loses no count, but a crash may.
    panel.nodes.stop(2);
    wait_for("the refusal", || try_list(&quiet).body.contains("cannot tell whether"));
    panel.nodes.start(2);
    wait_for("the right", || try_list(&quiet).status == 200);
    panel.nodes.kill(2);
    panel.nodes.start(2);
    let has_ended = || try_list(&quiet).body.contains("only without its aliases");
    wait_for("the end of the right", has_ended);
    panel.nodes.stop(2);
    panel.nodes.start(2);
    wait_for("the crash to be remembered", has_ended);
}

#[test]
fn p5_a_former_reseller_keeps_only_what_the_customer_chose() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let north = panel.reseller("North IT", "owner");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let admin = panel.administrator(&acme);
    let own = panel.key(&admin, &[]);
    panel.resell(&acme, &north);
    panel.dkim_key(&acme.domain_path);
    let credential = |api: &Api, name: &str| {
        let made = api.post(&format!("{}/credentials", acme.path), json!({ "name": name })).assert_ok();
        Login { user: made.string("/id"), password: made.string("/password") }
    };
    let logins =
        [credential(&north.api, "Spare"), credential(&north.api, "Exchange"), credential(&own, "Ours")];
    let told = [1, 2].map(|index| panel.wait_mail(&admin.address, index).body).concat();
    assert_has(&told, &["owner@people.example", "\"Spare\"", "\"Exchange\""]);
    let contacts = format!("{}/notices", acme.path);
    own.patch(&contacts, json!({ "addresses": ["it@people.example"] })).assert_ok();
    north
        .api
        .patch(&contacts, json!({ "addresses": ["it@people.example", "noc@north.example"] }))
        .assert_ok();

    let terms = format!("{}/reseller", acme.path);
    north.api.patch(&terms, json!({ "id": "", "keep": ["all"] })).assert_status(403);
    own.patch(&terms, json!({ "id": "", "keep": ["nothing"] })).assert_status(422);
    let page = admin.browser.open(&format!("{}/settings/reseller", acme.path));
    let south = panel.reseller("South IT", "south");
    let question = admin.browser.submit(page.form("Move").set("reseller", &south.id));
    assert_has(&question.text(), &["\"Spare\"", "\"Exchange\"", "noc@north.example"]);
    assert!(!question.text().contains("\"Ours\"") && !question.text().contains("it@people.example"));
    admin.browser.submit(question.form("Move").with("keep", &logins[1].user)).assert_text("South IT");
    own.on(1).get(&terms).assert_ok();
    assert_eq!(logins.map(|it| Submitter::connect(&panel.nodes, 1).log_in(&it)), [535, 235, 235]);
    assert_eq!(own.get(&contacts).json()["addresses"], json!(["it@people.example"]));

    // An operator's move keeps nothing unasked, and the administrators hear of it.
    let later = credential(&south.api, "Later");
    assert_has(&said(&panel, "customer move acme.example --direct"), &["\"Later\""]);
    own.on(1).get(&terms).assert_ok();
    assert_eq!(Submitter::connect(&panel.nodes, 1).log_in(&later), 535);
    let told = [3, 4].map(|index| panel.wait_mail(&admin.address, index).body).concat();
    assert_has(&told, &["We have removed what it had set up"]);
}
