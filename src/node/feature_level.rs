//! Raises the cluster's [feature level](crate::queue::feature_level) once every member knows it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cluster::{Bytes, Cluster, Fence};

use crate::clock;
use crate::operations::node_status::NodeStatus;
use crate::queue::feature_level::NEWEST;
use crate::queue::{Command, Queue};
use crate::sync::lock;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls until the level is this version's newest. Only the leader proposes; a repeated proposal is
/// harmless.
pub(super) async fn run(cluster: Cluster, queue: Arc<Mutex<Queue>>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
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
