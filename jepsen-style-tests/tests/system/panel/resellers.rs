//! Resellers: their reach, the customer's say, defaults, brand and notices.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Api, Chromium, Mail, Panel, Person, Reseller, Tenant};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::{Value, json};

use super::notices::{restart_with_clocks, set_clocks};
use crate::authentication::said;
use crate::filter::assert_has;

const ANN: &str = "ann@acme.example";
/// A PNG file of one pixel, in base64.
const LOGO: &str =
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==";

/// Starts a cluster with a reseller and its filtered customer.
fn start() -> (Panel, Reseller, Tenant) {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let north = panel.reseller("North IT", "owner");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    panel.resell(&acme, &north);
    (panel, north, acme)
}

fn names(api: &Api, path: &str) -> Vec<String> {
    let page = api.get(path).assert_ok().json();
    page["items"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().into()).collect()
}

fn new_customer(name: &str) -> Value {
    let word = name.to_lowercase();
    json!({ "name": name, "domain": format!("{word}.example"), "administrator": format!("{word}@people.example") })
}

#[test]
fn a_reseller_and_each_technician_reach_only_their_own_customers() {
    let (panel, north, acme) = start();
    let south = panel.reseller("South IT", "south");
    let bay = north.api.post("/customers", new_customer("Bay")).string("/id");
    // A name that another reseller's customer has is not refused, which would give it away.
    let twin = south.api.post("/customers", new_customer("Bay")).string("/id");
    assert_eq!(names(&north.api, "/customers"), ["Acme", "Bay"]);
    assert_eq!(names(&north.api, "/usage"), ["Acme", "Bay"]);
    north.api.get(&format!("/customers/{twin}")).assert_status(404);
    let mut planted = new_customer("Planted");
    planted["reseller"] = south.id.as_str().into();
    north.api.post("/customers", planted).assert_status(422).assert_text("No reseller has this id");

    let limited =
        panel.colleague(&north, "tech", json!({ "role": "technician", "customers": [bay] })).browser;
    limited.open(&acme.path).assert_status(404);
    let form =
        limited.open("/customers/new").form_with("domain").set("name", "Cove").set("domain", "cove.example");
    limited.submit(form.set("administrator", "cove@people.example")).assert_ok();
    for path in ["/customers", "/usage/export"] {
        let text = limited.open(path).assert_text("Bay").assert_text("Cove").text();
        assert!(!text.contains("Acme"), "{text}");
    }
    assert!(limited.open("/customers?q=cove&open=1").path.contains("/domains"));

    assert_has(&said(&panel, "reseller list"), &[&format!("{}          3  North IT", north.id)]);
    assert_eq!(said(&panel, &format!("customer usage --csv --reseller {}", south.id)).lines().count(), 2);
    panel.api().delete(&south.path).assert_status(409).assert_text("Move the reseller's customers");
    assert_has(&said(&panel, &format!("customer move {twin} --direct")), &["has no reseller"]);
    panel.api().delete(&south.path).assert_ok();
    south.api.get("/customers").assert_status(401);
    assert!(south.owner.browser.open("/customers").path.starts_with("/login"));
}

