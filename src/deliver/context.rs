//! The handles that all parts of delivery share. State belongs to the parts themselves.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use holdfast_cluster::Cluster;

use super::config::DeliveryConfig;
use crate::clock;
use crate::maillog::MailLog;
use crate::queue::Queue;
use crate::reloadable::Reloadable;

/// The node, as delivery sees it.
pub(crate) struct DeliveryContext {
    pub(crate) cluster: Cluster,
    pub(crate) queue: Arc<Mutex<Queue>>,
    pub(crate) log: Arc<MailLog>,
    pub(crate) config: Reloadable<DeliveryConfig>,
    pub(crate) started: Instant,
}

impl DeliveryContext {
    /// Returns the scheduler's time: monotonic milliseconds since `started`.
    pub(crate) fn now_ms(&self) -> u64 {
        clock::now().duration_since(self.started).as_millis() as u64
    }
}
