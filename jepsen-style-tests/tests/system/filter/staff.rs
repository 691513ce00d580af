//! What our staff see of a customer's mail, and what is left when nobody can be told.

use jepsen_style_tests::panel::filter::STRANGER;
use jepsen_style_tests::panel::{Api, PEOPLE, Panel, Person};
use jepsen_style_tests::peers::odd_scanner::SUSPICIOUS;
use serde_json::{Value, json};

use super::people::clinic;
use super::{ANN, Site, assert_has, virus};
use crate::authentication::said;

#[test]
fn staff_read_mail_only_with_the_mark_and_a_consent_that_they_cannot_give_themselves() {
    let (panel, acme) = clinic(&["ann"]);
    let admin = panel.administrator(&acme);
    let item = format!("{}/quarantine/{}", acme.path, panel.quarantine(ANN, "Biopsy"));
    let settings = format!("{}/settings", acme.path);
    let staff = [
        &["--support"][..],
        &["--superuser"],
        &["--support", "--us-person"],
        &["--superuser", "--us-person"],
    ];
    let staff =
        Vec::from_iter(staff.iter().zip(0..).map(|(flags, n)| panel.staff(&format!("staff{n}"), flags)));
    let sees = |person: &Person| {
        let page = person.browser.open(&item).body;
        [page.contains("Biopsy"), page.contains(SUSPICIOUS)].iter().filter(|it| **it).count()
    };
    admin.browser.submit(admin.browser.open(&settings).form("Allow access")).assert_ok();
    assert_eq!(Vec::from_iter(staff.iter().map(sees)), [0, 0, 1, 1]);
    assert!(
        !staff[1]
            .browser
            .open(&format!("{}/activity", acme.path))
            .assert_text("Viewed")
            .body
            .contains(STRANGER)
    );
    panel.api().get(&format!("{item}/text")).assert_status(403);

    // Neither a key nor an invitation leads around the consent.
    let consent = json!({ "content_access_days": 1 });
    for api in [panel.api(), &panel.key(&admin, &[])] {
        api.patch(&acme.path, consent.clone()).assert_status(403);
    }
    let invited_by = |inviter: &Person, name: &str| {
        let invitee = json!({ "address": format!("{name}@{PEOPLE}"), "role": "customer_admin" });
        let answer = panel.key(inviter, &[]).post(&format!("{}/people", acme.path), invitee).assert_ok();
        let person =
            Person::accept(panel.browser(), &answer.string("/link"), &acme.path, &format!("{name}@{PEOPLE}"));
        (person, format!("{}/people/{}", acme.path, answer.string("/person/id")))
    };
    let [(unmarked, _), (marked, account)] =
        [(1, "a"), (3, "b")].map(|(n, name)| invited_by(&staff[n], name));
    let (further, _) = invited_by(&marked, "c");
    assert_eq!([&unmarked, &marked, &further].map(sees), [0, 1, 1]);
    let allow = admin.browser.open(&settings).form("Allow reading");
    let own_token = marked.browser.open(&settings).form("Save").value("form_token").unwrap().to_owned();
    marked
        .browser
        .submit(allow.clone().without("form_token").with("form_token", &own_token))
        .assert_status(403);
    marked.browser.submit(marked.browser.open(&account).form("Confirm the account"));
    assert_eq!(sees(&marked), 1);
    admin
        .browser
        .submit(admin.browser.open(&account).form("Confirm the account"))
        .assert_text("is confirmed");
    panel.confirm(&further);
    assert_eq!([&marked, &further].map(sees), [2, 2]);

    let page = admin.browser.submit(allow).assert_ok();
    assert_eq!(Vec::from_iter(staff.iter().map(sees)), [0, 0, 2, 2]);
    let told = [1, 2].map(|index| panel.wait_mail(&admin.address, index).body).concat();
    assert!(staff[2..].iter().all(|it| told.contains(&it.address)) && !told.contains("Biopsy"), "{told}");
    // Its entry in the activity begins with the same verb, but it shows no message.
    panel.api().get(&format!("{}/feed", acme.path)).assert_ok();
    let evidence = panel.api().get(&format!("{}/evidence", acme.path)).body;
    assert_has(
        &evidence,
        &["Our staff read 2 quarantined messages", "1 address can log in", "0 of 3 nodes need the customer"],
    );
    let metrics = String::from_iter((1..=3).filter_map(|id| panel.nodes.metrics(id)));
    let counts = metrics.lines().filter_map(|it| it.split_once("{event=\"staff_reading\"} "));
    assert_eq!(counts.map(|it| it.1.parse::<u32>().unwrap()).sum::<u32>(), 2);
    admin.browser.submit(page.form("End reading access now")).assert_ok();
    assert_eq!(sees(&staff[3]), 1);
}

