//! Accounts and keys that survive a lost phone or a forgotten password.

use jepsen_style_tests::panel::{Browser, PASSWORD, Panel, Response, Totp};
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::json;

use crate::filter::assert_has;

const NEW_PASSWORD: &str = "another harbour lantern 43";

pub(super) fn log_in(browser: &Browser, address: &str, password: &str, code: &str) -> Response {
    let form = browser.open("/login").form_with("password").set("address", address);
    browser.submit(form.set("password", password).set("code", code))
}

#[test]
fn a_recovery_code_works_once_and_lets_its_owner_change_the_second_factor() {
    let panel = Panel::start();
    let person = panel.administrator(&panel.relayed_customer("Acme", "acme.example", &["ann"]));
    person.browser.open("/account").assert_text("No recovery codes");
    let codes = person.recovery_codes();
    let address = &person.address;
    let phone = panel.browser().on(2);
    assert!(codes.len() == 10 && !files_contain(panel.nodes.dir(), codes[0].as_bytes()));
    assert!(log_in(&phone, address, "not the password", &codes[0]).status >= 400);
    log_in(&phone, address, PASSWORD, &format!(" {} {} ", &codes[0][..8], &codes[0][8..])).assert_ok();
    assert!(log_in(&panel.browser().on(3), address, PASSWORD, &codes[0]).status >= 400);
    phone.open("/account").assert_text("9 unused recovery codes");

    let page = phone.open("/account/second-factor");
    let totp = Totp::new(&page.text_of("totp-key"));
    let form = page.form_with("current_code").set("current_password", PASSWORD);
    phone.submit(form.clone().set("current_code", &codes[1]).set("code", "000000")).assert_status(422);
    let form = form.set("code", &totp.next_code());
    assert!(phone.submit(form.clone().set("current_code", &codes[0])).status >= 400);
    phone.submit(form.set("current_code", &codes[1])).assert_text("Your second factor is changed");
    assert!(person.browser.open("/account").path.starts_with("/login"), "the lost phone's session has ended");
    let old_code = person.totp.code_at(Totp::step() + 1);
    assert!(log_in(&panel.browser().from("127.0.9.1"), address, PASSWORD, &old_code).status >= 400);
    log_in(&panel.browser().from("127.0.9.2"), address, PASSWORD, &totp.next_code()).assert_ok();
    wait_for("the news", || panel.mails(address).iter().any(|it| it.header.contains("second factor")));
}

#[test]
fn a_forgotten_password_takes_the_link_and_the_second_factor() {
    let panel = Panel::start();
    let person = panel.administrator(&panel.relayed_customer("Acme", "acme.example", &["ann"]));
    let browser = panel.browser();
    let address = &person.address;
    let form = browser.click(&browser.open("/login"), "choose a new one").form_with("address");
    let [unknown, known] =
        ["nobody@people.example", address].map(|it| browser.submit(form.clone().set("address", it)));
    assert_eq!(unknown.assert_text("Check your inbox").body, known.body);
    let link = panel.wait_mail(address, 1).link();
    let form = browser
        .open(&link)
        .form_with("code")
        .set("password", NEW_PASSWORD)
        .set("password_again", NEW_PASSWORD);
    assert!(browser.submit(form.clone().set("code", "000000")).status >= 400);
    person.browser.open("/account").assert_text("Second factor");
    browser.submit(form.set("code", &person.totp.next_code())).assert_text("Your password is changed");
    assert!(browser.open(&link).status >= 400 && person.browser.open("/account").path.starts_with("/login"));
    let code = person.totp.next_code();
    assert!(log_in(&browser, address, PASSWORD, &code).status >= 400);
    log_in(&browser, address, NEW_PASSWORD, &code).assert_ok();
    assert!(panel.mails("nobody").is_empty());
}

#[test]
fn a_customers_key_outlasts_a_reset_of_which_the_mail_says_who_did_it() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let person = panel.administrator(&acme);
    let keys = format!("{}/keys", acme.path);
    let form = person.browser.open(&format!("{keys}/new")).form_with("access").set("name", "Mailbox sync");
    let page = person.browser.submit(form.set("access", "all").set("owner", "customer"));
    let sync = panel.api_with(&page.text_of("api-key")).from("127.0.9.1");
    let own = panel.key(&person, &[]);
    let terms = json!({ "name": "Lasting", "permissions": ["domain_view"], "owner": "customer" });
    for maker in [&own, panel.api()] {
        maker.post(&keys, terms.clone()).assert_status(422);
    }
    let listed = || {
        let mut all = panel.api().get(&keys).json()["items"].as_array().unwrap().clone().into_iter();
        all.find(|key| key["owner"] == "customer").unwrap()
    };
    assert!(listed()["last_use"].is_null());

    let id = panel.api().get(&format!("{}/people", acme.path)).string("/items/0/id");
    panel.api().post(&format!("{}/people/{id}/reset", acme.path), json!({})).assert_ok();
    let mail = panel.wait_mail(&person.address, 1);
    assert_has(
        &(mail.header + &mail.body),
        &["was reset", "root@people.example", "password", "second factor"],
    );
    own.get("/me").assert_status(401);
    sync.post(&format!("{}/mailboxes", acme.domain_path), json!({ "addresses": ["bob"] })).assert_ok();
    sync.get(&format!("{}/people", acme.path)).assert_status(403);
    wait_for("the last use", || listed()["last_use"]["client"] == "127.0.9.1");
    panel.api().delete(&format!("{keys}/{}", listed()["id"].as_str().unwrap())).assert_ok();
    sync.get("/me").assert_status(401);
}
