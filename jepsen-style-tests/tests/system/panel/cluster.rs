//! The cluster page through outages, a drill and the loss of the quorum.

use jepsen_style_tests::panel::{Browser, Panel, Response};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

fn send(panel: &Panel, recipients: &[&str]) {
    let mut client = Client::connect(1, &panel.nodes.smtp(1)).unwrap();
    assert!(client.transact("m", recipients, &message("m", 300)).id.is_some());
}

/// Waits for a cluster page with this verdict and this text.
fn page_with(browser: &Browser, verdict: &str, text: &str) -> Response {
    let mut found = None;
    wait_for(&format!("`{verdict}` with `{text}`"), || {
        let page = browser.open("/cluster").assert_ok();
        found = Some(page).filter(|page| page.text_of("verdict") == verdict && page.text().contains(text));
        found.is_some()
    });
    found.unwrap()
}

fn waiting(mail: &Value) -> Value {
    mail["domains"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["domain"], it["recipients"], it["reason"]]))
        .collect()
}

#[test]
fn staff_see_what_waits_for_their_customers_on_any_node() {
    let panel = Panel::start();
    let clinic = panel.customer("Clinic", "clinic.example");
    panel.restricted_customer("Aerospace", "aerospace.example");
    let claim = panel.unproven_customer("Claimant", "aerospace.example", false);
    let support = panel.staff("support", &["--superuser"]);
    let marked = panel.api();
    let unmarked = panel.key(&support, &[]);
    let servers = ["clinic.example", "aerospace.example"].map(|domain| {
        let server = Customer::start();
        panel.nodes.route(domain, server.address());
        server.set_down(true);
        server
    });
    page_with(&support.browser, "Mail flows", "if any one node, power feed or network fails");

    let before = unmarked.get("/cluster").json()["mail"].take();
    send(&panel, &["a@aerospace.example", "b@aerospace.example", "c@aerospace.example"]);
    let root = &panel.superuser().browser;
    page_with(root, "Mail flows", "a customer's own server, at aerospace.example").assert_text("GiB free");
    assert_eq!(unmarked.get("/cluster").json()["mail"], before);
    assert_eq!(unmarked.get(&format!("{}/traffic", claim.domain_path)).json(), before);
    let page = page_with(&support.browser, "Mail flows", "No drill yet");
    assert!(!page.body.contains("aerospace") && !page.body.contains("GiB"), "{page}");

    send(&panel, &["a@clinic.example", "b@clinic.example", "d@aerospace.example"]);
    page_with(&support.browser, "Mail flows", "The server cannot be reached");
    page_with(root, "Mail flows, but needs attention", "and 1 other domain");
    let own = json!(["clinic.example", 2, "unreachable"]);
    let hidden = json!(["aerospace.example", 4, "unreachable"]);
    for node in 1..=3 {
        assert_eq!(waiting(&unmarked.on(node).get("/cluster").json()["mail"]), json!([own]));
        assert_eq!(waiting(&marked.on(node).get("/cluster").json()["mail"]), json!([hidden, own]));
    }
    let administrator = panel.administrator(&clinic).browser;
    administrator.open("/cluster").assert_status(403);
    // A domain's page shows an attempt only once a background job has recorded it.
    let domain_page = || administrator.open(&clinic.domain_path);
    wait_for("the failed attempt", || domain_page().text().contains("has been unreachable"));
    domain_page().assert_text("2 messages are safe with us");

    servers[0].set_down(false);
    let page = page_with(&support.browser, "Mail flows", "Accepted 2 Delivered 2 Bounced 0 Waiting now 0");
    assert!(page.body.contains("2 accepted and 2 delivered in all"), "{page}");
    assert!(panel.nodes.insist(&["route", "remove", "aerospace.example", "--hold"]).status.success());
    page_with(root, "Mail flows, but needs attention", "Held until a destination server is set");

    // A long list is cut, and the rest is still counted.
    panel.nodes.route(".many.example", servers[1].address());
    let many: Vec<String> = (0..30).map(|n| format!("a@d{n}.many.example")).collect();
    send(&panel, &Vec::from_iter(many.iter().map(String::as_str)));
    root.open("/cluster").assert_text("Waiting now 34").assert_text("Recipients in other domains: 11");

    let failing = Customer::start();
    failing.set_down(true);
    panel.nodes.route("clinic.example", failing.address());
    send(&panel, &["a@clinic.example"]);
    page_with(&support.browser, "Mail flows", "a customer's own server");

    // A second domain on that server gets no probe of its own. Earlier deliveries do not hide the outage.
    panel.customer("Second", "second.example");
    panel.nodes.route("second.example", failing.address());
    send(&panel, &["a@second.example"]);
    page_with(&support.browser, "Mail is accepted, but not delivered", "and 1 other domain")
        .assert_text("Delivered 2");
}

#[test]
fn the_verdict_follows_the_nodes_down_to_the_last() {
    // Nodes 1 and 2 share a power feed.
    let mut panel = Panel::start_with(&|_, text| text.replace("power = \"B\"", "power = \"A\""));
    let support = panel.staff("oncall", &["--support"]).browser;
    page_with(&support, "Mail flows", "new mail stops if node 3 or power feed A fails").assert_text("Valid");

    let out = panel.nodes.dir().display().to_string();
    let drill =
        panel.nodes.ask(&["drill", "customer-outage", "--for", "300ms", "--rate", "10", "--out", &out]);
    assert!(drill.status.success(), "{drill:?}");
    support.on(2).open("/cluster").assert_text("Promises kept").assert_text("customer-outage");

    panel.nodes.kill(3);
    page_with(&support, "No mail is accepted", "Node 3 does not answer")
        .assert_text("both power feed and network");
    panel.nodes.start(3);
    page_with(&support, "Mail flows", "All 3 nodes accept mail");
    panel.nodes.kill(2);
    page_with(&support, "Mail flows, but needs attention", "Node 2 does not answer");
    panel.nodes.kill(3);
    let page =
        page_with(&support, "No quorum: no mail flows here", "Node 3 does not answer").assert_text("stale");
    assert!(!page.text().contains("Waiting now"), "{page}");
    panel.api_with("").get("/egress").assert_ok();
    panel.browser().open("/addresses").assert_ok();
}