#[test]
fn a_server_that_staff_have_chosen_gets_them_no_earlier_mail() {
    let (panel, acme) = clinic(&["ann"]);
    let staff = panel.api();
    let admin = panel.key(&panel.administrator(&acme), &[]);
    let [first, second] = ["Biopsy", "Scan"]
        .map(|it| format!("{}/quarantine/{}/recover", acme.path, panel.quarantine(ANN, it)));
    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    let route =
        |host| json!({ "hosts": [format!("{host}:{}", panel.server_port())], "tls": "opportunistic" });
    staff.put(&format!("{}/route", acme.domain_path), route("other.example")).assert_ok();
    staff.post(&first, Value::Null).assert_status(403).assert_text("who may read the message");
    let list = format!("{}/quarantine", acme.path);
    let intruder = panel.mailbox_user(ANN);
    assert!(!intruder.open(&list).assert_ok().body.contains("Biopsy"));
    admin.put(&format!("{}/route", acme.domain_path), route("relay.example")).assert_ok();
    assert!(intruder.open(&list).path.starts_with("/login"));
    panel.mailbox_user(ANN).open(&list).assert_text("Biopsy");
    admin.post(&first, Value::Null).assert_ok();
    said(&panel, "route pause acme.example --because move");
    staff.post(&second, Value::Null).assert_ok();
    staff.put(&format!("{}/route", acme.domain_path), route("other.example")).assert_text("may still wait");
}

#[test]
fn where_routing_needs_consent_staff_have_no_way_to_a_customers_new_mail() {
    let panel = Panel::start_with_every_feature(&|_, text| {
        text.replace(jepsen_style_tests::panel::STAFF_MAY_ROUTE, "")
    });
    let [acme, rival] = ["acme", "rival"].map(|name| panel.customer(name, &format!("{name}.example")));
    let second = panel.domain(&acme, "second.example");
    let admin = panel.administrator(&acme);
    let staff = panel.api();
    let own = panel.key(&admin, &[]);
    let relay =
        json!({ "hosts": [format!("relay.example:{}", panel.server_port())], "tls": "opportunistic" });
    let set_relay = |api: &Api| api.put(&format!("{}/route", acme.domain_path), relay.clone());
    let set_alias = |api: &Api, main: Value| api.patch(&second, json!({ "alias_of": main }));
    set_relay(&own).assert_ok();
    set_relay(staff).assert_status(403).assert_text("Only the customer");
    set_alias(staff, json!("acme.example")).assert_status(403);
    set_alias(&own, json!("acme.example")).assert_ok();
    set_alias(staff, Value::Null).assert_status(403);
    set_alias(&own, Value::Null).assert_ok();

    let invitee = json!({ "address": format!("mine@{PEOPLE}"), "role": "customer_admin" });
    let link = staff.post(&format!("{}/people", acme.path), invitee).assert_ok().string("/link");
    let invited = Person::accept(panel.browser(), &link, &acme.path, &format!("mine@{PEOPLE}"));
    set_relay(&panel.key(&invited, &[])).assert_status(403).assert_text("must confirm your account");

    invited.browser.open(&format!("{}/relay", acme.domain_path)).assert_text("must confirm your account");
    staff
        .post(&format!("{}/mailboxes?force=true", acme.domain_path), json!({ "addresses": ["ann", "me"] }))
        .assert_ok();
    let join = json!({ "aliases": ["ann"], "same_person": true });
    staff.put(&format!("{}/mailboxes/me/holder", acme.domain_path), join).assert_status(403);

    // Neither a customer's domain nor one that customers write to goes to another without its record.
    for name in ["acme.example", "hospital.example"] {
        let claim = staff.post(&format!("{}/domains", rival.path), json!({ "name": name })).assert_ok();
        let assign =
            || staff.post(&format!("{}/domains/{name}/assignment", rival.path), json!({ "take_over": true }));
        assign().assert_text("only with its TXT record");
        if name == "hospital.example" {
            panel.dns.set(
                &claim.string("/proof_record/name"),
                "TXT",
                &[&claim.string("/proof_record/value")],
            );
            assert_eq!(assign().assert_ok().json()["proven"], true);
        }
    }

    let settings =
        admin.browser.open(&format!("{}/settings", acme.path)).assert_text("can also change where");
    admin.browser.submit(settings.form("Allow reading")).assert_ok();
    set_relay(staff).assert_ok();
    set_relay(&panel.key(&panel.staff("unmarked", &["--superuser"]), &[])).assert_status(403);
    staff.get(&format!("{}/evidence", acme.path)).assert_text("3 of 3 nodes need the customer");
}

