//! Status reports of this node and of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_storage::index::IndexState;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use crate::clock;
use crate::cluster::Cluster;
use crate::peer::client::Peer;
use crate::peer::frame::{PeerRequest, PeerResponse};
use crate::raft::types::position;
use crate::report::{ClusterReport, NodeReport, SharedReport};
use crate::sync::lock;

/// Time after its first caller in which others share a report.
const SHARED_FOR: Duration = Duration::from_millis(100);
/// Copies of an entry at which a majority still has it after one node has lost it.
const HEALTHY_COPIES: usize = 3;

/// Role of a recovered follower or candidate, and of a leader that is cut off.
pub const FOLLOWER: &str = "follower";
/// Role of a node that is still repairing or replaying its log. Other nodes must not rely on it.
pub const RECOVERING: &str = "recovering";

/// Requests a peer's status, waiting at most one second.
pub(crate) async fn report_of(peer: &Peer) -> Option<NodeReport> {
    match peer.ask(PeerRequest::Status, Vec::new(), Duration::from_secs(1)).await {
        Ok((PeerResponse::Status, raw)) => holdfast_storage::codec::decode::<NodeReport>("report", &raw).ok(),
        _ => None,
    }
}

impl Cluster {
    /// Sets the source of [`NodeReport::status_extension`]. Only the first call has an effect.
    pub fn set_status_extension(&self, extension: impl Fn(&Cluster) -> Vec<u8> + Send + Sync + 'static) {
        drop(self.inner.status_extension.set(Box::new(extension)));
    }

    /// Returns this node's status.
    pub fn own_report(&self) -> NodeReport {
        // Runs before the metrics are borrowed, because a nested borrow can deadlock with openraft.
        let extension =
            self.inner.status_extension.get().map(|extension| extension(self)).unwrap_or_default();
        let is_cut_off = self.is_cut_off();
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let role = match metrics.state {
            ServerState::Leader if is_cut_off => FOLLOWER,
            ServerState::Leader => "leader",
            _ if !self.inner.has_recovered.load(Ordering::Relaxed) => RECOVERING,
            ServerState::Follower | ServerState::Candidate => FOLLOWER,
            ServerState::Learner => "learner",
            _ => RECOVERING,
        };
        let space = self.inner.log.space();
        NodeReport {
            id: self.inner.id,
            role: role.into(),
            term: metrics.current_term,
            leader: metrics.current_leader.filter(|_| !is_cut_off),
            last_index: metrics.last_log_index,
            applied_index: metrics.last_applied.as_ref().map(|id| id.index()),
            floor_index: self.inner.log.floor().map(|at| at.index.0),
            disk_free_bytes: space.free_bytes,
            live_body_bytes: space.live_body_bytes,
            held_bytes: space.held_bytes,
            sealed_bytes: space.sealed_bytes,
            sealed_live_bytes: space.sealed_live_bytes,
            erase_backlog: self.inner.log.erase_backlog() as u64,
            index: match self.inner.rows.index_state() {
                IndexState::Rebuilding => "folding",
                IndexState::Ready => "ready",
                IndexState::Aside => "aside",
            }
            .into(),
            status_extension: extension,
        }
    }

    /// Returns the last index that each node has synced; empty unless this node leads.
    pub fn matched(&self) -> BTreeMap<u64, u64> {
        let data = self.raft().data_metrics();
        data.borrow_watched().replication.as_ref().map_or_else(BTreeMap::new, |replication| {
            replication.iter().filter_map(|(id, at)| Some((*id, position(at.as_ref()?).index.0))).collect()
        })
    }

    /// Returns the cluster's status. Asks all peers concurrently, waiting at most one second.
    #[inline(never)]
    pub fn report(&self) -> BoxFuture<'_, ClusterReport> {
        Box::pin(self.collect_reports())
    }

    /// Like [`Cluster::report`], but periodic jobs that wake together ask the peers only once.
    /// The report may lack a change of the last moment.
    pub async fn shared_report(&self) -> ClusterReport {
        let report = {
            let mut shared = lock(&self.inner.shared_report);
            let now = clock::now();
            shared.take_if(|it| now >= it.asked_at + SHARED_FOR);
            shared
                .get_or_insert_with(|| SharedReport { asked_at: now, report: Arc::default() })
                .report
                .clone()
        };
        report.get_or_init(|| self.report()).await.clone()
    }

    async fn collect_reports(&self) -> ClusterReport {
        let own = self.own_report();
        let mut nodes = BTreeMap::new();
        let mut asks = Vec::new();
        for (id, member) in self.members() {
            if id == self.inner.id {
                nodes.insert(id, (member, Some(own.clone())));
            } else if let Some(peer) = self.peer(id) {
                asks.push(async move { (id, (member, report_of(&peer).await)) });
            } else {
                nodes.insert(id, (member, None));
            }
        }
        nodes.extend(futures_util::future::join_all(asks).await);
        let matched = self.matched();
        let stale = self.is_cut_off() || self.quorum_age() > Duration::from_secs(2);
        let voters = self.voters();
        let copies = nodes.iter().filter(|(id, (_, node))| {
            voters.contains(id) && node.as_ref().is_some_and(|node| node.last_index >= own.applied_index)
        });
        self.inner.log.set_degraded(copies.count() < HEALTHY_COPIES);
        ClusterReport { leader: own.leader.filter(|_| !stale), term: own.term, stale, nodes, matched, voters }
    }
}
