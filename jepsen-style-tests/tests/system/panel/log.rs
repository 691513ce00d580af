//! The log: what a customer finds, and what it never sees.

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::panel::filter::{STRANGER, letter, without_rate_limit};
use jepsen_style_tests::panel::smarthost::Submitter;
use jepsen_style_tests::panel::{Api, Panel, Tenant};
use jepsen_style_tests::peers::odd_scanner::GTUBE;
use jepsen_style_tests::run::nodes::holdfast;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use crate::authentication::said;
use crate::filter::assert_has;

/// Sends a letter of [`STRANGER`], and returns its queue id or the refusal.
pub(super) fn send(panel: &Panel, node: u64, to: &str) -> Result<String, String> {
    panel.stranger(node).send(STRANGER, to, &letter(to, "Confidential subject", "Some words."))
}

/// Waits until a search returns just these recipients with their outcomes, in any order. Returns the page.
#[track_caller]
pub(super) fn wait_lines(api: &Api, tenant: &Tenant, query: &str, expected: &[&str]) -> Value {
    let mut page = Value::Null;
    let mut before = Vec::new();
    wait_for(&format!("{query}: {expected:?}"), || {
        page = api.get(&format!("{}/logs?{query}", tenant.path)).assert_ok().json();
        let line = |it: &Value| format!("{} {}", it["to"].as_str().unwrap(), it["outcome"].as_str().unwrap());
        let mut lines = Vec::from_iter(page["items"].as_array().unwrap().iter().map(line));
        lines.sort();
        if lines != before {
            println!("{query}: {lines:?}");
        }
        before = lines;
        before == expected
    });
    page
}

/// Verifies a receipt with the authorities of these clusters, and returns the output.
fn verify(receipt: &str, clusters: &[&std::path::Path]) -> String {
    let file = clusters[0].join("downloaded-receipt").display().to_string();
    std::fs::write(&file, receipt).unwrap();
    let authorities =
        clusters.iter().map(|dir| format!("--ca={}/pki/ca.crt", dir.display())).collect::<Vec<_>>();
    let words = ["receipt", "verify", &file].into_iter().chain(authorities.iter().map(String::as_str));
    let output = holdfast(&Vec::from_iter(words));
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn a_customer_finds_messages_and_refusals_and_nothing_of_another() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bounce"]);
    panel.nodes.stop_keeping("acme.example");
    let other = panel.relayed_customer("Other", "other.example", &["secret"]);
    let person = panel.administrator(&acme);
    let api = panel.key(&person, &["logs_view"]).on(3);
    let browser = person.browser;
    let shared = send(&panel, 1, "ann@acme.example, secret@other.example").unwrap();
    let foreign = send(&panel, 2, "secret@other.example").unwrap();
    panel.stranger(2).send_as("billing@shop.example", "bounce@acme.example").unwrap();
    for to in ["typo@acme.example", "typo@other.example"] {
        assert!(send(&panel, 2, to).unwrap_err().starts_with("550"));
    }
    let all @ [ann, bounce, typo] =
        ["ann@acme.example delivered", "bounce@acme.example bounced", "typo@acme.example refused"];
    let page = wait_lines(&api, &acme, "", &all);
    assert_eq!((&page["gaps"], &page["items"][0]["reason"]), (&json!([]), &json!("unknown_mailbox")));
    for (query, expected) in [
        ("q=ANN@acme.example", &[ann][..]),
        ("q=Ann%20Lee%20%3Cann@acme.example%3E", &[ann]),
        ("q=lab@far.example", &[ann, typo]),
        ("q=shop.example", &[bounce]),
        ("q=%3Cresults@mail.far.example%3E", &[ann]),
        (&format!("q={shared}"), &[ann]),
        ("q=typ", &[typo]),
        ("outcome=refused", &[typo]),
        ("domain=acme.example&from=2020-01-01", &all),
        ("to=2020-01-01", &[]),
        ("q=secret@other.example", &[]),
        ("q=other.example", &[]),
        ("domain=other.example", &[]),
        (&format!("q={foreign}"), &[]),
    ] {
        wait_lines(&api, &acme, query, expected);
    }
    wait_lines(panel.api(), &other, "q=secret", &["secret@other.example delivered"; 2]);
    for query in ["q=two%20words", "outcome=lost", "from=yesterday", "after=x"] {
        api.get(&format!("{}/logs?{query}", acme.path)).assert_status(422);
    }

    let path = format!("{}/logs/{shared}", acme.path);
    wait_for("the erasure", || api.get(&path).json()["erased_at"].is_string());
    let list = browser.open(&format!("{}/logs", acme.path)).assert_text("Add the mailbox");
    let story = browser.click(&list, "ann@acme.example");
    assert_has(
        &story.text(),
        &["Received", "Delivered", "relay.example", "TLS", "Erased on nodes 1, 2 and 3"],
    );
    let receipts =
        [browser.click(&story, "Download the receipt").body, api.get(&format!("{path}/receipt")).body];
    for receipt in &receipts {
        assert_has(&verify(receipt, &[panel.nodes.dir()]), &["is valid", "ann@acme.example"]);
        assert_has(&verify(&receipt.replace("ann@", "amy@"), &[panel.nodes.dir()]), &["NOT valid"]);
    }
    for text in [list.body, story.body, api.get(&path).body].iter().chain(&receipts) {
        assert!(
            ["secret@", "other.example", "Confidential", &other.id].iter().all(|it| !text.contains(it)),
            "{text}"
        );
    }
    for below in ["", "/receipt"] {
        api.get(&format!("{}/logs/{foreign}{below}", acme.path)).assert_status(404);
    }

    // Operators have the same searches, over all customers.
    assert_has(&said(&panel, "trace lab@far.example"), &[&shared, &foreign, "to <typo@acme.example>"]);
    assert_has(&said(&panel, "trace shop.example"), &["bounce@acme.example"]);
    let refused = panel.nodes.ask(&["trace", "typo@acme.example", "--json"]);
    assert!(refused.status.success(), "{refused:?}");
    assert_eq!(serde_json::from_slice::<Value>(&refused.stdout).unwrap()["refusals"][0]["sender"], STRANGER);
}

