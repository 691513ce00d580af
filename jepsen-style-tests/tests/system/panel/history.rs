//! The history of activity and counts, once it is packed.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PARTITIONS_LEVEL, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::{faketime, wait_for};
use serde_json::{Value, json};

use super::log::send;
use super::notices::{restart_with_clocks, set_clocks};

fn history_bytes(panel: &Panel) -> u64 {
    panel.nodes.used("history_bytes").unwrap()
}

#[test]
fn activity_and_usage_read_the_same_once_they_are_packed_and_after_a_restart() {
    let Some(library) = faketime() else { return };
    let mut panel = Panel::start();
    restart_with_clocks(&mut panel, library);
    panel.nodes.wait_level(PARTITIONS_LEVEL);
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    let api = panel.api().clone();
    for n in 0..60 {
        api.post(&format!("{}/mailboxes", acme.domain_path), json!({ "addresses": [format!("p{n}")] }))
            .assert_ok();
    }
    send(&panel, 1, "ann@acme.example").unwrap();
    let oldest_month = || {
        let months = api.get(&format!("{}/usage", acme.path)).json();
        months["items"]
            .as_array()
            .and_then(|all| all.last())
            .map_or(Value::Null, |it| it["delivered"].clone())
    };
    wait_for("the count", || oldest_month() == 1);
    let changes = || api.get(&format!("{}/activity?kind=change&limit=50", acme.path)).assert_ok().json();
    let before = changes();
    let bytes = history_bytes(&panel);
    assert_eq!(before["items"].as_array().unwrap().len(), 50);

    set_clocks(&panel, 32 * 24);
    wait_for("the packing", || history_bytes(&panel) < bytes / 4);
    panel.nodes.kill_all();
    (1..=3).for_each(|id| panel.nodes.start(id));
    panel.nodes.wait_healthy();
    assert_eq!((changes(), oldest_month()), (before, json!(1)));
    api.get(&format!("{}/activity?q=Created", acme.path)).assert_text("Created the customer");
}

#[test]
fn p1_the_directories_of_level_23_open() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (nodes, _files) = kept::unpack("feature-23", dns.address());
    let panel = Panel::start_archived(nodes, dns);
    assert!(history_bytes(&panel) < 4000, "the entries are in blocks");
    let api = panel.key(&panel.staff("auditor", &["--superuser", "--us-person"]), &[]);
    let activity = api.get(&format!("/customers/{}/activity", api.get("/customers").string("/items/0/id")));
    activity.assert_text("Created the customer").assert_text("Set the relay");
}