#[test]
fn p5_the_customer_decides_what_its_reseller_reads_and_leaves_it_nothing() {
    let (panel, north, acme) = start();
    let admin = panel.administrator(&acme);
    let south = panel.reseller("South IT", "south");
    let list = format!("{}/quarantine", acme.path);
    let terms = format!("{}/reseller", acme.path);
    let text = format!("{list}/{}/text", panel.quarantine(ANN, "Biopsy"));
    let seen = |api: &Api| [&list, &text].map(|path| api.get(path).status);
    assert_eq!(seen(&north.api), [200, 403]);
    north.api.patch(&terms, json!({ "mail_access": "text" })).assert_status(403);
    north.api.patch(&terms, json!({ "id": south.id })).assert_status(403);

    // An account that the reseller invites is no way around that.
    let invited = json!({ "address": "straw@people.example", "role": "customer_admin" });
    let link = north.api.post(&format!("{}/people", acme.path), invited).string("/link");
    let straw = Person::accept(panel.browser(), &link, &acme.path, "straw@people.example");
    let straws_key = panel.key(&straw, &[]);
    assert_eq!(seen(&straws_key), [200, 403]);
    straw.let_reseller_see("text").assert_status(403);
    // Nor is the customer's DNS, which a reseller often runs.
    let straws = panel.person_path(&straw);
    assert_eq!(north.api.get(&straws).json()["confirmation_record"], Value::Null);
    for api in [&north.api, &straws_key] {
        let refused = api.post(&format!("{straws}/confirmation"), Value::Null);
        refused.assert_status(409).assert_text("Only a confirmed administrator");
    }
    let lent = json!({ "name": "Lent", "permissions": ["quarantine_view", "quarantine_read"] });
    let lent = panel.api_with(&north.api.post(&format!("{}/keys", acme.path), lent).string("/secret"));
    for (mail_access, statuses) in [("text", [200, 200]), ("none", [403, 403]), ("subjects", [200, 403])] {
        admin.let_reseller_see(mail_access).assert_ok();
        assert_eq!([seen(&north.api), seen(&lent)], [statuses; 2], "{mail_access}");
        assert_eq!(seen(&straws_key), [if mail_access == "text" { 200 } else { 403 }, 403], "{mail_access}");
    }
    let readings = panel.key(&admin, &[]).get(&format!("{}/activity?topic=staff_readings", acme.path));
    readings.assert_ok().assert_text("Read ");
    // Nor can either shut the owner out.
    let owner = panel.person_path(&admin);
    let demoted = json!({ "role": "domain_admin", "domains": [acme.domain] });
    for answer in [
        north.api.delete(&owner),
        north.api.post(&format!("{owner}/reset"), json!({})),
        north.api.patch(&owner, demoted),
    ] {
        answer.assert_status(409).assert_text("the customer's own administrators");
    }
    panel.api().delete(&owner).assert_status(409).assert_text("the last of the organization's own");
    let people = format!("{}/people", acme.path);
    let helpdesk =
        json!({ "address": "desk@people.example", "role": "domain_admin", "domains": [acme.domain] });
    let link = panel.key(&admin, &[]).post(&people, helpdesk).string("/link");
    let helpdesk =
        panel.person_path(&Person::accept(panel.browser(), &link, &acme.path, "desk@people.example"));
    north.api.patch(&helpdesk, json!({ "role": "customer_admin" })).assert_text("more rights");
    // An invitation that support sends again does not make the account the customer's.
    let again = json!({ "address": "again@people.example", "role": "customer_admin" });
    let again = format!("{people}/{}", north.api.post(&people, again).string("/person/id"));
    let link = panel.api().post(&format!("{again}/reset"), json!({})).string("/link");
    Person::accept(panel.browser(), &link, &acme.path, "again@people.example");
    north.api.post(&format!("{again}/confirmation"), Value::Null).assert_text("Only a confirmed");
    // Whoever runs the issuer gets into each linked account.
    for api in [&north.api, &straws_key] {
        let issuer = json!({ "issuer": "https://login.example", "client_id": "a", "client_secret": "b" });
        api.patch(&format!("{}/sso", acme.path), issuer).assert_status(403);
    }
    assert!(straws_key.delete(&owner).status >= 400);
    let activity = admin.browser.open(&format!("{}/activity", acme.path));
    activity.assert_text("owner@people.example").assert_text("Invited straw@people.example");

    let page =
        admin.browser.open(&format!("{}/settings/reseller", acme.path)).assert_text("owner@people.example");
    let question = admin
        .browser
        .submit(page.form("Move").set("reseller", &south.id))
        .assert_text("straw@people.example");
    admin.browser.submit(question.form("Move")).assert_text("South IT");
    assert_eq!(
        [&north.api, &lent, &straws_key, &south.api].map(seen),
        [[404; 2], [401; 2], [401; 2], [200, 403]]
    );
    assert!(names(&north.api, "/usage").is_empty());
    panel.key(&admin, &[]).patch(&terms, json!({ "id": "" })).assert_ok();
    assert_eq!(seen(&south.api), [404; 2]);
}

