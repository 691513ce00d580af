//! The activity: its entries, their readers, and the export.

use jepsen_style_tests::panel::{Api, Panel, Person, Tenant};
use serde_json::{Value, json};

#[test]
fn everybody_sees_who_looked_at_and_changed_what() {
    let panel = Panel::start();
    let tenant = panel.customer("Harbour Clinic", "clinic.example");
    let admin = panel.administrator(&tenant);
    support_is_seen_and_needs_consent(&panel, &tenant, &admin);
    a_domain_administrator_reads_their_part(&panel, &tenant);
    pages_and_export_have_every_entry(&panel, &tenant, &admin);
}

#[test]
fn a_customer_sees_what_operators_change() {
    let panel = Panel::start();
    let tenant = panel.customer("Harbour Clinic", "clinic.example");
    for command in
        ["route set Clinic.Example --to 127.0.0.1:1", "route pause clinic.example --because internal"]
    {
        assert!(panel.nodes.insist(&Vec::from_iter(command.split(' '))).status.success());
    }
    let found = entries(panel.api(), &tenant, "kind=change&q=operator");
    assert_eq!(Vec::from_iter(found.iter().map(|it| &it["text"])), ["Paused delivery", "Changed the relay"]);
}

#[test]
fn the_name_of_a_marked_key_stays_with_marked_staff() {
    let panel = Panel::start();
    let tenant = panel.customer("Harbour Clinic", "clinic.example");
    let key = panel.key(panel.superuser(), &[]);
    key.patch(&tenant.path, json!({ "name": "Bay Clinic" })).assert_ok();
    let actor = entries(panel.api(), &tenant, "kind=change")[0]["actor"]["name"].to_string();
    assert!(actor.contains("key ") && !actor.contains("Provisioning"), "{actor}");
}

/// The model's tests fill a topic; this one shows that each change goes to the right one.
#[test]
fn routine_edits_are_kept_apart_from_changes_to_relay_people_and_keys() {
    let panel = Panel::start();
    let tenant = panel.customer("Harbour Clinic", "clinic.example");
    let api = panel.api();
    let domain = &tenant.domain_path;
    super::relay::set(&panel, &tenant, &super::relay::server(&panel), "opportunistic").assert_ok();
    api.put(&format!("{domain}/mailboxes"), json!({ "addresses": ["ann"] })).assert_ok();
    api.post(&format!("{domain}/route/test-mail"), json!({ "to": "ann" })).assert_ok();
    assert!(panel.nodes.insist(&["mailbox", "add", "bob@clinic.example"]).status.success());
    panel.invite(&tenant.path, "second", "customer_admin", &[]);
    let verbs = |topic: &str| {
        let all = entries(api, &tenant, &format!("topic={topic}"));
        Vec::from_iter(all.iter().map(|it| it["text"].as_str().unwrap().split(' ').next().unwrap())).join(" ")
    };
    assert_eq!(
        ["access", "domains", "mailboxes"].map(verbs),
        ["Invited Set Proved Created", "Sent", "Changed Added"]
    );
    let browser = &panel.superuser().browser;
    let activity = format!("{}/activity", tenant.path);
    assert_eq!(
        api.get(&activity).json()["reach"][0],
        json!({ "topic": "access", "entries_max": 2000, "complete_since": null })
    );
    let page =
        browser.open(&activity).assert_text("people and keys 400 days").assert_text("Sent a test mail");
    let access = browser.click(&page, "Destination servers, people and keys").assert_text("Set the relay");
    assert!(!access.body.contains("Sent a test mail"));
}

/// Reads all pages of a customer's activity.
fn entries(api: &Api, tenant: &Tenant, query: &str) -> Vec<Value> {
    let mut all = Vec::new();
    let mut after = Some(String::new());
    while let Some(cursor) = after {
        let page = api.get(&format!("{}/activity?{query}&after={cursor}", tenant.path)).assert_ok().json();
        all.extend_from_slice(page["items"].as_array().unwrap());
        after = page["next"].as_str().map(String::from);
    }
    all
}

fn support_is_seen_and_needs_consent(panel: &Panel, tenant: &Tenant, admin: &Person) {
    let support = panel.staff("support", &["--support", "--us-person"]).browser;
    let unmarked = panel.staff("unmarked", &["--support"]).browser;
    let settings = format!("{}/settings", tenant.path);
    let activity = format!("{}/activity", tenant.path);
    for node in 1..=3 {
        support.on(node).open(&settings).assert_ok();
    }
    let looks = entries(panel.api(), tenant, "kind=look&q=support@");
    assert!(looks.len() == 1 && looks[0]["actor"]["is_staff"] == true, "{looks:?}");

    support.open(&activity).assert_status(403);
    panel.api().patch(&tenant.path, json!({ "support_access_days": 1 })).assert_status(403);
    let allow = admin.browser.open(&settings).form("Allow access");
    admin.browser.submit(allow.clone().set("support_access_days", "31")).assert_status(422);
    let allowed = admin.browser.submit(allow).assert_ok();
    support.on(2).open(&activity).assert_text("Allowed support to read the activity");
    unmarked.open(&activity).assert_status(403);
    admin.browser.submit(allowed.form("End access")).assert_ok();
    support.on(3).open(&activity).assert_status(403);

    let own = support.open("/staff/activity").assert_text("Was refused");
    assert!(!own.body.contains("unmarked@"), "{own}");
    panel.superuser().browser.open("/staff/activity?kind=refusal").assert_text("unmarked@");
}

fn a_domain_administrator_reads_their_part(panel: &Panel, tenant: &Tenant) {
    panel.domain(tenant, "lab.example");
    let lab = panel.person(tenant, "=1+1", "domain_admin", &["lab.example"]).browser;
    lab.open(&tenant.domain_path).assert_status(404);
    for path in ["activity", "activity/export"] {
        let page =
            lab.open(&format!("{}/{path}", tenant.path)).assert_text("lab.example").assert_text("root@");
        assert!(!page.body.contains("clinic.example") && !page.body.contains("support@"), "{page}");
    }
    assert_eq!(entries(panel.api(), tenant, "kind=refusal")[0]["actor"]["name"], "=1+1@people.example");
}

fn pages_and_export_have_every_entry(panel: &Panel, tenant: &Tenant, admin: &Person) {
    panel.api().patch(&tenant.path, json!({ "name": "<script>;=2+2" })).assert_ok();
    let page = admin.browser.open(&format!("{}/activity", tenant.path));
    assert!(!page.body.contains("<script"));
    let changes = admin.browser.click(&page, "Changes").assert_text("from \"Harbour Clinic\" to \"<script>");
    assert!(!changes.body.contains("Viewed"));
    let csv = admin.browser.click(&page, "Download CSV").assert_text("\"'=1+1@").assert_text(";'=2+2").body;
    assert!(!csv.contains("\"=") && !csv.contains(";="), "{csv}");

    assert!(csv.contains(r#""no","127.0.0.1""#) && !csv.contains(r#""yes","127"#), "{csv}");

    let all = entries(panel.api(), tenant, "limit=500");
    assert_eq!(entries(&panel.api().on(2), tenant, "limit=4"), all);
    assert_eq!(csv.lines().count(), 1 + all.len());
    assert_eq!(all[0]["text"], "Exported the activity");
    assert!(all.last().unwrap()["text"].as_str().unwrap().starts_with("Created the customer"));
}
