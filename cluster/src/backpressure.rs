//! What a leader takes in while its own disk is behind. The others' disks are enough for an acknowledgement, so nothing else would hold a
//! proposal back: what they have and this one has not written yet would grow in memory for as long as they are faster.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_storage::Log;
use holdfast_storage::limits::CACHE_BYTES_MAX;

use crate::limits::RETRY;

/// Octets of proposals that were let in and are not applied yet: the log may not have them. Those that it has count twice for a moment, so
/// that others wait a little sooner.
#[derive(Default)]
pub(crate) struct ProposalBackpressure {
    let_in: Mutex<u64>,
    /// Held by the first who waits. The others come in the order in which they came: a large message is many proposals, and fails with one.
    turn: tokio::sync::Mutex<()>,
}

/// One of them. It ends once the entry is applied, or never will be.
pub(crate) struct ProposalPermit {
    backlog: Arc<ProposalBackpressure>,
    bytes: u64,
}

impl ProposalBackpressure {
    /// Waits until what waits for the disk leaves room for more: it stays in memory, and has the bound of all entries that do. `None` if
    /// there was none for so long, or this node does not lead any more.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        log: &Log,
        bytes: u64,
        patience: Duration,
        leads: impl Fn() -> bool,
    ) -> Option<ProposalPermit> {
        let waited = async {
            let _turn = self.turn.lock().await;
            while !self.try_let_in(log.unwritten_bytes(), bytes) {
                if !leads() {
                    return None;
                }
                tokio::time::sleep(RETRY).await;
            }
            Some(ProposalPermit { backlog: self.clone(), bytes })
        };
        tokio::time::timeout(patience, waited).await.ok()?
    }

    fn try_let_in(&self, unwritten: u64, bytes: u64) -> bool {
        let mut let_in = self.let_in.lock().unwrap_or_else(PoisonError::into_inner);
        let has_room = unwritten + *let_in < CACHE_BYTES_MAX as u64;
        *let_in += if has_room { bytes } else { 0 };
        has_room
    }
}

impl Drop for ProposalPermit {
    fn drop(&mut self) {
        *self.backlog.let_in.lock().unwrap_or_else(PoisonError::into_inner) -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P8: many that wait do not all come in at the moment when there is room for one.
    #[test]
    fn p8_who_is_let_in_counts_before_the_log_has_it() {
        let backlog = Arc::new(ProposalBackpressure::default());
        let (max, piece) = (CACHE_BYTES_MAX as u64, 256 << 10);
        assert!(!backlog.try_let_in(max, piece), "the disk is behind");
        let let_in =
            |unwritten| (0..1000).take_while(|_| backlog.try_let_in(unwritten, piece)).count() as u64;
        assert_eq!(let_in(max / 2), max / 2 / piece);
        for _ in 0..3 {
            drop(ProposalPermit { backlog: backlog.clone(), bytes: piece });
        }
        assert_eq!(let_in(max / 2), 3, "what the log has counts there");
    }
}
