//! Raises the cluster's feature level, and the tags that it allows, once every member knows them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_control::operations::node_status::NodeStatus;
use holdfast_core::queue::feature_level::{NEWEST, OLDEST};
use holdfast_core::queue::{Command, Queue};
use holdfast_relay::clock;
use holdfast_relay::sync::lock;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval while a new cluster waits for its first level.
const FORMATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for the first level. A member that fails just after the formation prevents it.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Entries that a formation writes: the membership, and the leader's first entry.
const FORMATION_ENTRIES: u64 = 2;

/// Waits until a new node has applied its cluster's first level, so that its first clients get
/// every feature that all members know. Other nodes do not wait.
pub(super) async fn wait_for_first(cluster: &Cluster, queue: &Mutex<Queue>) {
    let is_new = cluster.starts() == 1 || *cluster.applied().borrow() <= FORMATION_ENTRIES;
    let deadline = clock::after(FORMATION_TIMEOUT);
    while is_new && lock(queue).level() == OLDEST {
        if clock::now() >= deadline {
            tracing::warn!(
                "serving at the lowest feature level for now: a member is down or older, or this node is catching up"
            );
            return;
        }
        tokio::time::sleep(FORMATION_POLL_INTERVAL).await;
    }
}

/// Polls until the level is this version's newest. Only the leader proposes; a repeated proposal is
/// harmless.
pub(super) async fn run(cluster: Cluster, queue: Arc<Mutex<Queue>>) {
    let formation_ends = clock::after(FORMATION_TIMEOUT);
    loop {
        let is_forming = lock(&queue).level() == OLDEST && clock::now() < formation_ends;
        tokio::time::sleep(if is_forming { FORMATION_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        let level = lock(&queue).level();
        if level >= NEWEST {
            return;
        }
        let Some(term) = cluster.leading() else { continue };
        let report = cluster.report().await;
        let known = report
            .nodes
            .keys()
            .map(|id| NodeStatus::of_member(&report, *id).map_or(0, |status| status.level));
        // An unreachable member counts as level 0, because it may return with an older version.
        let Some(known) = known.min().filter(|known| *known > level) else { continue };
        let command = Command::Level { level: known.min(NEWEST) }.encode();
        let deadline = clock::after(Duration::from_secs(5));
        if cluster.propose(command.into(), Bytes::new(), Fence::Term(term), false, deadline).await.is_ok() {
            tracing::info!(level = known, "the cluster's feature level was raised: all members know it");
        }
    }
}
