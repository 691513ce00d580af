//! Proof of placement. Only the placement check creates a proof, and a 250 to end-of-data
//! requires one.

use std::sync::Arc;

use holdfast_storage::LogIndex;

use crate::placement::Member;
use crate::raft::types::StoredMembership;

/// The entry at `index`, and all before it, was durable on these nodes when the proof was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementProof {
    index: LogIndex,
    nodes: Arc<[u64]>,
    /// The membership that gives the nodes' labels.
    members: Arc<StoredMembership>,
}

impl PlacementProof {
    /// Creates a proof, in the placement waiter or from the leader's answer.
    pub(crate) fn new(index: LogIndex, nodes: Vec<u64>, members: Arc<StoredMembership>) -> PlacementProof {
        assert!(nodes.len() >= 2, "a message is placed on two nodes (P2)");
        PlacementProof { index, nodes: nodes.into(), members }
    }

    /// Index of the entry that was placed.
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// The nodes that hold it, with where they stand.
    pub fn nodes(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.nodes.iter().filter_map(|id| Some((*id, self.members.get_node(id)?)))
    }
}