#[test]
fn p5_dns_confirms_none_of_a_resellers_people_and_the_first_administrator_is_told() {
    let panel = Panel::start();
    let north = panel.reseller("North IT", "owner");
    for (name, address, is_confirmed) in
        [("Bay", "bay@people.example", true), ("Cove", "Owner@people.example", false)]
    {
        let mut customer = new_customer(name);
        customer["administrator"] = address.into();
        let created = north.api.post("/customers", customer.clone());
        let scope = format!("/customers/{}", created.string("/id"));
        let first =
            Person::accept(panel.browser(), &created.string("/link"), &scope, &address.to_lowercase());
        let domain = format!("{scope}/domains/{}", customer["domain"].as_str().unwrap());
        let record = north.api.get(&domain);
        let key = panel.key(&first, &[]);
        panel.dns.set(&record.string("/proof_record/name"), "TXT", &[&record.string("/proof_record/value")]);
        key.post(&format!("{domain}/proof"), Value::Null).assert_ok();
        let account = panel.person_path(&first);
        assert_eq!(north.api.get(&account).json()["needs_confirmation"] == true, !is_confirmed, "{name}");
        if is_confirmed {
            assert_has(&panel.wait_mail(address, 1).header, &["Subject: An account was confirmed"]);
        } else {
            key.post(&format!("{account}/confirmation"), Value::Null).assert_text("belongs to the reseller");
        }
    }
}

#[test]
fn p5_a_resellers_accounts_stay_unconfirmed_while_the_owner_is_away() {
    let panel = Panel::start();
    let north = panel.reseller("North IT", "owner");
    let acme = panel.customer("Acme", "acme.example");
    panel.resell(&acme, &north);
    let spares = [("a", "customer_admin", vec![]), ("b", "quarantine_manager", vec![&acme.domain])].map(
        |(name, role, domains)| {
            let address = format!("{name}@people.example");
            let invited = json!({ "address": address, "role": role, "domains": domains });
            let link = north.api.post(&format!("{}/people", acme.path), invited).string("/link");
            panel.person_path(&Person::accept(panel.browser(), &link, &acme.path, &address))
        },
    );
    let stay_unconfirmed = || {
        for spare in &spares {
            north.api.post(&format!("{spare}/confirmation"), Value::Null).assert_text("Only a confirmed");
        }
    };
    stay_unconfirmed();
    let owner = panel.person_path(&panel.administrator(&acme));
    let link = panel.api().post(&format!("{owner}/reset"), json!({})).string("/link");
    stay_unconfirmed();
    north.api.delete(&owner).assert_status(409);
    north.api.patch(&format!("{}/reseller", acme.path), json!({ "id": "" })).assert_ok();
    assert_eq!(spares.map(|it| panel.api().get(&it).status), [404; 2]);
    panel.confirm(&Person::accept(panel.browser(), &link, &acme.path, &acme.administrator));
}

#[test]
fn p5_who_leaves_a_reseller_does_not_become_the_owner_of_its_customer() {
    let panel = Panel::start();
    let north = panel.reseller("North IT", "owner");
    let technician = panel.colleague(&north, "tech", json!({ "role": "technician" }));
    let mut customer = new_customer("Bay");
    customer["administrator"] = "tech@people.example".into();
    let created = north.api.post("/customers", customer);
    let scope = format!("/customers/{}", created.string("/id"));
    let placeholder =
        Person::accept(panel.browser(), &created.string("/link"), &scope, "tech@people.example");
    let placeholder = panel.person_path(&placeholder);
    north.api.delete(&panel.person_path(&technician)).assert_ok();
    north
        .api
        .post(&format!("{placeholder}/confirmation"), Value::Null)
        .assert_text("belongs to the reseller");

    let invited = json!({ "address": "bay@people.example", "role": "customer_admin" });
    let link = north.api.post(&format!("{scope}/people"), invited).string("/link");
    let first = panel.person_path(&Person::accept(panel.browser(), &link, &scope, "bay@people.example"));
    north.api.delete(&placeholder).assert_ok();
    north.api.post(&format!("{first}/reset"), json!({})).assert_status(409);
}