#[test]
fn a_login_at_a_domain_of_staff_gains_no_earlier_mail_when_that_becomes_an_alias() {
    let (panel, acme) = clinic(&["ann"]);
    panel.quarantine(ANN, "Biopsy");
    panel.dns.set("other.example", "A", &["127.0.0.1"]);
    let staff = panel.api();
    let admin = panel.key(&panel.administrator(&acme), &[]);
    let route = |hosts: &[&str]| {
        let hosts = Vec::from_iter(hosts.iter().map(|it| format!("{it}:{}", panel.server_port())));
        json!({ "hosts": hosts, "tls": "opportunistic" })
    };
    // Staff come last, because their redirection would cover the other cases.
    for name in ["one", "two", "cli", "removed", "own"] {
        let api = if name == "own" { staff } else { &admin };
        let own = panel.domain(&acme, &format!("{name}.example"));
        staff.put(&format!("{own}/route"), route(&["other.example", "relay.example"])).assert_ok();
        staff.post(&format!("{own}/mailboxes?force=true"), json!({ "addresses": ["ann"] })).assert_ok();
        staff.patch(&own, json!({ "mailbox_login": true })).assert_ok();
        let intruder = panel.mailbox_user(&format!("ann@{name}.example"));
        let domain = format!("{name}.example");
        if name == "removed" {
            panel.nodes.insist(&["route", "remove", &domain]);
        }
        match name {
            "two" => {}
            "one" | "own" => drop(api.put(&format!("{own}/route"), route(&["relay.example"])).assert_ok()),
            _ => panel.nodes.set_route(&domain, &["--to", &format!("relay.example:{}", panel.server_port())]),
        }
        api.patch(&own, json!({ "alias_of": "acme.example" })).assert_ok();
        assert!(!intruder.open(&format!("{}/quarantine", acme.path)).body.contains("Biopsy"), "{name}");
    }
}

#[test]
fn a_first_invitation_gives_staff_no_mail() {
    let (panel, _) = clinic(&["ann"]);
    // What happens to a new customer, in its order, and whether its first account then reads mail.
    let histories = [
        ("accept prove", true),
        ("prove accept", false),
        ("accept assign", false),
        ("assign accept", false),
        ("accept invite prove", false),
        ("accept assign prove-another", false),
    ];
    for (n, (history, may_read)) in histories.into_iter().enumerate() {
        let tenant = panel.unproven_customer("Lab", &format!("lab{n}.example"), false);
        let mut first = None;
        for step in history.split(' ') {
            match step {
                "accept" => {
                    let link = panel.invitation(&tenant);
                    first = Some(Person::accept(panel.browser(), &link, &tenant.path, &tenant.administrator));
                }
                "invite" => drop(panel.invite(&tenant.path, "second", "customer_admin", &[])),
                "assign" => drop(
                    panel.api().post(&format!("{}/assignment", tenant.domain_path), json!({})).assert_ok(),
                ),
                "prove" => panel.prove(&tenant.domain_path),
                _ => drop(panel.domain(&tenant, &format!("other{n}.example"))),
            }
        }
        panel.relay_mailboxes(&tenant, &["ann"]);
        panel.turn_filter_on(&tenant);
        let item = panel.quarantine(&format!("ann@{}", tenant.domain), "Biopsy");
        let page = first.unwrap().browser.open(&format!("{}/quarantine/{item}", tenant.path)).assert_ok();
        assert_eq!(page.body.contains(SUSPICIOUS), may_read, "{history}");
    }
}

#[test]
fn staff_cannot_make_a_domain_of_their_own_confirm_accounts() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let staff = panel.api();
    let histories =
        ["plant prove", "prove plant remove", "prove plant remove claim remove", "prove plant assign"];
    for (n, history) in histories.into_iter().enumerate() {
        let tenant = panel.unproven_customer("Lab", &format!("lab{n}.example"), false);
        let claim =
            |path: &str| staff.post(&format!("{path}/domains"), json!({ "name": tenant.domain })).assert_ok();
        for step in history.split(' ') {
            match step {
                "plant" => drop(panel.domain(&tenant, &format!("a-staff{n}.example"))),
                "prove" => panel.prove(&tenant.domain_path),
                "remove" => drop(staff.delete(&format!("{}?force=true", tenant.domain_path)).assert_ok()),
                "claim" => drop(claim(&tenant.path)),
                _ => {
                    let other = panel.unproven_customer("Other", "other.example", false).path;
                    claim(&other);
                    let assignment = format!("{other}/domains/{}/assignment", tenant.domain);
                    staff.post(&assignment, json!({ "take_over": true })).assert_ok();
                }
            }
        }
        let id = panel.invite(&tenant.path, &format!("mine{n}"), "customer_admin", &[]).string("/person/id");
        let record = staff.get(&format!("{}/people/{id}", tenant.path)).json()["confirmation_record"].take();
        // A customer that has lost its first domain has none that confirms.
        let expected = (history == "plant prove").then_some(true);
        assert_eq!(record["name"].as_str().map(|it| it.ends_with(&tenant.domain)), expected, "{history}");
    }
}

