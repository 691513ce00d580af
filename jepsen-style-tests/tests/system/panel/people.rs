//! The people of customers and of the staff.

use jepsen_style_tests::panel::{Panel, Person, Request};
use serde_json::json;

use super::login::is_logged_in;

use crate::common::panel::path_of;

#[test]
fn people_are_invited_changed_reset_and_removed() {
    let panel = Panel::start();
    an_administrator_manages_a_colleague(&panel);
    bad_invitations_name_their_field(&panel);
    one_address_has_accounts_at_two_customers(&panel);
    the_last_administrator_stays(&panel);
    the_mark_needs_a_marked_superuser_and_a_fresh_code(&panel);
}

fn an_administrator_manages_a_colleague(panel: &Panel) {
    let acme = panel.unproven_customer("Acme Clinic", "acme.example", false);
    let address = "it@people.example";
    let admin = panel.administrator(&acme).browser;
    let form =
        admin.open(&format!("{}/people/new", acme.path)).form("Send invitation").set("address", address);
    let rejected = admin.submit(form).assert_status(422).assert_text("Choose at least one domain");
    let sent = admin.submit(rejected.form("Send invitation").with("domains", &acme.domain)).assert_ok();
    let colleague = Person::accept(panel.browser(), &panel.wait_mail(address, 0).link(), &acme.path, address);
    let list = admin.click(&sent, "Back to people");
    colleague.browser.open(&list.path).assert_status(403);

    let page = admin.click(&list, address);
    admin.submit(page.form("Save").set("role", "customer_admin").without("domains")).assert_text("Saved");
    admin.submit(page.form("Save")).assert_text("Somebody changed this meanwhile").assert_text("Stored now");
    colleague.browser.on(2).open(&list.path).assert_ok();

    let key = panel.key(&colleague, &[]);
    admin.submit(admin.click(&page, "Reset account").form("Reset account")).assert_text("Invitation sent");
    colleague.log_in(&panel.browser()).assert_status(422);
    let again = Person::accept(panel.browser(), &panel.wait_mail(address, 1).link(), &acme.path, address);
    assert!(!is_logged_in(&colleague.browser));
    key.get("/me").assert_status(401);

    admin.submit(admin.click(&page, "Remove").form("Remove")).assert_text("was removed");
    assert!(!is_logged_in(&again.browser));
    admin
        .open(&format!("{}/activity", acme.path))
        .assert_text("Changed it@people.example from domain administrator (acme.example) to administrator");
}

fn bad_invitations_name_their_field(panel: &Panel) {
    let tenant = panel.unproven_customer("Typos", "typos.example", false);
    let people = format!("{}/people", tenant.path);
    let good = json!({ "address": "new@people.example", "role": "domain_admin", "domains": [tenant.domain] });
    for (field, value) in [
        ("address", json!("new@people.example\r\nBcc: other@people.example")),
        ("address", json!(tenant.administrator.to_uppercase())),
        ("role", json!("superuser")),
        ("role", json!("mailbox_user")),
        ("domains", json!(["acme.example"])),
        ("us_person", json!(true)),
    ] {
        let mut body = good.clone();
        body[field] = value;
        assert_eq!(panel.api().post(&people, body).assert_status(422).string("/errors/0/field"), field);
    }
    let narrow = panel.key(panel.superuser(), &["people_manage"]);
    narrow.post(&people, good.clone()).assert_status(403);
    let person =
        format!("{people}/{}", panel.api().post(&people, good).assert_status(201).string("/person/id"));
    narrow.post(&format!("{person}/reset"), json!({})).assert_status(403);
    panel.api().send(Request::new("DELETE", &person)).assert_status(428);
}

fn one_address_has_accounts_at_two_customers(panel: &Panel) {
    let accounts = ["North Ltd", "South Ltd"].map(|name| {
        let tenant = panel.unproven_customer(name, "shared.example", false);
        (name, panel.person(&tenant, "consultant", "customer_admin", &[]))
    });
    for (name, person) in accounts {
        let browser = panel.browser();
        person.log_in(&browser);
        browser.open("/account").assert_text(name);
    }
}

fn the_last_administrator_stays(panel: &Panel) {
    let api = panel.api();
    let tenant = panel.unproven_customer("Pair", "pair.example", false);
    let pair = [panel.administrator(&tenant), panel.person(&tenant, "deputy", "customer_admin", &[])];
    panel.invite(&tenant.path, "pending", "customer_admin", &[]);
    let paths = pair.each_ref().map(|person| path_of(panel, person));
    let statuses = std::thread::scope(|scope| {
        let removals = [(2, &paths[0]), (3, &paths[1])].map(|(node, path)| {
            scope
                .spawn(move || api.on(node).send(Request::new("DELETE", path).header("If-Match", "*")).status)
        });
        removals.map(|removal| removal.join().unwrap())
    });
    std::assert_matches!(statuses, [204, 409] | [409, 204], "{statuses:?}");
    let last = usize::from(statuses[0] == 204);
    let own = panel.key(&pair[last], &[]);
    let reset = format!("{}/reset", paths[last]);
    own.patch(&paths[last], json!({ "role": "domain_admin", "domains": [tenant.domain] })).assert_status(409);
    own.post(&reset, json!({})).assert_status(409).assert_text("is the last administrator");
    api.post(&reset, json!({})).assert_ok();
    api.delete(&path_of(panel, panel.superuser())).assert_status(409).assert_text("is the last superuser");
}

fn the_mark_needs_a_marked_superuser_and_a_fresh_code(panel: &Panel) {
    let root = panel.superuser();
    let abroad = panel.staff("abroad", &["--superuser"]);
    let unmarked = panel.key(&abroad, &[]);
    let root_path = path_of(panel, root);
    let code = abroad.totp.next_code();
    let new = |us_person| json!({ "address": "oncall@people.example", "role": "support", "us_person": us_person, "code": code });
    for answer in [
        unmarked.post("/staff/people", new(true)),
        unmarked.patch(&path_of(panel, &abroad), json!({ "us_person": true, "code": code })),
        unmarked.patch(&root_path, json!({ "us_person": false, "code": code })),
        unmarked.post(&format!("{root_path}/reset"), json!({ "code": code })),
        unmarked.delete(&root_path),
    ] {
        answer.assert_status(403);
    }
    panel.api().post("/staff/people", new(true)).assert_status(422);

    let invited = unmarked.post("/staff/people", new(false)).assert_ok();
    let path = format!("/staff/people/{}", invited.string("/person/id"));
    let code = root.totp.next_code();
    panel.wait_mail("oncall@people.example", 0);
    let form = root.browser.open(&path).form("Save").with("us_person", "on");
    let asked = root.browser.submit(form).assert_status(422).assert_text("Confirm this with a code");
    root.browser
        .submit(asked.form("Save").set("code", &code))
        .assert_text("Saved")
        .assert_text("second factor unencrypted");
    // The unmarked inviter knows the first link.
    panel.browser().open(&invited.string("/link")).assert_status(404);
    panel.browser().open(&panel.wait_mail("oncall@people.example", 1).link()).assert_ok();
    panel.api().on(2).patch(&path, json!({ "us_person": false, "code": code })).assert_text("already used");
    panel.api().post(&format!("{path}/reset"), json!({})).assert_status(422);
    root.browser.open("/staff/activity").assert_text("from support to support (US person)");
}
