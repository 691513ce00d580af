//! Whether a message would be accepted, as far as a node alone does not know it: for load balancers, so that no client hears the answer only after his
//! mail.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_cluster::placement::is_placed;
use holdfast_cluster::{Cluster, NodeReport};

use crate::admin::api::NodeStatus;
use crate::clock;
use crate::receive::not_accepting::NotAccepting;
use crate::reloadable::Reloadable;

/// Pause between looks.
const LOOK: Duration = Duration::from_secs(3);
/// Entries by which a node may lag that new mail can be placed on.
const LAG_MAX: u64 = 10_000;
/// A node may start again within this time.
const PATIENCE: Duration = Duration::from_secs(10);

/// Looks for as long as the node runs, and keeps why none would be.
pub async fn run(cluster: Cluster, outlook: Arc<Reloadable<Option<NotAccepting>>>) {
    let mut unplaced_since: Option<Instant> = None;
    loop {
        tokio::time::sleep(LOOK).await;
        let report = cluster.report().await;
        // Only the leader knows whether there is room for one more.
        let leader = report.leader.filter(|leader| *leader != cluster.id());
        let leader = leader.and_then(|leader| NodeStatus::of(report.nodes.get(&leader)?.1.as_ref()?));
        let no_room = leader.and_then(|about| about.why_not).filter(NotAccepting::is_no_room);
        let last = |node: &Option<NodeReport>| node.as_ref().and_then(|node| node.last_index);
        let newest = report.nodes.values().filter_map(|(_, node)| last(node)).max().unwrap_or(0);
        // One that is far behind takes nothing new before it has caught up.
        let is_there = |node: &Option<NodeReport>| last(node).is_some_and(|index| index + LAG_MAX >= newest);
        let there =
            report.nodes.iter().filter(|(id, (_, node))| report.voters.contains(id) && is_there(node));
        let is_unplaced = !is_placed(there.map(|(_, (member, _))| &member.placement));
        let now = clock::now();
        unplaced_since = unplaced_since.filter(|_| is_unplaced).or(is_unplaced.then_some(now));
        let is_long = unplaced_since.is_some_and(|since| now.duration_since(since) >= PATIENCE);
        outlook.set(no_room.or(is_long.then_some(NotAccepting::NoPlacement)));
    }
}
