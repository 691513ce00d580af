//! The types of status reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bincode::{Decode, Encode};
use tokio::sync::OnceCell;

use crate::placement::Member;

/// One node's status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct NodeReport {
    /// The node's id.
    pub id: u64,
    /// `leader`, [`crate::FOLLOWER`], `learner`, or [`crate::RECOVERING`].
    pub role: String,
    /// The current term.
    pub term: u64,
    /// The leader known to the node.
    pub leader: Option<u64>,
    /// Last index of its log.
    pub last_index: Option<u64>,
    /// Last index it applied.
    pub applied_index: Option<u64>,
    /// Last index that it no longer keeps.
    pub floor_index: Option<u64>,
    /// Free bytes on its disk.
    pub disk_free_bytes: u64,
    /// Bytes of live bodies in its log.
    pub live_body_bytes: u64,
    /// Bytes of all segments.
    pub held_bytes: u64,
    /// Bytes of closed segments.
    pub sealed_bytes: u64,
    /// Live bytes in closed segments.
    pub sealed_live_bytes: u64,
    /// Bodies that wait to be overwritten.
    pub erase_backlog: u64,
    /// State of the on-disk index: `folding`, `ready` or `aside`.
    pub index: String,
    /// Opaque status of the layers above; see [`crate::Cluster::set_status_extension`].
    pub status_extension: Vec<u8>,
}

/// The cluster's status, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReport {
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The term.
    pub term: u64,
    /// True if no quorum is in touch.
    pub stale: bool,
    /// Members with their last report; `None` if unreachable.
    pub nodes: BTreeMap<u64, (Member, Option<NodeReport>)>,
    /// On the leader: the last index that each node has synced.
    pub matched: BTreeMap<u64, u64>,
    /// Voters. All other members are learners.
    pub voters: BTreeSet<u64>,
}

/// See [`crate::Cluster::shared_report`].
pub(crate) struct SharedReport {
    pub(crate) asked_at: Instant,
    pub(crate) report: Arc<OnceCell<ClusterReport>>,
}
