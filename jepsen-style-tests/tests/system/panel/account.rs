//! One's own password and sessions.

use jepsen_style_tests::panel::{Browser, PASSWORD, Panel, Person, Request};

use super::login::{is_logged_in, log_in};

const NEW_PASSWORD: &str = " größere Straße 7 ";

#[test]
fn sessions_end_on_all_nodes_at_once() {
    let panel = Panel::start();
    let in_two_browsers = |name: &str| -> (Person, Browser) {
        let person = panel.staff(name, &["--superuser"]);
        let other = panel.browser().on(2);
        person.log_in(&other);
        assert!(is_logged_in(&other));
        (person, other)
    };
    let change_password = |browser: &Browser, current: &str| {
        let form = browser.open("/account").form("Change password").set("current_password", current);
        browser.submit(form.set("password", NEW_PASSWORD).set("password_again", NEW_PASSWORD))
    };
    for (name, button) in [("one", "End"), ("all", "End all other sessions")] {
        let (Person { browser, .. }, other) = in_two_browsers(name);
        browser.submit(browser.open("/account").form(button)).assert_ok();
        assert!(is_logged_in(&browser) && !is_logged_in(&other), "{button}");
    }

    let (Person { browser, .. }, other) = in_two_browsers("password");
    change_password(&browser, "a wrong password").assert_status(422).assert_text("not your current password");
    assert!(is_logged_in(&other));
    change_password(&browser, PASSWORD).assert_text("Your password is changed");
    assert!(!is_logged_in(&other));
    assert!(panel.wait_mail("password@people.example", 0).header.contains("A new password was set"));

    let Person { browser, address, totp, .. } = panel.staff("logout", &["--support"]);
    change_password(&browser, PASSWORD).assert_ok();
    let copied_cookie = Request::new("GET", "/account").header("Cookie", &browser.cookies());
    panel.endpoint.send(copied_cookie.clone()).assert_ok();
    browser.on(3).submit(browser.open("/account").form("Log out")).assert_text("You are logged out");
    panel.endpoint.send(copied_cookie).assert_status(303);
    let code = totp.next_code();
    log_in(&browser, &address, PASSWORD, &code).assert_status(422);
    assert_eq!(log_in(&browser, &address, NEW_PASSWORD, &code).path, "/account");

    let (person, other) = in_two_browsers("api");
    panel.key(&person, &["cluster_view"]).delete("/sessions").assert_status(403);
    let key = panel.key(&person, &["people_manage"]);
    let session = format!("/sessions/{}", key.get("/sessions").string("/items/1/id"));
    panel.api().delete(&session).assert_status(404);
    key.delete(&session).assert_status(204);
    assert_ne!(is_logged_in(&person.browser), is_logged_in(&other));
    key.delete("/sessions").assert_status(204);
    assert!(!is_logged_in(&person.browser) && !is_logged_in(&other));
}