#[test]
fn p5_no_other_account_takes_the_place_of_the_first_administrator() {
    let panel = Panel::start();
    let north = panel.reseller("North IT", "owner");
    let created = north.api.post("/customers", new_customer("Bay"));
    let scope = format!("/customers/{}", created.string("/id"));
    // This is nearly always within the same second.
    let second = json!({ "address": "straw@people.example", "role": "customer_admin" });
    let link = north.api.post(&format!("{scope}/people"), second).string("/link");
    let straw = Person::accept(panel.browser(), &link, &scope, "straw@people.example");
    let first = Person::accept(panel.browser(), &created.string("/link"), &scope, "bay@people.example");
    panel.prove(&format!("{scope}/domains/bay.example"));
    let account = panel.person_path(&first);
    let demoted = json!({ "role": "quarantine_manager", "domains": ["bay.example"] });
    for api in [&north.api, &panel.key(&straw, &[])] {
        for answer in [
            api.patch(&account, demoted.clone()),
            api.delete(&account),
            api.post(&format!("{account}/reset"), json!({})),
        ] {
            std::assert_matches!(answer.status, 403 | 409, "{answer}");
        }
    }
    let straws = format!("{}/confirmation", panel.person_path(&straw));
    north.api.post(&straws, Value::Null).assert_text("Only a confirmed");
    panel.key(&first, &[]).delete(&account).assert_text("the last of the organization's own");
    let twin = json!({ "address": "bay@people.example", "role": "technician" });
    north.api.post(&format!("{}/people", north.path), twin).assert_ok();
    panel.confirm(&first);

    // A mistyped address and a placeholder make way for the administrator who has accepted.
    for (name, wrong) in [("Cove", "typo@people.example"), ("Dale", "owner@people.example")] {
        let mut customer = new_customer(name);
        let right = customer["administrator"].take();
        customer["administrator"] = wrong.into();
        let scope = format!("/customers/{}", north.api.post("/customers", customer).string("/id"));
        let people = format!("{scope}/people");
        let wrong = format!("{people}/{}", north.api.get(&people).string("/items/0/id"));
        let link =
            north.api.post(&people, json!({ "address": right, "role": "customer_admin" })).string("/link");
        let right = Person::accept(panel.browser(), &link, &scope, right.as_str().unwrap());
        north.api.delete(&wrong).assert_ok();
        north.api.post(&format!("{}/reset", panel.person_path(&right)), json!({})).assert_status(409);
    }

    // A first administrator who is not appointed yet, as in the data of earlier versions.
    let scope = format!("/customers/{}", north.api.post("/customers", new_customer("Fir")).string("/id"));
    let second = json!({ "address": "second@people.example", "role": "customer_admin" });
    let link = north.api.post(&format!("{scope}/people"), second).string("/link");
    let second = panel.person_path(&Person::accept(panel.browser(), &link, &scope, "second@people.example"));
    for address in ["fir@people.example", "second@people.example"] {
        let twin = json!({ "address": address, "role": "technician" });
        north.api.post(&format!("{}/people", north.path), twin).assert_ok();
    }
    north.api.post(&format!("{second}/reset"), json!({})).assert_status(409);

    // An account that was accepted while its address was the reseller's never becomes the first.
    let created = north.api.post("/customers", new_customer("Elm"));
    let people = format!("{}/people", north.path);
    let twin = north.api.post(&people, json!({ "address": "elm@people.example", "role": "technician" }));
    let scope = format!("/customers/{}", created.string("/id"));
    let first = Person::accept(panel.browser(), &created.string("/link"), &scope, "elm@people.example");
    north.api.delete(&format!("{people}/{}", twin.string("/person/id"))).assert_ok();
    let confirmation = format!("{}/confirmation", panel.person_path(&first));
    north.api.post(&confirmation, Value::Null).assert_text("belongs to the reseller");
}

