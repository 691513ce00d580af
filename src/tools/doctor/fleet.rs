//! Checks the node's link to each node of the other datacenters.

use std::collections::BTreeMap;

use holdfast_base::config::Config;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_control::admin::fleet::TryLinks;

use super::finding::Findings;

/// Has this node, if it is among the `running`, shake hands with the nodes of its fleet.
pub(super) async fn check(config: &Config, running: &BTreeMap<u64, String>, findings: &mut Findings) {
    let id = config.node.id;
    let call = Call::from(TryLinks {});
    let links = match (AdminClient::as_node(config), running.get(&id)) {
        (Ok(client), Some(admin)) => client.call(Target::At(id, admin), &call).await.ok(),
        _ => None,
    };
    let Some(links) = links else {
        if config.fleet.listen.is_some() {
            findings.ok("the link is configured; it is tried once the node runs in a fleet");
        }
        return;
    };
    if config.fleet.listen.is_none() {
        findings.fail(
            "the cluster is in a fleet, but no other datacenter can call this node; set [fleet] listen",
        );
    }
    if !config.fleet.region.eq_ignore_ascii_case(&links.region) {
        findings.fail(format!("[fleet] region must be the fleet's: \"{}\"", links.region));
    }
    for (name, failures) in &links.clusters {
        let failed = Vec::from_iter(failures.iter().filter_map(|(node, why)| Some((node, why.as_ref()?))));
        for (node, why) in &failed {
            let text = format!(
                "node {node} of {name}: {why}; check that node, its [fleet] address and the firewalls"
            );
            if failed.len() == failures.len() { findings.fail(text) } else { findings.warn(text) }
        }
        if failed.is_empty() {
            findings.ok(format!("all {} nodes of {name} accept this node", failures.len()));
        }
    }
    if links.clusters.is_empty() {
        findings.else_ok("the fleet has no other cluster yet");
    }
}
