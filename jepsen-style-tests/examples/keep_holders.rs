//! Archives the data directories of a cluster with mail in two quarantines. Run it as `keep.rs`.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as tag-1007");
    let dns = ZoneServer::start();
    let mut panel = Panel::start_archived_filter(kept::prepare(dns.address()), dns);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    for it in ["acme", "bank"] {
        panel.turn_shared_filter_on(&panel.relayed_customer(
            it,
            &format!("{it}.example"),
            &[&format!("desk-{it}")],
        ));
    }
    for subject in ["In a checkpoint", "In the log only"] {
        std::thread::sleep(Duration::from_secs(10));
        panel.quarantine("desk-acme@acme.example, desk-bank@bank.example", subject);
    }
    kept::keep_data(&mut panel.nodes, &name);
}
