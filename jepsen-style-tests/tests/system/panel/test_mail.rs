//! Test mails, and their way as every node shows it.

use jepsen_style_tests::panel::{Api, Panel};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::relay::{lead, server, set};

/// Waits until a test mail has an attempt and this state, and returns it.
fn wait_state(api: &Api, path: &str, state: &str) -> Value {
    let mut mail = Value::Null;
    wait_for(&format!("a test mail that is {state}"), || {
        mail = api.get(path).json();
        mail["state"] == state && !mail["attempts"][0].is_null()
    });
    mail
}

#[test]
fn start_names_a_server_that_rejects_all_mail() {
    let panel = Panel::start();
    let acme = panel.customer("Acme", "acme.example");
    let api = panel.api();
    let [mails, check, steps] =
        ["route/test-mail", "route/check", "checks"].map(|path| format!("{}/{path}", acme.domain_path));
    set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
    api.post(&check, Value::Null).assert_ok();
    for (to, result, step) in [("bounce", "rejected", "problem"), ("it", "delivered", "done")] {
        let id = api.post(&mails, json!({ "to": to })).assert_status(201).string("/id");
        wait_state(api, &format!("{mails}/{id}"), result);
        wait_for(step, || api.get(&steps).string("/relay/state") == step);
    }
}

#[test]
fn the_way_of_a_test_mail_outlives_the_node_that_sent_it() {
    let mut panel = Panel::start();
    let acme = panel.customer("Acme", "acme.example");
    let browser = panel.administrator(&acme).browser;
    let api = panel.api().on(2);
    let page = format!("{}/test-mail", acme.domain_path);
    let mails = format!("{}/route/test-mail", acme.domain_path);
    let post = |to: &str| api.post(&mails, json!({ "to": to }));
    let send = |to: &str| format!("{mails}/{}", post(to).assert_status(201).string("/id"));
    post("it").assert_status(409);
    browser.open(&page).assert_text("Name your mail server first");
    set(&panel, &acme, &server(&panel), "opportunistic").assert_ok();
    for to in
        ["", "it@people.example", "it@sub.acme.example", "it%people.example", "it\r\nBcc: x@acme.example"]
    {
        post(to).assert_status(422).assert_text("one address of this domain");
    }

    // Only the first mail of an unreachable server is tried, and the others show the reason too.
    lead(&panel, 1);
    panel.server.set_down(true);
    let way =
        browser.submit(browser.open(&page).form("Send").set("to", "it@ACME.example")).assert_text("Waiting");
    assert!(way.header("refresh").is_some());
    let first = way.path.replace(&page, &mails);
    let second = send("bounce");
    let failed = wait_state(&api, &first, "waiting")["attempts"][0].clone();
    assert!(wait_state(&api, &second, "waiting")["attempts"][0]["remedy"].is_string());
    browser.open(&way.path).assert_text("We keep trying");

    panel.nodes.kill(1);
    panel.server.set_down(false);
    let mail = wait_state(&api, &first, "delivered");
    let last = mail["attempts"].as_array().unwrap().last().unwrap();
    assert!(mail["stored_on"].as_array().unwrap().len() >= 2, "{mail}");
    assert_eq!(mail["attempts"][0]["reply"], failed["reply"]);
    assert!(last["node"] != 1 && last["reply"].as_str().unwrap().starts_with("250"), "{mail}");
    assert!(panel.wait_mail("it@acme.example", 0).body.contains(mail["id"].as_str().unwrap()));
    let browser = browser.on(3);
    let arrived =
        browser.open(&way.path).assert_text("Your server took the mail").assert_text("Earlier attempts");
    assert_eq!(arrived.header("refresh"), None);
    wait_state(&api, &second, "rejected");
    browser.click(&browser.open(&page), "bounce@acme.example").assert_text("550");
    panel.nodes.wait_drained();
    assert!(panel.mails("panel@people.example").is_empty(), "a test mail causes no bounce");

    let list = panel.nodes.dir().join("mailboxes.csv");
    std::fs::write(&list, "it@acme.example\n").unwrap();
    assert!(
        panel.nodes.insist(&["mailbox", "load", "acme.example", list.to_str().unwrap()]).status.success()
    );
    post("sales").assert_status(422).assert_text("not in your recipient list");
    (0..20).map(|_| post("it")).find(|answer| answer.status != 201).unwrap().assert_status(429);
    assert_eq!(api.get(&mails).json()["items"].as_array().unwrap().len(), 5);
    api.get(&first).assert_status(404);
}