#[test]
fn p5_a_customer_keeps_an_administrator_of_its_own() {
    let panel = Panel::start();
    let north = panel.reseller("North IT", "owner");
    let acme = panel.customer("Acme", "acme.example");
    let first = panel.administrator(&acme);
    let people = format!("{}/people", acme.path);
    let owner = panel.person_path(&first);
    let key = panel.key(&first, &[]);
    panel.resell(&acme, &north);
    let administrator =
        |name: &str| json!({ "address": format!("{name}@people.example"), "role": "customer_admin" });
    let link = north.api.post(&people, administrator("straw")).string("/link");
    Person::accept(panel.browser(), &link, &acme.path, "straw@people.example");
    let successor = key.post(&people, administrator("next")).string("/person/id");
    key.delete(&owner).assert_status(409).assert_text("the last of the organization's own");
    key.delete(&format!("{people}/{successor}")).assert_ok();

    // The reseller gives the owner's address to one of its own people, and then ends the management.
    let link = panel.api().post(&format!("{owner}/reset"), json!({})).string("/link");
    let again = Person::accept(panel.browser(), &link, &acme.path, &acme.administrator);
    let twin = json!({ "address": acme.administrator, "role": "technician" });
    north.api.post(&format!("{}/people", north.path), twin).assert_ok();
    panel.key(&again, &[]).post(&format!("{owner}/reset"), json!({})).assert_status(409);
    panel.confirm(&again);
    let supports = panel.api().post(&people, administrator("second")).string("/person/id");
    north.api.patch(&format!("{}/reseller", acme.path), json!({ "id": "" })).assert_ok();
    panel.api().get(&format!("{people}/{supports}")).assert_ok();
    assert!(!panel.api().get(&people).assert_text(&acme.administrator).body.contains("straw@"));
}

#[test]
fn p5_a_reseller_keeps_no_way_to_mail_that_it_may_no_longer_redirect() {
    let panel = Panel::start_with_every_feature(&|_, text| {
        text.replace(jepsen_style_tests::panel::STAFF_MAY_ROUTE, "")
    });
    let north = panel.reseller("North IT", "owner");
    let acme = panel.customer("Acme", "acme.example");
    let admin = panel.administrator(&acme);
    let set_relay = |api: &Api, host: &str| {
        let relay = json!({ "hosts": [format!("{host}:{}", panel.server_port())], "tls": "opportunistic" });
        api.put(&format!("{}/route", acme.domain_path), relay).assert_ok();
    };
    set_relay(&panel.key(&admin, &[]), "relay.example");
    let mailboxes = format!("{}/mailboxes?force=true", acme.domain_path);
    panel.api().post(&mailboxes, json!({ "addresses": ["ann"] })).assert_ok();
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    panel.resell(&acme, &north);
    north.api.delete(&format!("{}?force=true", acme.domain_path)).assert_status(403);

    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    admin.let_reseller_see("text").assert_ok();
    set_relay(&north.api, "other.example");
    let intruder = panel.mailbox_user(ANN);
    set_relay(&north.api, "relay.example");
    assert!(!intruder.open("/").path.starts_with("/login"));
    admin.let_reseller_see("subjects").assert_ok();
    assert!(intruder.open("/").path.starts_with("/login"));
}

