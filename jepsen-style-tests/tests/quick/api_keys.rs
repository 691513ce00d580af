//! API keys and their limits.

use jepsen_style_tests::panel::{Panel, Person, Tenant};
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

use crate::common::panel::path_of;

#[test]
fn keys_keep_within_their_limits() {
    let panel = Panel::start();
    let acme = panel.customer("Acme Clinic", "acme.example");
    let admin = panel.administrator(&acme);
    a_key_is_shown_once_limited_and_revoked(&panel, &acme, &admin);
    a_key_makes_no_stronger_key(&panel, &acme, &admin);
    a_key_follows_its_maker(&panel, &acme);
    a_key_ends(&panel);
}

fn a_key_is_shown_once_limited_and_revoked(panel: &Panel, acme: &Tenant, admin: &Person) {
    let browser = &admin.browser;
    let name = "Sync <script>";
    panel.api().post(&format!("{}/domains", acme.path), json!({ "name": "other.example" })).assert_ok();
    let form = browser.open(&format!("{}/keys/new", acme.path)).form("Create key").set("name", name);
    let form = form.with("permissions", "domain_view").with("domains", &acme.domain);
    let rejected = browser
        .submit(form.set("networks", "127.0.9.1/24"))
        .assert_status(422)
        .assert_text("start of a network");
    let shown =
        browser.submit(rejected.form("Create key").set("networks", "127.0.9.0/24\r\n::1")).assert_ok();
    let key = panel.api_with(&shown.text_of("api-key")).on(2).from("127.0.9.7");
    key.get(&acme.domain_path).assert_ok();
    key.from("127.0.10.7").get(&acme.domain_path).assert_status(403);
    key.get(&format!("{}/domains/other.example", acme.path)).assert_status(404);
    key.get(&format!("{}/keys", acme.path)).assert_status(403);

    let list = browser.click(&shown, "I have copied the key");
    let page = browser.click(&list, name);
    let secret = key.key.rsplit('_').next().unwrap();
    for text in [&list.body, &page.body, &panel.api().get(&page.path).assert_ok().body, &panel.logs()] {
        assert!(!text.contains(secret));
    }
    assert!([&rejected, &shown, &list, &page].iter().all(|page| !page.has_foreign_script()));
    browser.submit(page.form("Revoke key")).assert_text("No keys yet");
    key.get("/me").assert_status(401);
}

fn a_key_makes_no_stronger_key(panel: &Panel, acme: &Tenant, admin: &Person) {
    let keys = format!("{}/keys", acme.path);
    let good = json!({ "name": "Rotation", "permissions": ["keys_manage"], "networks": ["127.0.0.1"] });
    let created = panel.key(admin, &[]).post(&keys, good.clone()).assert_status(201);
    let parent = panel.api_with(&created.string("/secret"));
    for (field, value, status) in [
        ("permissions", json!(["people_manage"]), 403),
        ("permissions", json!(["customers_view"]), 422),
        ("permissions", json!([]), 422),
        ("domains", json!([acme.domain]), 422),
        ("networks", json!([]), 422),
        ("networks", json!(["127.0.0.0/8"]), 422),
        ("expires_at", json!(in_seconds(91 * 86_400)), 422),
        ("expires_at", json!("2001-01-01T00:00:00Z"), 422),
        ("name", json!("two\nlines"), 422),
    ] {
        let mut body = good.clone();
        body[field] = value;
        parent.post(&keys, body).assert_status(status);
    }
    assert_eq!(parent.post(&keys, good).string("/expires_at"), created.string("/expires_at"));
}

fn a_key_follows_its_maker(panel: &Panel, acme: &Tenant) {
    let maker = panel.staff("abroad", &["--superuser"]);
    let keys = format!("{}/keys", acme.path);
    let unmarked = panel.key(&maker, &[]);
    let marked_key = panel.api().get("/me").string("/key");
    assert!(!unmarked.get("/staff/keys").assert_ok().body.contains(&marked_key));
    unmarked.delete(&format!("/staff/keys/{marked_key}")).assert_status(404);

    let created =
        unmarked.post(&keys, json!({ "name": "Migration", "permissions": ["route_view", "route_change"] }));
    let key = panel.api_with(&created.string("/secret"));
    let maker_path = path_of(panel, &maker);
    panel.api().patch(&maker_path, json!({ "role": "support" })).assert_ok();
    assert_eq!(key.get("/me").json()["permissions"], json!(["route_view"]));
    panel.api().post(&format!("{maker_path}/reset"), json!({})).assert_ok();
    key.get("/me").assert_status(401);
    assert_eq!(panel.api().get(&format!("{keys}/{}", created.string("/id"))).string("/state"), "disabled");
}

fn a_key_ends(panel: &Panel) {
    let create = |seconds| {
        panel.api().post(
            "/staff/keys",
            json!({ "name": "Brief", "permissions": ["cluster_view"], "expires_at": in_seconds(seconds) }),
        )
    };
    // On a busy machine the end can pass before the request arrives.
    let created = [1, 4, 30].into_iter().map(create).find(|answer| answer.status == 201).unwrap();
    let key = panel.api_with(&created.string("/secret"));
    wait_for("the key's end", || key.get("/me").status == 401);
    assert_eq!(
        panel.api().get(&format!("/staff/keys/{}", created.string("/id"))).string("/state"),
        "expired"
    );
}

fn in_seconds(seconds: u64) -> String {
    let date = std::process::Command::new("date")
        .args(["-u", "-d", &format!("{seconds} seconds"), "+%FT%TZ"])
        .output();
    String::from_utf8(date.unwrap().stdout).unwrap().trim().into()
}
