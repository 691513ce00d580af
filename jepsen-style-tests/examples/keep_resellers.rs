//! Archives the data directories of a cluster with a reseller, its defaults and its senders. Run it as `keep.rs`.

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PATIENCE, PEOPLE, Panel, RESELLERS_LEVEL};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::wait_for;
use serde_json::json;

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as feature-27");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(RESELLERS_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let (north, acme) =
        (panel.reseller("North IT", "owner"), panel.relayed_customer("Acme", "acme.example", &["ann"]));
    panel.turn_filter_on(&acme);
    panel.resell(&acme, &north);
    panel.colleague(&north, "tech", json!({ "role": "technician", "customers": [acme.id] }));
    north.api.patch(&north.path, json!({ "defaults": { "quarantine_days": 20 } })).assert_ok();
    north
        .api
        .post(&format!("{}/senders", north.path), json!({ "sender": "pest.example", "action": "block" }))
        .assert_ok();
    let filter = format!("{}/filter", acme.domain_path);
    wait_for("the defaults", PATIENCE, || north.api.get(&filter).json()["quarantine_days"] == 20);
    kept::keep_data(&mut panel.nodes, &name);
}
