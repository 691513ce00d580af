//! Operators' marks and the roles `monitor` and `logs`, beside a restricted customer.

use jepsen_style_tests::run::log_store::shell;
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{program, signal, wait_for};
use serde_json::json;

use super::{answer, evidence_of, part, start};
use crate::authentication::said;
use crate::filter::assert_has;

#[test]
fn only_marked_operators_see_a_customer_and_each_look_is_recorded() {
    let Some(_) = program("curl") else { return };
    let (panel, acme, bolt) = start(&|_, text| text);
    let dir = panel.nodes.dir();
    panel.api().patch(&acme.path, json!({ "restricted": true })).assert_ok();
    panel.nodes.wait_drained();
    panel.server.set_down(true);
    Client::connect(1, &panel.nodes.smtp(1)).unwrap().transact(
        "lab",
        &["ann@acme.example"],
        &message("lab", 500),
    );
    for words in ["home --us-person", "abroad", "graphs --role monitor", "vault --role logs --us-person"] {
        shell(dir, &format!("{} pki operator {words}", binary().display()));
    }
    let by = |name: &str, words: &str| {
        said(&panel, &format!("{words} --identity {}/pki/operator-{name}.pem", dir.display()))
    };
    let admin = panel.nodes.wait_healthy()["nodes"][panel.nodes.wait_leader() as usize - 1]["admin"]
        .as_str()
        .unwrap()
        .to_string();
    let metrics = |cert: &str| {
        shell(&dir.join("pki"), &format!("curl -s --cacert ca.crt --cert {cert} https://{admin}/metrics"))
    };
    wait_for("a series with the domain", || {
        ["acme.example", "relay.example"].iter().all(|it| metrics("operator-home.pem").contains(it))
    });
    assert_has(&by("abroad", "queue list"), &["ann@acme.example"]);
    assert_has(&by("abroad", "mailbox list acme.example"), &["joann"]);
    assert_has(&by("home", "trace ann@acme.example"), &["waiting"]);
    assert_has(&said(&panel, "doctor"), &["us_persons_only"]);
    let evidence = evidence_of(&panel, &acme);
    ["US persons only", "Operators' reads"]
        .iter()
        .for_each(|it| assert_has(&answer(&evidence, it), &["not_met"]));
    let reads = part(&evidence, "lists", "Reads by operators").to_string();
    assert_has(
        &reads,
        &[
            r#""abroad","queue list""#,
            r#""abroad","mailbox list""#,
            r#""home","trace state""#,
            r#""home","metrics""#,
        ],
    );
    assert!(!evidence_of(&panel, &bolt).to_string().contains("abroad"));

    shell(dir, "sed -i '/^\\[admin\\]/a us_persons_only = true' node-?.toml");
    (1..=3).for_each(|id| assert!(signal("HUP", panel.nodes.pid(id).unwrap())));
    wait_for("the setting", || {
        answer(&evidence_of(&panel, &acme), "US persons only").starts_with("configured: 3 of 3")
    });
    for words in ["status", "queue list", "trace ann@acme.example", "logs retention", "customer usage"] {
        assert_has(&by("abroad", words), &["not marked as a US person's"]);
        ["graphs", "vault"].iter().for_each(|name| assert_has(&by(name, words), &["needs the role"]));
    }
    assert_has(&by("home", "queue list"), &["ann@acme.example"]);
    assert_has(&by("home", "logs retention acme.example --days 30"), &["needs the role admin"]);
    assert_has(&metrics("operator-abroad.pem"), &["not marked"]);
    for text in ["operator-graphs.pem", "node-1.crt --key node-1.key"].map(metrics) {
        assert!(
            text.contains("holdfast_queue_messages 1")
                && !text.contains(".example")
                && !text.contains(&acme.id),
            "{text}"
        );
    }
    assert!(!said(&panel, "doctor").contains("us_persons_only"));
}
