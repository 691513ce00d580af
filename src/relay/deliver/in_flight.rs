//! Counts open transactions, and those past the final dot or the last byte of the last chunk.
//!
//! A leadership transfer must wait only for the latter. A host discards a message without its end,
//! so the next leader can resend it and a slow host cannot delay the transfer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::clock;

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Counters of transactions, and of the drains that block them.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    open: AtomicUsize,
    past_final_dot: AtomicUsize,
    /// Drains that forbid new transactions.
    pauses: AtomicUsize,
    /// Drains that also forbid final dots.
    final_dot_holds: AtomicUsize,
}

/// Counts a transaction as open until dropped.
#[derive(Debug)]
pub(crate) struct OpenTransaction(Arc<InFlight>);

/// Counts a transaction as past its final dot. Drop it only after the settler has the results.
#[derive(Debug)]
pub(crate) struct FinalDotGuard(Arc<InFlight>);

impl InFlight {
    pub(crate) fn open(self: &Arc<Self>) -> OpenTransaction {
        self.open.fetch_add(1, Ordering::SeqCst);
        OpenTransaction(self.clone())
    }

    /// Registers a final dot; `None` while a drain forbids it.
    pub(crate) fn begin_final_dot(self: &Arc<Self>) -> Option<FinalDotGuard> {
        // Count before checking, so a drain that reads zero cannot have missed a dot.
        self.past_final_dot.fetch_add(1, Ordering::SeqCst);
        let guard = FinalDotGuard(self.clone());
        (self.final_dot_holds.load(Ordering::SeqCst) == 0).then_some(guard)
    }

    /// True while a drain forbids new transactions.
    pub(crate) fn is_paused(&self) -> bool {
        self.pauses.load(Ordering::SeqCst) > 0
    }

    /// Forbids new transactions, and after at most a third of `timeout` also final dots.
    ///
    /// Returns true if, within `timeout`, no transaction is past its dot and `are_committed` holds.
    pub(crate) async fn drain(&self, timeout: Duration, are_committed: &(dyn Fn() -> bool + Sync)) -> bool {
        let (grace, deadline) = (clock::after(timeout / 3), clock::after(timeout));
        self.pauses.fetch_add(1, Ordering::SeqCst);
        while self.open.load(Ordering::SeqCst) > 0 && clock::now() < grace {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.final_dot_holds.fetch_add(1, Ordering::SeqCst);
        let is_drained = || self.past_final_dot.load(Ordering::SeqCst) == 0 && are_committed();
        while !is_drained() && clock::now() < deadline {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        is_drained()
    }

    /// Ends one [`InFlight::drain`].
    pub(crate) fn resume(&self) {
        self.final_dot_holds.fetch_sub(1, Ordering::SeqCst);
        self.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for FinalDotGuard {
    fn drop(&mut self) {
        self.0.past_final_dot.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p4_none_begins_while_they_are_held() {
        let in_flight = Arc::new(InFlight::default());
        let (count, hold) = (
            || in_flight.past_final_dot.load(Ordering::SeqCst),
            |n| in_flight.final_dot_holds.store(n, Ordering::SeqCst),
        );
        let one = in_flight.begin_final_dot();
        hold(1);
        assert!(one.is_some() && in_flight.begin_final_dot().is_none());
        assert_eq!(count(), 1, "a refused dot does not count");
        hold(0);
        drop(one);
        assert!(in_flight.begin_final_dot().is_some());
        assert_eq!(count(), 0);
    }
}
