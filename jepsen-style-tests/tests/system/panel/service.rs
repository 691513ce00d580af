//! What running a service needs: its name, its manual, suspension and usage.

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::log::{send, wait_lines};
use super::overview::wait_figure;
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn pages_mails_and_the_manual_carry_the_name_of_the_service() {
    const LOGO: &str = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 9 9'><circle r='9'/></svg>";
    let dir = tempfile::tempdir().unwrap();
    let logo = dir.path().join("logo.svg");
    std::fs::write(&logo, LOGO).unwrap();
    let panel = Panel::start_with(&|_, text| {
        format!("{text}name = \"Bay <Mail>\"\nlogo = {logo:?}\nsupport = \"help@bay.example\"\n")
    });
    let acme = panel.customer("Acme", "acme.example");
    let browser = panel.browser();
    let mail = panel.wait_mail("admin.acme.example", 0);
    assert_has(&mail.header, &["Your invitation to the Bay <Mail> control panel"]);
    assert_has(&mail.body, &["Support: help@bay.example"]);
    let image = browser.open("/logo");
    assert_eq!((image.header("content-type"), &*image.body), (Some("image/svg+xml"), LOGO));

    let contents = browser.open("/help");
    let topics = Vec::from_iter(contents.links().into_iter().filter(|(_, link)| link.starts_with("/help/")));
    assert_eq!(topics.len(), 14);
    let mut pages = Vec::from_iter(topics.iter().map(|(_, link)| browser.open(link).assert_ok()));
    for (_, link) in pages.iter().flat_map(|page| page.links()).filter(|(_, link)| !link.contains(':')) {
        let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let is_there = |page: &str| anchor.is_empty() || page.contains(&format!("id=\"{anchor}\""));
        assert!(path.is_empty() || is_there(&browser.open(path).assert_ok().body), "{link}");
    }
    pages.extend([browser.open("/login"), panel.administrator(&acme).browser.open(&acme.domain_path)]);
    for page in pages {
        assert_has(&page.body, &["Bay &lt;Mail&gt;", "mailto:help@bay.example", "/logo?v="]);
        assert!(!page.body.contains("<Mail>") && !page.text().contains("Holdfast "), "{page}");
    }
    browser.open("/help/directories").assert_ok().assert_text("Push from Exchange");
    browser.open("/help/architecture").assert_status(404);
}

#[test]
fn a_suspended_customer_gets_no_new_mail_and_loses_none_that_waits() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    panel.relayed_customer("Other", "other.example", &["eve"]);
    let api = panel.api();
    let person = panel.administrator(&acme);
    panel.dkim_key(&acme.domain_path);
    let mut sender = panel.credential(&acme, json!({ "domains": ["acme.example"] })).connect(&panel.nodes, 1);
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    send(&panel, 1, "ann@acme.example").unwrap();
    assert_has(&said(&panel, "customer suspend acme.example"), &["Acme is suspended", "customer resume"]);
    wait_for("node 1 to know it", || api.get(&acme.path).json()["suspended_since"].is_string());
    assert_has(&send(&panel, 1, "bob@acme.example").unwrap_err(), &["450 4.2.1"]);
    assert!(sender.send_as("ann@acme.example", "x@far.example").unwrap_err().starts_with('4'));
    send(&panel, 1, "eve@other.example").unwrap();
    assert_eq!(
        wait_lines(api, &acme, "q=bob@acme.example", &["bob@acme.example refused"])["items"][0]["put_off"],
        true
    );
    assert_eq!(wait_figure(api, &acme.domain_path, "/total/put_off", 1)["total"]["refused"], 0);
    let waiting = api.get(&format!("{}/queue", acme.domain_path)).json();
    assert!(
        waiting["items"][0]["id"].is_string() && waiting["items"][0]["expires_at"].is_null(),
        "{waiting}"
    );
    wait_for("the outage", || api.get(&acme.domain_path).string("/status/state") == "unreachable");
    person
        .browser
        .open(&format!("{}/overview", acme.domain_path))
        .assert_text("also suspended")
        .form("Deliver now");
    panel.key(&person, &[]).patch(&acme.path, json!({ "suspended": false })).assert_status(403);
    panel.superuser().browser.open("/customers").assert_text("Acme acme.example 2").assert_text("Suspended");
    panel.nodes.metrics(1).inspect(|text| assert_has(text, &["holdfast_customers_suspended 1\n"]));
    panel.server.set_down(false);
    panel.wait_mail("ann", 0);
    wait_for("the plain suspension", || api.get(&acme.domain_path).string("/status/label") == "Suspended");

    let browser = &panel.superuser().browser;
    browser.submit(browser.open(&format!("{}/settings", acme.path)).form("Lift the suspension")).assert_ok();
    send(&panel, 1, "bob@acme.example").unwrap();
    sender.send_as("ann@acme.example", "x@far.example").unwrap();
    assert_has(&said(&panel, "customer resume nobody.example"), &["no customer has that id"]);
}

#[test]
fn the_mail_of_a_suspended_customer_outlasts_its_lifetime() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.relayed_customer("Other", "other.example", &["eve"]);
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    send(&panel, 1, "ann@acme.example").unwrap();
    send(&panel, 1, "eve@other.example").unwrap();
    panel.api().patch(&acme.path, json!({ "suspended": true })).assert_ok();
    for domain in ["acme.example", "other.example"] {
        panel.nodes.set_route(domain, &["--lifetime", "1s"]);
    }
    let has_expired =
        |to: &str| panel.logs().lines().any(|line| line.contains(to) && line.contains("expired"));
    wait_for("the other's mail to expire", || has_expired("eve@"));
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert!(!has_expired("ann@"));
    panel.server.set_down(false);
    panel.wait_mail("ann", 0);
}

#[test]
fn usage_is_the_same_in_command_api_and_spreadsheet() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("=Acme, \"Inc\"", "acme.example", &["ann", "bob"]);
    let api = panel.api();
    send(&panel, 1, "ann@acme.example, bob@acme.example").unwrap();
    send(&panel, 1, "typo@acme.example").unwrap_err();
    wait_figure(api, &acme.domain_path, "/total/delivered", 2);
    wait_figure(api, &acme.domain_path, "/total/refused", 1);
    let all = api.get("/usage").json()["items"].take();
    assert_eq!(all, api.get(&format!("{}/usage", acme.path)).json()["items"]);
    assert_eq!(all, serde_json::from_str::<Value>(&said(&panel, "customer usage --json")).unwrap());
    let file = panel.superuser().browser.open("/usage/export").body;
    assert!(file.ends_with(",\"'=Acme, \"\"Inc\"\"\",1,2,2,2,0,1,0,2\r\n"), "{file}");
    assert_eq!(file, said(&panel, "customer usage --csv"));
    println!("{}", said(&panel, "customer usage"));
    assert_has(&said(&panel, "customer usage --month 1999-01"), &["Choose a month from"]);
}
