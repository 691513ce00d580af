//! The handle of the fleet's settings on one node, with what that node remembers beside its log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use holdfast_cluster::Cluster;
use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_core::queue::service_state::StateItems;
use holdfast_core::queue::shared_settings::position::Position;
use holdfast_core::queue::tables::last_changes::SettingId;

use crate::Fleet;

/// A full copy that another cluster is fetching.
pub(super) struct OpenCopy {
    pub(super) id: u64,
    /// The number of the next call for its parts.
    pub(super) number: u64,
    pub(super) items: StateItems,
    pub(super) last_changes: Vec<(SettingId, Position)>,
    pub(super) asked_at: Instant,
}

/// One node's part in the settings of a fleet. Outside a fleet it allows everything at once.
pub struct SharedSettings {
    pub(super) cluster: Cluster,
    pub(super) queue: Arc<Mutex<Queue>>,
    pub(super) fleet: Fleet,
    /// The latest time at which this node knew every confirmed change.
    pub(super) lease: Mutex<Option<Instant>>,
    /// For each other cluster, the last time at which it had a quorum and no change that this node lacks.
    /// No other lock is taken while this one is held.
    pub(super) compared: Mutex<BTreeMap<ClusterNumber, Instant>>,
    /// The reason why this node's last attempt to follow failed.
    pub(super) trouble: Mutex<Option<String>>,
    /// At most one for each other cluster.
    pub(super) copies: Mutex<BTreeMap<ClusterNumber, OpenCopy>>,
}

impl SharedSettings {
    /// Returns the fleet.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// Creates the handle. Nothing runs until [`SharedSettings::start`].
    pub fn new(cluster: Cluster, queue: Arc<Mutex<Queue>>, fleet: Fleet) -> Arc<SharedSettings> {
        let (lease, compared, trouble, copies) = Default::default();
        Arc::new(SharedSettings { cluster, queue, fleet, lease, compared, trouble, copies })
    }
}
