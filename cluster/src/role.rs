//! Watches this node's role, the term, the leader and the members.
//!
//! openraft's metrics of these also change with each append that a follower gets. One task beside
//! Raft filters that out, so that no other thread wakes for it.

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::TypeConfig;

/// See [`crate::Cluster::role_watch`].
pub struct RoleWatch(pub(crate) watch::Receiver<()>);

impl RoleWatch {
    /// Waits for the next change; one that came since the last call counts.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The changes as they come from Raft, for the tasks on its thread.
pub(crate) struct RoleChanges {
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: RaftServerMetrics<TypeConfig>,
}

impl RoleChanges {
    pub(crate) fn of(raft: &Raft) -> RoleChanges {
        let metrics = raft.server_metrics();
        let seen = metrics.borrow_watched().clone();
        RoleChanges { metrics, seen }
    }

    /// Returns the metrics as of the last change.
    pub(crate) fn current(&self) -> &RaftServerMetrics<TypeConfig> {
        &self.seen
    }

    /// Waits for the next change. Returns false once Raft has stopped.
    pub(crate) async fn next(&mut self) -> bool {
        while self.metrics.changed().await.is_ok() {
            let current = self.metrics.borrow_watched();
            self.seen.last_leader_contact = current.last_leader_contact;
            if self.seen != *current {
                self.seen = current.clone();
                return true;
            }
        }
        false
    }

    /// Tells each [`RoleWatch`] of all changes, until Raft stops.
    pub(crate) async fn announce(mut self, watches: watch::Sender<()>) {
        while self.next().await {
            watches.send_replace(());
        }
    }
}