#[test]
fn p5_whoever_sees_no_mail_sees_no_suspended_sender() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let north = panel.reseller("North IT", "owner");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.resell(&acme, &north);
    panel.administrator(&acme).let_reseller_see("none").assert_ok();
    panel.dkim_key(&acme.domain_path);
    panel.limit(&acme, json!({ "sender_per_hour": 1 }));
    let mut client = panel.credential(&acme, json!({})).connect(&panel.nodes, 1);
    (0..3).for_each(|_| drop(client.send_as("lawyer@acme.example", "bob@far.example")));
    let suspension = format!("{}/suspensions/{}", acme.path, panel.wait_suspension(&acme));
    let unmarked = panel.key(&panel.staff("unmarked", &["--superuser"]), &[]);
    for api in [&north.api, &unmarked] {
        // The answer must not confirm a guess.
        let guess = format!("{}/suspensions/{}", acme.path, "0".repeat(20));
        assert_eq!(api.get(&suspension).assert_status(403).body, api.get(&guess).body);
        assert_eq!(api.get(&format!("{}/sending", acme.domain_path)).string("/suspensions/0/id"), "");
    }
    let [list, activity] = ["suspensions", "activity"].map(|it| format!("{}/{it}", acme.path));
    for path in [list, activity, format!("{}/sending", acme.domain_path)] {
        panel.api().get(&path).assert_text("lawyer@");
        for api in [&north.api, &unmarked] {
            assert!(!api.get(&path).assert_ok().body.contains("lawyer@"), "{path}");
        }
    }
    let page = panel.staff("help", &["--support"]).browser.open(&format!("{}/sending", acme.domain_path));
    assert!(!page.assert_text("within an hour").body.contains("lawyer@"));
}

#[test]
fn p5_only_staff_mark_a_resellers_people_and_the_evidence_lists_them() {
    let (panel, north, acme) = start();
    let admin = panel.administrator(&acme);
    let people = format!("{}/people", north.path);
    let marked = panel.colleague(&north, "marked", json!({ "role": "reseller_admin" }));
    panel.api().patch(&acme.path, json!({ "restricted": true })).assert_ok();
    marked.browser.open(&acme.path).assert_status(404);
    let person = format!("{people}/{}", north.api.get(&format!("{people}?q=marked")).string("/items/0/id"));
    let mark = |code: String| json!({ "us_person": true, "code": code });
    north.api.patch(&person, mark(north.owner.totp.next_code())).assert_status(403);
    panel.api().patch(&person, mark(panel.superuser().totp.next_code())).assert_ok();
    let browser = panel.browser();
    marked.log_in(&browser).assert_ok();
    browser.open(&acme.path).assert_ok();
    north.api.get(&acme.path).assert_status(404);

    // Neither may the bearer pass the mark on, nor a colleague take the account over.
    let form =
        browser.open(&format!("{people}/new")).form_with("address").set("address", "friend@people.example");
    browser.submit(form.with("us_person", "on")).assert_status(403);
    north.api.post(&format!("{person}/reset"), json!({})).assert_status(403);
    let evidence = panel.key(&admin, &[]).get(&format!("{}/evidence", acme.path)).assert_ok().body;
    assert_has(&evidence, &["North IT manages this customer", "marked@people.example"]);
    assert!(!evidence.contains("owner@people.example"));
    north.api.delete(&person).assert_ok();
    assert!(browser.open(&acme.path).path.starts_with("/login"));
}

