//! Reading customers' logs and evidence.

use std::collections::BTreeSet;

use jepsen_style_tests::panel::{DIRECTORIES_LEVEL, Panel, Tenant};
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use serde_json::Value;

/// Starts a cluster with the customers Acme and Bolt.
pub(crate) fn start(edit: &dyn Fn(u64, String) -> String) -> (Panel, Tenant, Tenant) {
    let panel = Panel::start_with(edit);
    panel.nodes.wait_level(DIRECTORIES_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann", "joann"]);
    let bolt = panel.relayed_customer("Bolt", "bolt.example", &["bob"]);
    (panel, acme, bolt)
}

/// Has a message delivered, and returns its queue id.
pub(crate) fn relay(panel: &Panel, to: &[&str]) -> String {
    let sent = Client::connect(1, &panel.nodes.smtp(1)).unwrap().transact("lab", to, &message("lab", 500));
    panel.nodes.wait_drained();
    sent.id.expect("a 250")
}

/// Restarts all nodes without their journals.
pub(crate) fn drop_journals(panel: &mut Panel) {
    panel.nodes.kill_all();
    for id in 1..=3 {
        ["trace", "refusals"]
            .iter()
            .for_each(|it| std::fs::remove_dir_all(panel.nodes.data(id).join(it)).unwrap());
        panel.nodes.start(id);
    }
    panel.nodes.wait_healthy();
}

pub(crate) fn search(panel: &Panel, tenant: &Tenant, query: &str) -> Value {
    panel.api().get(&format!("{}/logs?{query}", tenant.path)).assert_ok().json()
}

/// Checks that no row is doubled, and returns the ids of the deliveries.
#[track_caller]
pub(crate) fn deliveries(rows: &[Value]) -> Vec<String> {
    let mut places = BTreeSet::new();
    for row in rows.iter().filter(|it| it["kind"] != "gap") {
        assert!(places.insert((row["cluster"].as_str(), row["place"].as_str())), "doubled: {row}");
    }
    let mut ids = Vec::from_iter(
        rows.iter().filter(|it| it["status"] == "sent").map(|it| it["id"].as_str().unwrap().to_string()),
    );
    ids.sort();
    ids
}

/// Returns mark and text of an answer in the evidence.
#[track_caller]
pub(crate) fn answer(evidence: &Value, title: &str) -> String {
    let it = part(evidence, "answers", title);
    format!("{}: {}", it["mark"].as_str().unwrap_or("absent"), it["text"].as_str().unwrap_or(title))
}

pub(crate) fn part<'a>(evidence: &'a Value, kind: &str, title: &str) -> &'a Value {
    evidence["sections"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it[kind].as_array().unwrap())
        .find(|it| it["title"] == title)
        .unwrap_or(&Value::Null)
}

pub(crate) fn evidence_of(panel: &Panel, tenant: &Tenant) -> Value {
    panel.api().get(&format!("{}/evidence?from=2020-01-01", tenant.path)).assert_ok().json()
}

/// Returns the evidence of the whole service, as `holdfast evidence` writes it.
pub(crate) fn evidence_of_service(nodes: &Nodes) -> Value {
    let out = nodes.dir().join("evidence");
    let output = nodes.insist(&["evidence", "--out", out.to_str().unwrap()]);
    assert!(output.status.success(), "{output:?}");
    let evidence = serde_json::from_slice(&std::fs::read(out.join("evidence.json")).unwrap()).unwrap();
    std::fs::remove_dir_all(out).unwrap();
    evidence
}

pub(crate) fn number_in(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |it| it.parse().unwrap())
}