#[test]
fn mail_is_found_by_its_author_by_parts_of_addresses_and_by_what_people_paste() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let other = panel.customer("Other", "other.example");
    let acme = panel.relayed_customer("Acme", "acme.example", &["cy", "cy+xray", "lucy"]);
    panel.turn_filter_on(&acme);
    let send = |author: &str, to: &str, text: &str| {
        let message = letter(to, "Images", text).replace(STRANGER, author);
        panel.stranger(1).send("7f3a-01@mailer.example", to, &message)
    };
    let id = send("Front.Office@imaging.example", "cy+xray@acme.example", "They are ready.").unwrap();
    send("offers@imaging.example", "lucy@acme.example", GTUBE).unwrap_err();
    let both @ [cy, lucy] = ["cy+xray@acme.example delivered", "lucy@acme.example refused"];
    for (query, expected) in [
        ("mailer.example", &both[..]),
        ("imaging.example", &both),
        ("front.office@imaging.example", &[cy]),
        ("front.office@imaging.example&outcome=delivered", &[cy]),
        ("front.office@imaging.example&outcome=bounced", &[]),
        ("offers@imaging.example", &[lucy]),
        ("cy@acme.example", &[cy]),
        ("cy@", &[cy]),
        ("cy%2Bxray@acme", &[cy]),
        ("office@imag", &[cy]),
        ("%22offers@imaging.example%22", &[lucy]),
        ("%E2%80%9Coffers%E2%80%9D", &[lucy]),
        ("lucy@acme.example%3B", &[lucy]),
        ("mailto:cy%2Bxray@acme.example", &[cy]),
    ] {
        wait_lines(panel.api(), &acme, &format!("q={query}"), expected);
    }
    wait_lines(panel.api(), &other, "q=imaging.example", &[]);
    let browser = panel.administrator(&acme).browser;
    for path in [format!("{}/logs", acme.path), format!("{}/logs/{id}", acme.path)] {
        assert_has(&browser.open(&path).text(), &["Front.Office@imaging.example", "7f3a-01@mailer.example"]);
    }
    browser.open(&format!("{}/logs?q=unheard", acme.path)).assert_text("has only its envelope sender");
}

#[test]
fn a_mailbox_user_sees_only_their_own_mail_with_its_judgement() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    panel.api().patch(&acme.domain_path, json!({ "mailbox_login": true })).assert_ok();
    panel.turn_filter_on(&acme);
    let browser = panel.mailbox_user("ann@acme.example");
    let log = format!("{}/logs", acme.path);
    let held = panel.quarantine("ann@acme.example, bob@acme.example", "Offer").replace("-0", "");
    let of_bob = send(&panel, 1, "bob@acme.example").unwrap();
    let lines =
        ["ann@acme.example quarantined", "bob@acme.example delivered", "bob@acme.example quarantined"];
    wait_lines(panel.api(), &acme, "q=far.example", &lines);
    let story = browser.open(&format!("{log}/{held}")).assert_text("spam");
    for page in [browser.open(&log).assert_text("Quarantined"), browser.click(&story, "as JSON"), story] {
        assert!(!page.body.contains("bob@"), "{page}");
    }
    browser.open(&format!("{log}/{of_bob}")).assert_status(404);
    browser.open(&format!("{log}?q=bob@acme.example")).assert_text("No mail matches");
}

