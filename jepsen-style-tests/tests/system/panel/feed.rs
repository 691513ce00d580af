//! The feed for a customer's SIEM, and the log as CSV.

use std::collections::BTreeSet;

use jepsen_style_tests::panel::{Api, Panel, RESELLERS_LEVEL, Tenant};
use jepsen_style_tests::tools::wait_for;
use serde_json::{Value, json};

use super::log::send;
use crate::filter::assert_has;

/// A client that follows the feed.
struct Reader {
    api: Api,
    path: String,
    query: String,
    lines: Vec<Value>,
}

impl Reader {
    fn new(api: &Api, tenant: &Tenant, query: &str) -> Reader {
        Reader {
            api: api.clone(),
            path: format!("{}/feed", tenant.path),
            query: query.into(),
            lines: Vec::new(),
        }
    }

    /// Reads one answer from a node. No event may come twice.
    fn read(&mut self, node: u64) -> &Reader {
        let answer = self.api.on(node).get(&format!("{}?{}", self.path, self.query));
        if answer.status == 503 {
            return self;
        }
        self.lines
            .extend(answer.assert_ok().body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
        self.query = format!("after={}", self.lines.pop().unwrap()["next"].as_str().unwrap());
        let ids = Vec::from_iter(self.lines.iter().filter_map(|it| it["event_id"].as_str()));
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "{:#?}", self.lines);
        self
    }

    fn count(&self, field: &str, value: &str) -> usize {
        self.lines.iter().filter(|it| it[field] == value).count()
    }
}

#[test]
fn the_feed_neither_skips_nor_repeats_and_names_what_is_late_or_lost() {
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let other = panel.relayed_customer("Other", "other.example", &["bob"]);
    let api = panel.key(&panel.administrator(&acme), &["logs_view", "activity_view"]);
    let mut reader = Reader::new(&api, &acme, "");
    reader.read(1);
    api.get(&format!("{}/feed?after=0.0", acme.path)).assert_status(422);
    panel.api().get(&format!("{}/feed?{}", other.path, reader.query)).assert_status(422);
    panel.api().patch(&acme.path, json!({ "name": "Acme Clinic" })).assert_ok();
    for node in (1..=3).cycle().take(30) {
        send(&panel, node, "ann@acme.example").unwrap();
        send(&panel, node, "bob@other.example").unwrap();
        reader.read(node);
    }
    send(&panel, 2, "nobody@acme.example").unwrap_err();
    wait_for("the events", || reader.read(1).count("event", "accepted") == 30);

    send(&panel, 3, "ann@acme.example").unwrap();
    panel.nodes.wait_drained();
    panel.nodes.stop(3);
    wait_for("the delay", || reader.read(1).count("kind", "delay") > 0);
    assert_eq!(reader.count("event", "accepted"), 30);
    panel.nodes.start(3);
    wait_for("the late event", || reader.read(2).count("event", "accepted") == 31);
    wait_for("the activity", || json!(reader.read(1).lines).to_string().contains("Acme Clinic"));
    let counts = [("event", "refused"), ("event", "delivery_attempt"), ("kind", "gap")];
    assert_eq!(counts.map(|(field, value)| reader.count(field, value)), [1, 31, 0], "{:#?}", reader.lines);
    assert!(!json!(reader.lines).to_string().contains("other.example"));

    // A reader who begins earlier gets the same mail.
    let mut late = Reader::new(&api, &acme, "since=2020-01-01T00:00:00Z");
    wait_for("the same events", || late.read(3).count("event", "accepted") == 31);

    // A crash can lose the journal's last moments.
    panel.nodes.kill(3);
    panel.nodes.start(3);
    wait_for("the gap", || reader.read(1).count("kind", "gap") > 0);
}

#[test]
fn the_log_has_directions_and_its_csv_no_formula() {
    let panel = Panel::start_with_every_feature(&|_, text| text);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.dkim_key(&acme.domain_path);
    let login = panel.credential(&acme, json!({}));
    login.connect(&panel.nodes, 1).send_as("ann@acme.example", "bob@far.example").unwrap();
    panel.stranger(1).send_as("=2*3@far.example", "ann@acme.example").unwrap();
    let csv = |query: &str| panel.api().get(&format!("{}/logs.csv?{query}", acme.path)).assert_ok().body;
    let rows =
        [",outgoing,ann@acme.example,bob@far.example,", ",incoming,'=2*3@far.example,ann@acme.example,"];
    wait_for("both rows", || rows.iter().all(|row| csv("").replace('"', "").contains(row)));
    let outgoing = csv("direction=outgoing");
    assert_has(&outgoing, &["Time,Direction,", "bob@far.example"]);
    assert!(!outgoing.contains("=2*3"));
}

#[test]
fn a_reader_learns_of_a_restore() {
    let mut panel = Panel::start();
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let mut reader = Reader::new(panel.api(), &acme, "");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup").display().to_string();
    assert!(panel.nodes.insist(&["backup", &file]).status.success());
    assert_eq!(reader.read(1).count("kind", "gap"), 0);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| std::fs::remove_dir_all(panel.nodes.data(id)).unwrap());
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_level(RESELLERS_LEVEL);
    assert!(panel.nodes.insist(&["restore", &file, "--yes"]).status.success());
    wait_for("the gap", || reader.read(1).count("of", "activity") > 0);
}
