//! Limits the proposals that a leader accepts while its own disk lags.
//!
//! The followers' disks suffice for a commit. Without this limit, entries that the leader has not
//! written would accumulate in its memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_storage::Log;

use crate::limits::{RETRY_PAUSE, UNWRITTEN_BYTES_MAX};
use crate::sync::lock;

/// Octets of proposals that were let in and are not applied yet: the log may not have them. Those that it has count twice for a moment, so
/// that others wait a little sooner.
#[derive(Default)]
pub(crate) struct ProposalBackpressure {
    reserved: Mutex<u64>,
    /// Held by the first who waits. The others come in the order in which they came: a large message is many proposals, and fails with one.
    turn: tokio::sync::Mutex<()>,
}

/// One of them. It ends once the entry is applied, or never will be.
pub(crate) struct ProposalPermit {
    backpressure: Arc<ProposalBackpressure>,
    bytes: u64,
}

impl ProposalBackpressure {
    /// Waits until what waits for the disk leaves room for more: it stays in memory. `None` if
    /// there was none for so long, or this node does not lead any more.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        log: &Log,
        bytes: u64,
        time_limit: Duration,
        leads: impl Fn() -> bool,
    ) -> Option<ProposalPermit> {
        let waited = async {
            let _turn = self.turn.lock().await;
            while !self.try_reserve(log.unwritten_bytes(), bytes) {
                if !leads() {
                    return None;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Some(ProposalPermit { backpressure: self.clone(), bytes })
        };
        tokio::time::timeout(time_limit, waited).await.ok()?
    }

    fn try_reserve(&self, unwritten: u64, bytes: u64) -> bool {
        let mut reserved = lock(&self.reserved);
        let has_room = unwritten + *reserved < UNWRITTEN_BYTES_MAX;
        *reserved += if has_room { bytes } else { 0 };
        has_room
    }
}

impl Drop for ProposalPermit {
    fn drop(&mut self) {
        *lock(&self.backpressure.reserved) -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P8: many that wait do not all come in at the moment when there is room for one.
    #[test]
    fn p8_who_is_let_in_counts_before_the_log_has_it() {
        let backpressure = Arc::new(ProposalBackpressure::default());
        let max = UNWRITTEN_BYTES_MAX;
        let piece = 256 << 10;
        assert!(!backpressure.try_reserve(max, piece), "the disk is behind");
        let reserved =
            |unwritten| (0..1000).take_while(|_| backpressure.try_reserve(unwritten, piece)).count() as u64;
        assert_eq!(reserved(max / 2), max / 2 / piece);
        for _ in 0..3 {
            drop(ProposalPermit { backpressure: backpressure.clone(), bytes: piece });
        }
        assert_eq!(reserved(max / 2), 3, "what the log has counts there");
    }
}