#[test]
fn outgoing_mail_is_in_the_log_of_its_sender() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let other = panel.relayed_customer("Other", "other.example", &["bob"]);
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({ "domains": ["acme.example"] }));
    login.connect(&panel.nodes, 1).send_as("ann@acme.example", "bob@other.example, eve@far.example").unwrap();
    let both = ["bob@other.example delivered", "eve@far.example delivered"];
    let page = wait_lines(panel.api(), &acme, "q=ann@acme.example", &both);
    // The other customer's mail begins when this one arrives at its MX.
    wait_lines(panel.api(), &other, "", &[]);
    let id = page["items"][0]["id"].as_str().unwrap();
    panel.api().get(&format!("{}/logs/{id}", other.path)).assert_status(404);
    // A forged sender gives its domain's owner no sight.
    panel.stranger(1).send_as("forged@acme.example", "bob@other.example").unwrap();
    wait_lines(panel.api(), &other, "q=forged@acme.example", &both[..1]);
    wait_lines(panel.api(), &acme, "q=forged@acme.example", &[]);
}

#[test]
fn the_next_owner_of_a_domain_sees_nothing_of_its_past() {
    let panel = Panel::start();
    let first = panel.relayed_customer("First", "acme.example", &["ann"]);
    let api = panel.api();
    let id = send(&panel, 1, "ann@acme.example").unwrap();
    send(&panel, 1, "typo@acme.example").unwrap_err();
    let past = ["ann@acme.example delivered", "typo@acme.example refused"];
    super::overview::wait_figure(api, &first.domain_path, "/total/refused", 1);
    panel.nodes.wait_drained();
    api.delete(&first.domain_path).assert_ok();
    let next = panel.relayed_customer("Next", "acme.example", &["bob"]);
    send(&panel, 1, "bob@acme.example").unwrap();
    wait_lines(api, &next, "", &["bob@acme.example delivered"]);
    wait_lines(api, &first, "domain=acme.example", &past);
    api.get(&format!("{}/logs/{id}", next.path)).assert_status(404);
    let counts = super::overview::wait_figure(api, &next.domain_path, "/total/delivered", 1);
    assert_eq!((&counts["total"]["refused"], &counts["unknown_addresses"]), (&json!(0), &json!([])));
}

#[test]
fn pages_have_each_line_once_and_a_node_that_is_away_is_named() {
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api().clone();
    let mut sent = Vec::new();
    for n in 0..45 {
        let node = n % 3 + 1;
        let typo = format!("typo{n}@acme.example");
        sent.push(send(&panel, node, "ann@acme.example").unwrap());
        sent.extend(send(&panel, node, &typo).err().map(|_| typo));
    }
    panel.nodes.wait_drained();
    sent.sort();
    wait_for("all lines, each once", || {
        let mut found = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let page = api.get(&format!("{}/logs?limit=7{cursor}", acme.path)).assert_ok().json();
            let items = page["items"].as_array().unwrap().iter();
            found.extend(items.map(|it| it["id"].as_str().or(it["to"].as_str()).unwrap().to_string()));
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        found.sort();
        found == sent
    });
    api.post(&format!("{}/queue/pause", acme.domain_path), json!({ "hours": 1 })).assert_ok();
    let untried = panel.stranger(3).send_as("late@far.example", "ann@acme.example").unwrap();
    panel.nodes.kill(3);
    panel.nodes.wait_leader();
    for query in [&format!("q={untried}"), "q=late@far.example", "outcome=waiting"] {
        wait_lines(&api, &acme, query, &["ann@acme.example waiting"]);
    }
    assert_has(
        &api.get(&format!("{}/logs", acme.path)).json()["gaps"].to_string().to_lowercase(),
        &["node 3"],
    );
    let browser = &panel.superuser().browser;
    browser.open(&format!("{}/logs?q=typo2@acme.example", acme.path)).assert_text("Some mail may be missing");
    let receipt = api.get(&format!("{}/logs/{}/receipt", acme.path, sent[0])).assert_ok().body;
    assert_has(&verify(&receipt, &[panel.nodes.dir()]), &["is valid", "nodes 1 and 2", "ode 3"]);
}

