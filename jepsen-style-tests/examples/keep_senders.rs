//! Archives the data directories of a cluster with packed lists of senders. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PACKED_SENDERS_LEVEL, PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use serde_json::json;

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as feature-24");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.nodes.wait_level(PACKED_SENDERS_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    let acme = panel.relayed_customer("Acme", "acme.example", &["ann"]);
    panel.turn_filter_on(&acme);
    let (api, list) = (panel.api(), format!("{}/mailboxes/ann/senders", acme.domain_path));
    let add = |entry| drop(api.post(&list, entry).assert_ok());
    ["gone.example", "pest.example"]
        .into_iter()
        .for_each(|it| add(json!({ "sender": it, "action": "block" })));
    add(json!({ "sender": "lab@far.example", "action": "allow", "network": "127.0.0.0/24" }));
    // The leader packs the list, and a checkpoint stores it. The last two changes stay records of their own.
    std::thread::sleep(Duration::from_secs(20));
    api.delete(&format!("{list}/gone.example")).assert_ok();
    add(json!({ "sender": "new.example", "action": "block" }));
    kept::keep_data(&mut panel.nodes, &name);
}
