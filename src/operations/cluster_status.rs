//! The status of the whole cluster, assembled from the reports of its members.

use std::time::Duration;

use holdfast_cluster::{ClusterReport, Member, NodeReport, RECOVERING};
use tokio::time::timeout;

use super::context::Operations;
use super::node_file_facts::{NodeFileFacts, differing_settings};
use super::node_status::NodeStatus;
use crate::queue::Totals;
use crate::receive::not_accepting::NotAccepting;
use crate::sync::lock;

/// Time that a follower scans for held messages before it reports their number as unknown.
const COUNT_HELD_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster as one node sees it.
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// Hash of this node's shared settings.
    pub config_hash: String,
    /// True if this node has no contact with a quorum.
    pub is_stale: bool,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The reason why the cluster takes no mail, if it takes none.
    pub why_not: Option<NotAccepting>,
    /// The cluster's feature level.
    pub feature_level: u8,
    /// The members, ordered by id.
    pub members: Vec<MemberStatus>,
    /// Expiring certificates and inconsistent node files.
    pub warnings: Vec<String>,
    /// The queue.
    pub queue: QueueStatus,
}

/// The size of the queue.
pub struct QueueStatus {
    /// The totals. Held messages do not count as deferred.
    pub totals: Totals,
    /// Messages with a held recipient; `None` if counting took too long.
    pub held: Option<usize>,
    /// Age of the oldest message.
    pub oldest_ms: u64,
    /// Messages that are not yet spilled to the index.
    pub young: usize,
}

/// One member in a [`ClusterStatus`].
pub struct MemberStatus {
    /// The member's id.
    pub id: u64,
    /// The member's addresses and labels.
    pub member: Member,
    /// The member's Raft and storage state; `None` if it is unreachable.
    pub report: Option<NodeReport>,
    /// The mail-related part of `report`.
    pub status: Option<NodeStatus>,
    /// The last index that the member has synced. Only the leader knows it.
    pub matched_index: Option<u64>,
    /// True if the member knows a leader and is not recovering.
    pub is_healthy: bool,
    /// The reason why the member takes no mail, if one is known.
    pub why_not: Option<NotAccepting>,
}

impl MemberStatus {
    pub(super) fn new(
        cluster: &ClusterReport,
        id: u64,
        (member, report): (Member, Option<NodeReport>),
    ) -> MemberStatus {
        let is_recovering = report.as_ref().is_some_and(|report| report.role == RECOVERING);
        let is_healthy = report.as_ref().is_some_and(|report| report.leader.is_some()) && !is_recovering;
        let status = report.as_ref().and_then(NodeStatus::of);
        let why_not = match &status {
            _ if report.is_none() => Some(NotAccepting::Unreachable),
            _ if cluster.leader.is_none() => Some(NotAccepting::NoLeader),
            _ if is_recovering => Some(NotAccepting::Recovering),
            Some(status) if status.drained => Some(NotAccepting::OutOfService),
            Some(status) => status.why_not.clone(),
            None => None,
        };
        let matched_index = cluster.matched.get(&id).copied();
        MemberStatus { id, member, report, status, matched_index, is_healthy, why_not }
    }

    /// Returns true if the member takes mail.
    pub fn is_accepting(&self) -> bool {
        self.is_healthy && self.why_not.is_none()
    }
}

impl Operations {
    /// Asks all members for their reports and returns the cluster's status.
    pub async fn status(&self) -> ClusterStatus {
        let report = self.cluster.report().await;
        let facts = self.facts.get();
        let feature_level = lock(&self.queue).level();
        let leader = report.leader.and_then(|leader| NodeStatus::of_member(&report, leader));
        let queue = self.queue_status(leader.as_ref()).await;
        let members: Vec<_> =
            report.nodes.iter().map(|(id, node)| MemberStatus::new(&report, *id, node.clone())).collect();
        let why_not = self.readiness.why_not_cluster(match report.leader {
            Some(_) => leader.and_then(|leader| leader.why_not),
            None => Some(NotAccepting::NoLeader),
        });
        let none_accepts = !members.iter().any(MemberStatus::is_accepting);
        ClusterStatus {
            cluster_id: self.cluster_id.clone(),
            config_hash: facts.config_hash.clone(),
            is_stale: report.stale,
            leader: report.leader,
            term: report.term,
            why_not: why_not.or(none_accepts.then_some(NotAccepting::NoNodeAccepts)),
            feature_level,
            warnings: warnings(&members, &facts),
            members,
            queue,
        }
    }

    async fn queue_status(&self, leader: Option<&NodeStatus>) -> QueueStatus {
        let (mut totals, oldest_ms) = self.queue_size();
        let young = lock(&self.queue).young();
        // The leader keeps count; without a leader the queue must be scanned.
        let held = match self.delivery.held().or_else(|| leader?.held) {
            Some(held) => Some(held),
            None => timeout(COUNT_HELD_TIMEOUT, self.count_held()).await.ok(),
        };
        totals.deferred = totals.deferred.saturating_sub(held.map_or(0, |(_, deferred)| deferred));
        QueueStatus { totals, held: held.map(|(held, _)| held), oldest_ms, young }
    }
}

fn warnings(members: &[MemberStatus], facts: &NodeFileFacts) -> Vec<String> {
    let statuses: Vec<_> = members.iter().filter_map(|m| Some((m.id, m.status.as_ref()?))).collect();
    let certificates = statuses.iter().flat_map(|(id, status)| {
        status.certificates.iter().filter_map(move |own| Some(format!("node {id}: {}", own.warning()?)))
    });
    let members = members.iter().map(|m| (m.id, m.member.clone())).collect();
    certificates.chain(differing_settings(&statuses)).chain(facts.misplaced(&members)).collect()
}
