//! Archives the data directories of a cluster with packed activity. Run it as `keep.rs`; it needs libfaketime.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PARTITIONS_LEVEL, PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::tools::faketime;

fn main() {
    let name = std::env::args().nth(1).expect("the name of the archive, such as feature-23");
    let dns = ZoneServer::start();
    let mut nodes = kept::prepare(dns.address());
    nodes.with_clocks(faketime().expect("libfaketime"));
    let mut panel = Panel::start_archived(nodes, dns);
    panel.nodes.wait_level(PARTITIONS_LEVEL);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    panel.relayed_customer("Acme", "acme.example", &["ann"]);
    (1..=3).for_each(|id| panel.nodes.set_clock(id, 2));
    // The leader packs the entries, and a checkpoint stores the blocks.
    std::thread::sleep(Duration::from_secs(20));
    kept::keep_data(&mut panel.nodes, &name);
}
