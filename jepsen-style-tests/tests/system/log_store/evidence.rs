//! The evidence turns red for what happened, and no change to its files goes unnoticed.

use std::time::{Duration, Instant};

use jepsen_style_tests::panel::Panel;
use jepsen_style_tests::panel::filter::STAND_IN;
use jepsen_style_tests::run::log_store::{LogStore, shell};
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::{answer, evidence_of, part, relay, start};
use crate::authentication::said;
use crate::filter::assert_has;

/// The least time without a quorum.
const OUTAGE_S: u64 = 24;

fn try_mail(panel: &Panel, node: u64, to: &str) -> Option<String> {
    Client::connect(node, &panel.nodes.smtp(node)).ok()?.transact("lab", &[to], &message("lab", 500)).id
}

#[test]
fn a_cleartext_hop_a_late_erasure_and_an_outage_show_with_and_without_a_store() {
    let (mut panel, acme, bolt) = start(&|_, text| text);
    let Some(mut store) = LogStore::prepare("vault", &[&panel.nodes], "") else { return };
    let mut client = Client::connect_encrypted(1, &panel.nodes.smtp(1)).unwrap();
    client.transact("lab", &["bob@bolt.example"], &message("lab", 500)).id.unwrap();
    drop(client);
    wait_for("a clean record", || {
        answer(&evidence_of(&panel, &bolt), "Erasure").starts_with("measured: 3 copies")
    });
    assert_has(&answer(&evidence_of(&panel, &acme), "TLS from senders"), &["no_data"]);

    panel.nodes.insist(&["cluster", "transfer", "--to", "1"]);
    panel.api().post(&format!("{}/queue/pause", acme.domain_path), json!({ "hours": 1 })).assert_ok();
    let id = try_mail(&panel, 1, "ann@acme.example").unwrap();
    std::thread::sleep(Duration::from_secs(1));
    panel.nodes.pause(3, true);
    said(&panel, "route resume acme.example");
    let on_node_1 = || panel.api().clone().on(1).get(&format!("{}/evidence", acme.path)).json();
    wait_for("the missing erasure", || answer(&on_node_1(), "Erasure on every node").starts_with("not_met"));
    panel.nodes.pause(3, false);
    panel.nodes.wait_healthy();
    wait_for("the late erasure", || answer(&on_node_1(), "Erasure").starts_with("not_met"));

    // Node 3 is alone twice, and refuses nothing at first: after the others die, and after its start.
    let began = Instant::now();
    (1..=2).for_each(|id| panel.nodes.kill(id));
    std::thread::sleep(Duration::from_secs(OUTAGE_S / 2));
    panel.nodes.kill(3);
    panel.nodes.start(3);
    std::thread::sleep(Duration::from_secs(OUTAGE_S / 2));
    (1..=2).for_each(|id| panel.nodes.start(id));
    wait_for("a 250", || (1..=3).any(|node| try_mail(&panel, node, "ann@acme.example").is_some()));
    let down_s = began.elapsed().as_secs_f64();
    panel.nodes.wait_healthy();
    let check = |source: &str| {
        let evidence = evidence_of(&panel, &acme);
        let other = evidence_of(&panel, &bolt);
        assert_has(&evidence["sources"].to_string(), &[source]);
        for (title, list) in [("TLS from senders", "Hops in the clear"), ("Erasure", "Late erasures")] {
            println!("{source}: {title}: {}", answer(&evidence, title));
            assert_has(
                &format!("{} {}", answer(&evidence, title), part(&evidence, "lists", list)),
                &["not_met", &id],
            );
            assert_has(&answer(&other, title), &["measured"]);
        }
        let outages = part(&evidence, "lists", "Outages")["rows"].as_array().unwrap();
        let shown = outages.iter().map(|it| it[1].as_str().unwrap().parse::<u32>().unwrap()).max().unwrap();
        println!("{source}: senders saw {down_s:.1} s, the evidence {shown} s");
        // A second at either end counts as up if a part of it was.
        assert!(u64::from(shown) >= OUTAGE_S - 2 && f64::from(shown) <= down_s + 2.0);
        assert!(answer(&evidence, "Availability").starts_with("not_met"));
        assert!(["acme", "Acme", &id, &acme.id].iter().all(|it| !other["sections"].to_string().contains(it)));
    };
    check("trace data");
    store.start();
    store.wait_working(&panel.nodes);
    check("vault");
    store.export(&panel.nodes, &acme.id);
    check("vault");
    if let Ok(dir) = std::env::var("HOLDFAST_PAGES") {
        said(&panel, "logs verify");
        println!("{}", said(&panel, &format!("evidence --customer acme.example --out {dir}/evidence")));
        ["evidence", "retention", "logs"]
            .iter()
            .for_each(|it| drop(panel.superuser().browser.open(&format!("{}/{it}", acme.path))));
    }
}

