//! The feature level waits for the operator.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::peers::zone_server::ZoneServer;

use super::run;

#[test]
fn a_held_feature_level_rises_only_when_the_upgrade_is_finished() {
    if !kept::can_be_opened() {
        return;
    }
    let dns = ZoneServer::start();
    let (mut nodes, _files) = kept::unpack("feature-12", dns.address());
    (1..=2).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    assert!(nodes.insist(&["upgrade", "hold"]).status.success());
    nodes.start(3);
    let status = nodes.wait_healthy();
    let newest = status["nodes"][2]["feature_level"].as_u64().unwrap();

    // The leader looks every two seconds.
    std::thread::sleep(Duration::from_secs(5));
    assert!(nodes.status().unwrap()["feature_level"].as_u64().unwrap() < newest);
    assert!(run(&nodes, "status").contains("wait for `holdfast upgrade finish`"));
    assert!(run(&nodes, "upgrade plan").contains("the level is held"));
    assert!(nodes.metrics(1).unwrap().contains("\nholdfast_feature_level_held 1"));

    assert!(run(&nodes, "upgrade finish").contains("the hold has ended"));
    nodes.wait_level(newest);
    assert!(run(&nodes, "upgrade finish").contains("nothing was changed"));
    assert!(run(&nodes, "audit").contains("upgrade hold"));
}