#[test]
fn only_an_operator_gives_a_customer_another_confirming_domain() {
    let (panel, acme) = clinic(&["ann"]);
    let admin = panel.administrator(&acme);
    let own = panel.key(&admin, &[]);
    let settings = || admin.browser.open(&format!("{}/settings", acme.path));
    panel.domain(&acme, "staff.example");
    settings().assert_text("DNS of acme.example can");
    let removed = own.delete(&format!("{}?force=true", acme.domain_path)).assert_ok();
    assert_has(&super::people::warnings(&removed), &["No DNS record can confirm"]);
    assert!(!settings().text().contains("DNS of "));
    assert_has(&said(&panel, "customer confirming-domain staff.example"), &["now confirms"]);
    settings().assert_text("DNS of staff.example can");
}

#[test]
fn staff_cannot_take_the_place_of_an_administrator_unseen() {
    let (panel, acme) = clinic(&["ann"]);
    let staff = panel.api();
    let admin = panel.administrator(&acme);
    let people = format!("{}/people", acme.path);
    let address = format!("bob@{PEOPLE}");
    let item = panel.quarantine(ANN, "Biopsy");
    let accept = |link: String| Person::accept(panel.browser(), &link, &acme.path, &address);
    let invited = staff.post(&people, json!({ "address": address, "role": "customer_admin" })).assert_ok();
    let account = format!("{people}/{}", invited.string("/person/id"));
    accept(invited.string("/link"));
    let confirmation = admin.browser.open(&account).form("Confirm the account");
    accept(staff.post(&format!("{account}/reset"), json!({})).assert_ok().string("/link"));
    let refused = admin.browser.submit(confirmation).assert_text("Ask its owner again");
    admin.browser.submit(refused.form("Confirm the account"));
    assert_eq!(staff.get(&account).json()["needs_confirmation"], true, "it was reset after the check");

    panel.allow_reading(&acme, &admin);
    let id = staff.get(&format!("{people}?q={}", admin.address)).string("/items/0/id");
    let demotion = json!({ "role": "quarantine_manager", "domains": ["acme.example"] });
    staff.patch(&format!("{people}/{id}"), demotion).assert_ok();
    staff
        .get(&format!("{}/quarantine/{item}/text", acme.path))
        .assert_status(403)
        .assert_text("could be notified");
}

#[test]
fn a_removed_administrator_has_no_way_back() {
    let (panel, acme) = clinic(&["ann"]);
    let admin = panel.administrator(&acme);
    let people = format!("{}/people", acme.path);
    panel.person(&acme, "other", "customer_admin", &[]);
    let invitee = json!({ "address": format!("private@{PEOPLE}"), "role": "customer_admin" });
    let link = panel.key(&admin, &[]).post(&people, invitee).string("/link");
    panel.browser().open(&link).assert_ok();
    let id = panel.api().get(&format!("{people}?q={}", admin.address)).string("/items/0/id");
    let removed = panel.api().delete(&format!("{people}/{id}")).assert_status(204);
    assert_has(removed.header("warnings").unwrap(), &["1 API key", "1 open invitation"]);
    panel.browser().open(&link).assert_status(404);
    assert_eq!(panel.api().get(&format!("{people}?q=private")).string("/items/0/state"), "invitation_ended");
}

#[test]
fn a_virus_is_told_and_without_an_administrator_the_postmaster_hears() {
    let Some(site) = Site::start() else { return };
    let Site { panel, acme, .. } = &site;
    site.set(json!({ "users": { "recover": "ask" } }));
    site.expect(&virus(), "quarantined as virus");
    let digest = panel.digest(acme, "postmaster@acme.example").body;
    assert!(digest.contains("1 new message") && !digest.contains(STRANGER), "{digest}");
    panel.quarantine(ANN, "Results");
    let browser = panel.browser();
    let link = panel.digest(acme, ANN).link();
    browser.submit(browser.open(&link).form("Request release")).assert_text("Nobody was asked");

    let admin = panel.administrator(acme);
    browser.submit(browser.open(&link).form("Request release")).assert_text("We have requested");
    site.expect(&virus(), "quarantined as virus");
    assert_has(&panel.digest(acme, &admin.address).body, &["1 new message"]);

    // The one who has asked hears the answer.
    let before = panel.mails(ANN).len();
    let list = panel.key(&admin, &[]).get(&format!("{}/quarantine?q=results", acme.path));
    let item = format!("{}/quarantine/{}", acme.path, list.string("/items/0/id"));
    panel.key(&admin, &[]).post(&format!("{item}/delete"), Value::Null).assert_ok();
    assert_has(&panel.wait_mail(ANN, before).header, &["was not released"]);
}