#[test]
fn the_files_are_signed_and_strangers_text_stays_text() {
    let (panel, acme, _) = start(&|_, text| text);
    relay(&panel, &["ann@acme.example"]);
    let dir = panel.nodes.dir();
    let browser = panel.administrator(&acme).browser;
    let run = |words: &str| {
        shell(dir, &format!("HOLDFAST_CONFIG=node-1.toml {} {words} 2>&1 || echo failed", binary().display()))
    };
    browser
        .submit(
            browser
                .open(&format!("{}/keys/new", acme.path))
                .form_with("access")
                .set("name", "=1+<script>")
                .set("access", "all"),
        )
        .assert_ok();
    for (topic, text, result) in [
        ("stuff", "x", "is no topic"),
        ("staff", "We are compliant.", "auditor's verdict"),
        ("staff", "All are <b>screened.", "1 statement"),
    ] {
        std::fs::write(
            dir.join("statements.toml"),
            format!(
                "\u{feff}[{topic}]\r\ntext = '{text}'\r\nauthor = 'Security officer'\r\ndate = 2026-01-05\r\n"
            ),
        )
        .unwrap();
        assert_has(&run("logs statements statements.toml"), &[result]);
    }
    for (words, result) in [
        ("--from 5.1.2026", "such as 2027-01-31"),
        ("--from 2999-01-01", "future"),
        ("--customer nobody", "no customer"),
        ("--customer acme.example", "not met: Retention"),
        ("", "already holds"),
    ] {
        assert_has(&run(&format!("evidence --out pack {words}")), &[result]);
    }
    let all = shell(dir, "cat pack/evidence.html pack/*.csv");
    assert_has(
        &all,
        &[
            "=1+&lt;script&gt;",
            "\"'=1+<script>\"",
            "All are &lt;b&gt;screened. (Security officer, 2026-01-05)",
        ],
    );
    assert!(!all.to_lowercase().contains("compliant") && !all.contains("bolt."));
    let verify = |file: &str| run(&format!("receipt verify {file} --ca pki/ca.crt"));
    for (file, edit, checked) in [
        ("evidence.html", "s/Not met/Measured/", "html"),
        ("evidence.html", "$a<p>", "html"),
        ("evidence.json", "s/not_met/measured/", "json"),
        ("people.csv", "2d", "json"),
    ] {
        shell(dir, &format!("rm -rf copy; cp -r pack copy; sed -i '{edit}' copy/{file}"));
        assert_has(&verify(&format!("pack/evidence.{checked}")), &["is valid"]);
        assert_has(&verify(&format!("copy/evidence.{checked}")), &["NOT valid", "was changed"]);
    }
    assert_has(
        &run(&format!("receipt verify pack/evidence.html --ca-fingerprint {}", "0".repeat(64))),
        &["NOT valid"],
    );
    let page = browser.open(&format!("{}/evidence", acme.path)).assert_text("traveled in the clear");
    assert_has(&browser.open(&page.link("Hops in the clear")).body, &["\"received\""]);
    std::fs::write(
        dir.join("own.html"),
        browser.open(&format!("{}/evidence?file=evidence.html", acme.path)).body,
    )
    .unwrap();
    assert_has(&verify("own.html"), &["is valid"]);
    let before_all = panel.api().get(&format!("{}/evidence?from=2020-01-01&to=2020-01-31", acme.path)).json();
    for title in [
        "Operators' reads",
        "In the panel",
        "Changes in the panel",
        "Completeness of the log",
        "Erasure",
        "Availability",
    ] {
        assert_has(&answer(&before_all, title), &["no_data"]);
    }
    run("evidence --from 2026-01-01 --to 2999-01-01 --out service");
    let service: Value = serde_json::from_str(&shell(dir, "cat service/evidence.json")).unwrap();
    assert_has(&part(&service, "lists", "Acts of operators").to_string(), &["logs statements"]);
}

#[test]
fn mail_that_waits_or_is_put_off_shows() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let [acme, bolt] = [("Acme", "acme.example"), ("Bolt", "bolt.example")]
        .map(|(name, domain)| panel.relayed_customer(name, domain, &["ann"]));
    panel.api().post(&format!("{}/queue/pause", bolt.domain_path), json!({ "hours": 1 })).assert_ok();
    try_mail(&panel, 1, "ann@bolt.example").unwrap();
    panel.turn_filter_on(&acme);
    std::fs::remove_file(panel.nodes.dir().join(STAND_IN)).unwrap();
    wait_for("a 451", || try_mail(&panel, 1, "ann@acme.example").is_none());
    let shows = |tenant, title, text: &str| answer(&evidence_of(&panel, tenant), title).contains(text);
    wait_for("the 451 in the evidence", || shows(&acme, "Availability", "had to be sent again"));
    assert!(shows(&acme, "Availability", "not_met") && !shows(&bolt, "Availability", "sent again"));
    wait_for("the waiting mail", || shows(&bolt, "Longest wait", "still waits"));
    assert!(shows(
        &bolt,
        "Encryption at rest",
        "mail log, which names senders and recipients, is not encrypted"
    ));
}

#[test]
fn a_store_that_was_away_gets_the_whole_activity_of_a_removed_customer() {
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::beside(&panel.nodes, "") else { return };
    store.wait_working(&panel.nodes);
    store.kill();
    let admin = panel.key(&panel.administrator(&acme), &[]);
    (0..310).for_each(|n| drop(admin.get(&format!("{}/logs?q=query{n}@far.example", acme.path)).assert_ok()));
    panel.api().delete(&format!("{}?force=true", acme.domain_path)).assert_ok();
    panel.api().delete(&acme.path).assert_ok();
    store.start();
    store.wait_working(&panel.nodes);
    let count = |text: &str| {
        store.export(&panel.nodes, &acme.id).iter().filter(|it| it.to_string().contains(text)).count()
    };
    wait_for("the last entry", || count("Removed the domain") == 1);
    assert_eq!(count("Searched the log"), 310);
}
