//! The faults and inspections that drills need from this crate. No fault survives a restart.

use holdfast_storage::Bytes;

use crate::cluster::Cluster;

impl Cluster {
    /// Starts or stops discarding all traffic between this node and its peers.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.inner.local.isolation.set(is_isolated);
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