#[test]
fn defaults_and_senders_apply_until_the_customer_has_its_own() {
    let (panel, north, acme) = start();
    let filter = format!("{}/filter", acme.domain_path);
    let set_defaults = |score: f64, days: u32, expected: Value| {
        north
            .api
            .patch(&north.path, json!({ "defaults": { "quarantine_at": score, "quarantine_days": days } }))
            .assert_ok();
        wait_for("the defaults", || {
            let now = panel.api().get(&filter).json();
            json!([now["quarantine_at"].as_f64(), now["quarantine_days"]]) == expected
        });
    };
    set_defaults(5.0, 20, json!([5.0, 20]));
    set_defaults(6.0, 15, json!([6.0, 20]));
    [7, 6].into_iter().for_each(|score| panel.set_filter(&acme, json!({ "quarantine_at": score })));
    set_defaults(4.0, 30, json!([6.0, 30]));
    let browser = &north.owner.browser;
    browser.submit(browser.open(&filter).form("Use the defaults")).assert_ok();
    assert_eq!(panel.api().get(&filter).json()["quarantine_at"].as_f64(), Some(4.0));
    north.api.patch(&north.path, json!({ "defaults": { "quarantine_days": 1 } })).assert_status(422);

    let is_taken = || {
        panel.api().on(1).get("/customers").assert_ok();
        panel.stranger(1).send(STRANGER, ANN, &letter(ANN, "Hello", "Hello")).is_ok()
    };
    north
        .api
        .post(&format!("{}/senders", north.path), json!({ "sender": "far.example", "action": "block" }))
        .assert_ok();
    assert!(!is_taken());
    let own = format!("{}/senders", acme.domain_path);
    browser.open(&own).assert_text("far.example");
    panel.api().post(&own, json!({ "sender": STRANGER, "action": "allow" })).assert_ok();
    assert!(is_taken());
    panel.api().delete(&format!("{own}/{STRANGER}")).assert_ok();
    assert!(!is_taken());
    let south = panel.reseller("South IT", "south");
    south.api.patch(&south.path, json!({ "defaults": { "viruses": "refuse" } })).assert_ok();
    panel.resell(&acme, &south);
    assert!(is_taken());
    wait_for("the new default", || panel.api().get(&filter).json()["viruses"] == "refuse");
    let kept = panel.api().get(&filter).json();
    assert_eq!(json!([kept["quarantine_at"].as_f64(), kept["quarantine_days"]]), json!([4.0, 30]));
}

#[test]
fn the_brand_stands_as_text_on_the_customers_pages_and_mail() {
    let (panel, north, acme) = start();
    let brand = json!({ "name": "North & <b>Sons</b>", "support": "help@north.example", "logo": LOGO });
    north.api.patch(&north.path, brand).assert_ok();
    north.api.patch(&north.path, json!({ "logo": "PHN2Zy8+" })).assert_status(422).assert_text("PNG or JPEG");
    panel.quarantine(ANN, "<img src=https://far.example/x>");
    let digest = panel.digest(&acme, ANN);
    assert_has(&digest.header, &["From: \"North & <b>Sons</b>\" <"]);
    assert_has(&digest.body, &["help@north.example"]);
    assert_has(
        &digest.html,
        &["North &amp; &lt;b&gt;Sons", "help@north.example", "&lt;img", ">Review and release</a>"],
    );
    let targets =
        |name: &str| Vec::from_iter(digest.html.split(name).skip(1).filter_map(|it| it.split('"').next()));
    assert_eq!(targets(" src=\""), ["cid:logo@notice.invalid"]);
    assert!(targets(" href=\"").iter().all(|it| digest.body.contains(it)) && !digest.html.contains("url("));

    let admin = panel.administrator(&acme).browser;
    for page in [panel.browser().open(&digest.link()), admin.open("/")] {
        assert_has(&page.body, &["North &amp; &lt;b&gt;Sons", "help@north.example", "/logo?reseller="]);
    }
    let logo = panel.browser().open(&north.api.get(&north.path).string("/logo"));
    assert_eq!(logo.header("content-type"), Some("image/png"));
    said(&panel, "customer move acme.example --direct");
    assert!(!admin.open("/").body.contains("north.example"));
}

