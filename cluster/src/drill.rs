//! The faults and inspections that drills need from this crate. No fault survives a restart.

use std::time::Duration;

use holdfast_storage::Bytes;

use crate::cluster::Cluster;

impl Cluster {
    /// Starts or stops discarding all traffic between this node and its peers.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.inner.local.outbound.set(is_isolated);
        self.set_unreachable(is_isolated);
    }

    /// Starts or stops discarding the traffic of connections that peers make to this node.
    pub fn set_unreachable(&self, is_unreachable: bool) {
        self.inner.local.inbound.set(is_unreachable);
    }

    /// See [`holdfast_storage::Log::set_sync_delay`].
    pub fn set_sync_delay(&self, delay: Duration) {
        self.inner.log.set_sync_delay(delay);
    }

    /// See [`holdfast_storage::Log::set_disk_full`].
    pub fn set_disk_full(&self, is_full: bool) {
        self.inner.log.set_disk_full(is_full);
    }

    /// See [`holdfast_storage::Log::decrypt_found`].
    pub fn decrypt_found(&self, bytes: &[u8]) -> Option<Bytes> {
        self.inner.log.decrypt_found(bytes)
    }
}
