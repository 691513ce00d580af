//! Pure. The state that each checkpoint writes whole. `queue/checkpoint.rs` encodes it.

use std::collections::BTreeMap;

use holdfast_storage::packed::PackedMap;

use super::pauses::Pauses;
use crate::queue::departure::Departure;
use crate::queue::feature_level;
use crate::queue::fleet::{FleetTable, Watermarks};
use crate::queue::ledger::Ledger;
use crate::queue::message::{ClusterTime, MessageId};
use crate::queue::pieces::Pieces;
use crate::queue::tagged::Tags;

/// Replicated state that is small enough to be written whole at each checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SmallTables {
    /// The feature level to which the cluster was raised; see [`SmallTables::level`].
    pub(crate) raised_to: u8,
    /// Cluster time.
    pub(crate) now: ClusterTime,
    /// Ids that recently left the queue.
    pub(crate) recent_ids: PackedMap<MessageId, Departure>,
    pub(crate) pieces: BTreeMap<MessageId, Pieces>,
    /// Set from [`feature_level::LEDGER`] on.
    pub(crate) ledger: Option<Ledger>,
    /// Empty below [`feature_level::CONFIGURE`].
    pub(crate) pauses: Pauses,
    /// The tags that all members know. Empty below [`feature_level::TAGS`].
    pub(crate) tags: Tags,
    /// Set in a cluster of a fleet, from [`feature_level::FLEET`] on.
    pub(crate) fleet: Option<Box<FleetTable>>,
    /// Empty below [`feature_level::WATERMARKS`].
    pub(crate) watermarks: Watermarks,
}

impl SmallTables {
    /// The cluster's feature level. Commands that need a higher one are refused.
    pub(crate) fn level(&self) -> u8 {
        self.raised_to.max(feature_level::OLDEST)
    }
}