#[test]
fn an_outage_puts_a_customer_first_and_is_told_to_those_who_serve_it() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    let north = panel.reseller("North IT", "owner");
    let zeta = panel.relayed_customer("Zeta", "zeta.example", &["ann"]);
    panel.resell(&zeta, &north);
    let bay = north.api.post("/customers", new_customer("Bay")).string("/id");
    panel.colleague(&north, "elsewhere", json!({ "role": "technician", "customers": [bay] }));
    panel.colleague(&north, "spared", json!({ "role": "technician", "notices": false }));
    panel.nodes.wait_drained();
    let outside = Customer::start();
    panel.nodes.route("people.example", outside.address());
    panel.server.set_down(true);
    super::log::send(&panel, 1, "ann@zeta.example").unwrap();
    wait_for("the trouble", || names(&north.api, "/customers") == ["Zeta", "Bay"]);
    assert_eq!(names(panel.api(), "/customers?state=trouble"), ["Zeta"]);
    let page = north.owner.browser.open(&format!("{}/queue", zeta.domain_path));
    assert!(!page.assert_text("1 message is safe with us until").text().to_lowercase().contains("node"));
    set_clocks(&panel, 1);
    wait_for("the notice", || outside.count() > 0);
    let [notice] = &outside.taken()[..] else { panic!("{:?}", outside.commands()) };
    assert_eq!(notice.recipient, "owner");
    assert_has(&Mail::parse(&notice.octets).header, &["Subject: Zeta: Mail for zeta.example is waiting"]);
}

#[test]
fn a_technician_works_with_the_mouse_in_chromium() {
    walk("mouse");
}

#[test]
fn a_technician_works_with_the_keyboard_at_320_px_in_chromium() {
    walk("keyboard");
}

/// `browser/technician.py` has the steps.
fn walk(device: &str) {
    let Some(chromium) = Chromium::find() else { return };
    let (mut panel, north, acme) = start();
    for n in 1..29 {
        let tenant = panel.customer(&format!("Clinic {n:02}"), &format!("clinic{n}.example"));
        panel.resell(&tenant, &north);
        panel.relay_mailboxes(&tenant, &["desk"]);
        panel.stranger(1).send_as(STRANGER, &format!("desk@{}", tenant.domain)).unwrap();
    }
    let valley = panel.relayed_customer("Valley Hospital", "valley.example", &["ward"]);
    panel.resell(&valley, &north);
    panel.quarantine(ANN, "Your results");
    let technician = panel.colleague(&north, "tech", json!({ "role": "technician" }));
    panel.nodes.wait_drained();
    // Nothing listens at this address.
    panel.nodes.route(&valley.domain, "127.0.0.1:9");
    (0..4).for_each(|_| drop(panel.stranger(1).send_as(STRANGER, "ward@valley.example").unwrap()));
    wait_for("the trouble", || names(&north.api, "/customers?state=trouble").len() == 1);
    chromium.run(
        &mut panel,
        "technician.py",
        json!({ "device": device, "cookies": technician.browser.cookies() }),
    );
    assert_has(&panel.wait_mail(ANN, 0).header, &["Your results"]);
    assert_eq!(names(&north.api, "/customers").len(), 31);
    panel.api().get(&format!("{}/activity", acme.path)).assert_text("tech@people.example");
}

/// `examples/keep` has written the archive.
#[test]
fn p1_the_directories_of_level_27_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack("feature-27", dns.address());
    let panel = Panel::start_archived_filter(nodes, dns);
    let api = panel.key(&panel.staff("auditor", &["--superuser", "--us-person"]), &[]);
    let north = api.get("/resellers").json()["items"][0].take();
    assert_eq!(
        [&north["name"], &north["customer_count"], &north["defaults"]["quarantine_days"]],
        [&json!("North IT"), &json!(1), &json!(20)]
    );
    let path = format!("/resellers/{}", north["id"].as_str().unwrap());
    let acme = api.get(&format!("{path}/customers")).string("/items/0/id");
    assert_eq!(api.get(&format!("{path}/people?q=tech")).json()["items"][0]["customers"], json!([acme]));
    assert_eq!(api.get(&format!("/customers/{acme}/reseller")).string("/mail_access"), "subjects");
    assert_eq!(
        api.get(&format!("/customers/{acme}/domains/acme.example/filter")).json()["quarantine_days"],
        20
    );
    assert_has(&panel.stranger(1).send_as("a@pest.example", ANN).unwrap_err(), &["blocked sender"]);
}
