//! Ends of messages that are on their way to destinations: the final dot, or the last octet of the last chunk. A leader that hands over waits for
//! these alone. Of a message without its end a destination has nothing, so the next leader sends it anew, and no slow host holds up the change.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::engine::DeliveryEngine;
use crate::clock;

/// Transactions that are open, those of them that are past their dot, and whether there may be more of either.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    open: AtomicUsize,
    under_way: AtomicUsize,
    /// How many want no transaction to be opened, and how many want none to end.
    closed: AtomicUsize,
    held: AtomicUsize,
}

/// A transaction, while it is open.
#[derive(Debug)]
pub(crate) struct OpenTransaction(Arc<InFlight>);

/// The end of one, until what came of it is settled.
#[derive(Debug)]
pub(crate) struct FinalDotGuard(Arc<InFlight>);

impl InFlight {
    /// Opens a transaction.
    pub(crate) fn open(self: &Arc<Self>) -> OpenTransaction {
        self.open.fetch_add(1, Ordering::SeqCst);
        OpenTransaction(self.clone())
    }

    /// Begins an end; not while they are held. It counts before that is asked: whoever holds them and sees none has none behind its back.
    pub(crate) fn begin_final_dot(self: &Arc<Self>) -> Option<FinalDotGuard> {
        self.under_way.fetch_add(1, Ordering::SeqCst);
        let ending = FinalDotGuard(self.clone());
        (self.held.load(Ordering::SeqCst) == 0).then_some(ending)
    }

    /// Whether no transaction is to be opened.
    pub(crate) fn is_paused(&self) -> bool {
        self.closed.load(Ordering::SeqCst) > 0
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for FinalDotGuard {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::SeqCst);
    }
}

impl DeliveryEngine {
    /// Opens no transactions, lets those that are open end for a third of `patience`, and lets no more of them end after that. Whether what is past
    /// its dot has an answer that is committed before `patience` is over. [`DeliveryEngine::resume`] has to follow.
    pub async fn drain(&self, patience: Duration) -> bool {
        let ends = &self.in_flight;
        let (grace, deadline) = (clock::after(patience / 3), clock::after(patience));
        ends.closed.fetch_add(1, Ordering::SeqCst);
        while ends.open.load(Ordering::SeqCst) > 0 && clock::now() < grace {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        ends.held.fetch_add(1, Ordering::SeqCst);
        let is_over = || ends.under_way.load(Ordering::SeqCst) == 0 && self.settler.count() == 0;
        while !is_over() && clock::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        is_over()
    }

    /// Ends one [`DeliveryEngine::drain`]: if that was the last, and this node still leads, or leads again, it delivers.
    pub fn resume(&self) {
        self.in_flight.held.fetch_sub(1, Ordering::SeqCst);
        self.in_flight.closed.fetch_sub(1, Ordering::SeqCst);
    }

    /// Waits for what is past its dot and hands leadership over, each within `patience`. False if one of the two took too long: what has no
    /// answer would be sent again by the next leader, so this one goes on.
    pub async fn hand_over(&self, to: Option<u64>, patience: Duration) -> bool {
        let moved = self.drain(patience).await && self.cluster.hand_over(to, patience).await;
        self.resume();
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p4_none_begins_while_they_are_held() {
        let ends = Arc::new(InFlight::default());
        let (count, hold) =
            (|| ends.under_way.load(Ordering::SeqCst), |n| ends.held.store(n, Ordering::SeqCst));
        let one = ends.begin_final_dot();
        hold(1);
        assert!(one.is_some() && ends.begin_final_dot().is_none());
        assert_eq!(count(), 1, "who was turned away does not count");
        hold(0);
        drop(one);
        assert!(ends.begin_final_dot().is_some());
        assert_eq!(count(), 0);
    }
}
