//! Waiting mail can be read during an outage, by its own people only.

use jepsen_style_tests::panel::filter::{STRANGER, letter};
use jepsen_style_tests::panel::{Browser, Panel, REJECTIONS_LEVEL};
use jepsen_style_tests::tools::{files_contain, wait_for};
use serde_json::{Value, json};

use crate::common::tools::run;
use crate::filter::{ANN, assert_has, with_file};

const BOB: &str = "bob@acme.example";

fn log_in(panel: &Panel, link: &str) -> Browser {
    let browser = panel.browser();
    browser.submit(browser.open(link).form("Log in")).assert_ok();
    browser
}

#[test]
fn p3_a_nurse_reads_her_result_during_an_outage_and_it_still_arrives_and_is_erased() {
    let panel = Panel::start();
    panel.nodes.wait_level(REJECTIONS_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let admin = panel.administrator(&acme);
    let api = panel.key(&admin, &[]);
    let at = |rest: &str| format!("{}{rest}", acme.domain_path);
    panel.allow_reading(&acme, &admin);
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    let send = |to: &str, message: &str| panel.stranger(1).send(STRANGER, to, message).unwrap();
    let result = send(ANN, &with_file("Canary: potassium is <b>high</b>.", "lab.pdf", b"%PDF-1.7 result"));
    let other = send(BOB, &letter(BOB, "For Bob", "Private."));
    let text = at(&format!("/queue/{result}/text"));

    api.get(&text).assert_status(403).assert_text("Domain settings");
    panel.api().patch(&at(""), json!({ "read_waiting": true })).assert_status(403);
    api.patch(&at(""), json!({ "read_waiting": true, "mailbox_login": true })).assert_ok();
    assert_eq!(api.get(&text).json()["attachments"], json!(["lab.pdf"]));
    panel.api().get(&text).assert_status(403);
    panel.api().post(&at("/login-links"), json!({ "address": ANN })).assert_status(403);

    // The mailed link waits, and nobody can take it from the queue.
    let visitor = panel.browser();
    visitor.submit(visitor.open("/login/link").form_with("address").set("address", BOB)).assert_ok();
    let queued = || api.get(&at("/queue")).json()["items"].as_array().unwrap().clone();
    wait_for("the mailed link", || queued().len() == 3);
    let link = queued().into_iter().find(|it| it["from"] != STRANGER).unwrap();
    api.get(&at(&format!("/queue/{}/text", link["id"].as_str().unwrap()))).assert_status(404);

    let list =
        admin.browser.click(&admin.browser.open(&at("/queue")), "Read waiting mail").assert_text("For Bob");
    assert!(!list.text().contains("Your link"));
    let form = admin.browser.click(&list, "Give a user a login link").form_with("address");
    admin.browser.submit(form.clone().set("address", "eve@acme.example")).assert_text("recipient list");
    admin.browser.submit(form.set("address", ANN)).assert_text("/link/");
    let ann = log_in(&panel, &api.post(&at("/login-links"), json!({ "address": ANN })).string("/url"));
    let home = ann.open("/").assert_text("Your file");
    assert!(!home.text().contains("For Bob"));
    let page = ann.click(&home, "Your file").assert_text("potassium is <b>high</b>");
    let file = ann.click(&page, "Download lab.pdf");
    assert_eq!(file.body, "%PDF-1.7 result");
    assert_eq!(file.header("content-disposition"), Some("attachment; filename=\"lab.pdf\""));
    assert_eq!(file.header("content-type"), Some("application/octet-stream"));
    ann.open(&at(&format!("/queue/{other}"))).assert_status(404);
    let activity = api.get(&format!("{}/activity", acme.path)).body;
    assert_has(
        &activity,
        &["Read the waiting message", "Downloaded attachment 1 of", "Made a login link for ann@"],
    );
    api.get(&format!("{}/evidence", acme.path)).assert_text("can read the waiting mail of 1");

    // A new holder of an address, and mail that an operator holds.
    api.post(&at("/mailboxes/bob/holder/new"), Value::Null).assert_ok();
    let bob = log_in(&panel, &api.post(&at("/login-links"), json!({ "address": BOB })).string("/url"));
    bob.open(&at(&format!("/queue/{other}"))).assert_status(404);
    run(&panel.nodes, &format!("queue hold {result} --yes"));
    wait_for("the hold", || api.get(&text).status == 404);
    run(&panel.nodes, &format!("queue release {result} --yes"));

    panel.server.set_down(false);
    panel.nodes.wait_drained();
    assert_eq!(panel.mails(ANN).len(), 1);
    ann.open(&page.path).assert_status(404).assert_text("reached your inbox");
    wait_for("the erasure", || !files_contain(panel.nodes.dir(), b"Canary"));
}