#[test]
fn addresses_and_replies_stay_text() {
    let panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let sly = r#""<b>\"x\" to=<a@b.example>,"@far.example"#;
    let browser = panel.administrator(&acme).browser;
    panel.server.set_refusal("RCPT", Some("450 4.2.0 <script>alert(1)</script>\t\"full\" (soon)"));
    let id = panel.stranger(1).send(sly, "ann@acme.example", &letter("ann@acme.example", "A", "B")).unwrap();
    panel.stranger(1).send_as(sly, r#""<i>'y'"@acme.example"#).unwrap_err();
    let pages = [format!("{}/logs", acme.path), format!("{}/queue", acme.domain_path)];
    for path in pages.into_iter().chain([format!("{}/logs/{id}", acme.path)]) {
        wait_for(&path, || browser.open(&path).text().contains("<script>alert(1)</script>"));
        let page = browser.open(&path);
        assert!(["<script>alert", "<b>", "<i>"].iter().all(|it| !page.body.contains(it)), "{page}");
    }
    let items = panel.api().get(&format!("{}/logs", acme.path)).json()["items"].take();
    assert_eq!(
        (items.as_array().unwrap().len(), &items[1]["to"]),
        (2, &json!("ann@acme.example")),
        "{items}"
    );
}

#[test]
fn a_flood_of_refusals_evicts_no_message() {
    let panel = Panel::start_with(&|_, text| without_rate_limit(&text) + "[trace]\nmax_bytes = \"1MiB\"\n");
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let id = send(&panel, 1, "ann@acme.example").unwrap();
    panel.refuse(1, "acme.example", 0..20_000);
    wait_lines(panel.api(), &acme, "q=guess19999@acme.example", &["guess19999@acme.example refused"]);
    wait_lines(panel.api(), &acme, "q=guess0@acme.example", &[]);
    let page = wait_lines(panel.api(), &acme, "q=ann@acme.example", &["ann@acme.example delivered"]);
    assert!(page["refusals_since"].as_str() >= page["complete_since"].as_str(), "{page}");
    panel.api().get(&format!("{}/logs/{id}", acme.path)).assert_text("received");
    let Some(metrics) = panel.nodes.metrics(1) else { return };
    assert_has(&metrics, &["holdfast_trace_shortened_to_seconds 0\n"]);

    let many = Vec::from_iter((0..50).map(|n| format!("{}{n}@people.example", "x".repeat(50)))).join(", ");
    wait_for("messages to fill the journal", || {
        (0..20).for_each(|_| drop(panel.stranger(1).send_as(STRANGER, &many)));
        !panel.nodes.metrics(1).unwrap().contains("holdfast_trace_shortened_to_seconds 0\n")
    });
}

#[test]
fn the_log_the_counts_and_the_waiting_mail_cover_all_datacenters() {
    let mut fleet = Fleet::start_with(Setup::new(&["la", "lv", "ny"]).with_panel());
    let acme = fleet.panel().relayed_customer("Acme", "acme.example", &["ann", "bob"]);
    let api = fleet.panel().api().clone();
    let away = fleet.panel().api().on(fleet.number("lv", 2));
    fleet.wait_takes("lv", "bob@acme.example");
    std::thread::sleep(std::time::Duration::from_millis(300));
    fleet.panel().nodes.wait_drained();
    let send = |at: &str, to: &str| {
        Submitter(Client::connect(1, &fleet.nodes(at).smtp(1)).unwrap()).send_as(STRANGER, to)
    };
    let queue = format!("{}/queue", acme.domain_path);
    away.post(&format!("{queue}/pause"), json!({ "hours": 1 })).assert_ok();
    wait_for("the pause in both", || fleet.run("lv", "status").contains("planned work"));
    send("la", "ann@acme.example").unwrap();
    let id = send("lv", "bob@acme.example").unwrap();
    send("lv", "typo@acme.example").unwrap_err();
    for api in [&api, &away] {
        assert_has(&api.get(&queue).body, &["ann@acme.example", "bob@acme.example"]);
    }
    assert_has(&fleet.run("la", "queue list --to BOB@acme.example"), &[&id]);
    away.post(&format!("{queue}/resume"), Value::Null).assert_ok();
    let all = ["ann@acme.example delivered", "bob@acme.example delivered", "typo@acme.example refused"];
    for api in [&api, &away] {
        assert_eq!(wait_lines(api, &acme, "q=far.example", &all)["gaps"], json!([]));
        super::overview::wait_figure(api, &acme.domain_path, "/total/delivered", 2);
    }
    let receipt = api.get(&format!("{}/logs/{id}/receipt", acme.path)).assert_ok().body;
    assert_has(
        &verify(&receipt, &["la", "lv", "ny"].map(|it| fleet.nodes(it).dir())),
        &["is valid", "for lv"],
    );

    fleet.kill("lv");
    let gaps = || api.get(&format!("{}/logs", acme.path)).json()["gaps"].to_string();
    wait_for("the gap", || gaps().contains("lv"));
    println!("{}", gaps());
    assert_eq!(api.get(&queue).json()["missing_datacenters"], json!(["lv"]));
}
