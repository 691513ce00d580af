//! Tracks open transactions, and those between their final dot and the commit of its result.
//!
//! Only the latter can cause a duplicate. A host discards a message without its end, so the next
//! leader can resend it.
//!
//! Each connection has two [`DotSlots`], so a leader that can commit nothing stops after two
//! hand-offs on each connection (P4).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Hand-offs of one connection whose results may be uncommitted. With one, a connection waits for
/// a commit after each small message, which costs a third of the rate.
const SLOTS: u32 = 2;

/// A message, and the recipients of one transaction.
pub(crate) type HandOff = (MessageId, Vec<u16>);

/// The transactions of one node, and the drains that block them.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    open: AtomicUsize,
    /// The connections that have [`DotSlots`].
    connections: AtomicUsize,
    /// The most of them at one time, since the last reset.
    connections_peak: AtomicUsize,
    /// Drains that forbid new transactions.
    pauses: AtomicUsize,
    dots: Mutex<Dots>,
    /// Signals that a connection waits for the commit of its result.
    commit_awaited: Notify,
}

#[derive(Debug, Default)]
struct Dots {
    /// The hand-offs without a committed result, by the number of their dot.
    uncommitted: BTreeMap<u64, HandOff>,
    /// The number of the last dot.
    sent: u64,
    /// Drains that forbid final dots.
    holds: usize,
}

/// Counts a transaction as open until dropped.
#[derive(Debug)]
pub(crate) struct OpenTransaction(Arc<InFlight>);

/// A connection's places for hand-offs whose results are not committed.
pub(crate) struct DotSlots {
    in_flight: Arc<InFlight>,
    places: Arc<Semaphore>,
    /// Calls of [`DotSlots::take`] so far. No final dot goes without one.
    taken: AtomicUsize,
}

/// A slot that is free, and reserved for the next final dot.
pub(crate) struct FreeSlot {
    in_flight: Arc<InFlight>,
    place: OwnedSemaphorePermit,
}

/// A transaction that is past its final dot. Drop it only once its results are committed.
#[derive(Debug)]
pub(crate) struct FinalDot {
    in_flight: Arc<InFlight>,
    number: u64,
    _place: OwnedSemaphorePermit,
}

impl InFlight {
    pub(crate) fn open(self: &Arc<Self>) -> OpenTransaction {
        self.open.fetch_add(1, Ordering::SeqCst);
        OpenTransaction(self.clone())
    }

    pub(crate) fn connections_peak(&self) -> usize {
        self.connections_peak.load(Ordering::SeqCst).max(self.connections.load(Ordering::SeqCst))
    }

    pub(crate) fn reset_connections_peak(&self) {
        self.connections_peak.store(self.connections.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// True while a drain forbids new transactions.
    pub(crate) fn is_paused(&self) -> bool {
        self.pauses.load(Ordering::SeqCst) > 0
    }

    /// Returns once a connection waits for the commit of its result.
    pub(crate) async fn commit_awaited(&self) {
        self.commit_awaited.notified().await;
    }

    /// Returns the number of the last final dot.
    pub(crate) fn last_dot(&self) -> u64 {
        lock(&self.dots).sent
    }

    /// Returns the hand-offs up to dot number `last` whose results are not committed.
    pub(crate) fn uncommitted(&self, last: u64) -> Vec<HandOff> {
        lock(&self.dots).uncommitted.range(..=last).map(|(_, hand_off)| hand_off.clone()).collect()
    }

    /// True if the result of each final dot is committed.
    pub(crate) fn are_dots_committed(&self) -> bool {
        lock(&self.dots).uncommitted.is_empty()
    }

    /// Forbids new transactions, and after at most a third of `timeout` also final dots.
    ///
    /// Returns true if, within `timeout`, no transaction is past its dot and `are_committed` holds.
    pub(crate) async fn drain(&self, timeout: Duration, are_committed: &(dyn Fn() -> bool + Sync)) -> bool {
        let grace = clock::after(timeout / 3);
        let deadline = clock::after(timeout);
        self.pauses.fetch_add(1, Ordering::SeqCst);
        while self.open.load(Ordering::SeqCst) > 0 && clock::now() < grace {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        lock(&self.dots).holds += 1;
        let is_drained = || self.are_dots_committed() && are_committed();
        while !is_drained() && clock::now() < deadline {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
        is_drained()
    }

    /// Ends one [`InFlight::drain`].
    pub(crate) fn resume(&self) {
        let mut dots = lock(&self.dots);
        dots.holds = dots.holds.saturating_sub(1);
        self.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}

impl DotSlots {
    pub(crate) fn new(in_flight: Arc<InFlight>) -> DotSlots {
        let connections = in_flight.connections.fetch_add(1, Ordering::SeqCst) + 1;
        in_flight.connections_peak.fetch_max(connections, Ordering::SeqCst);
        DotSlots { in_flight, places: Arc::new(Semaphore::new(SLOTS as usize)), taken: AtomicUsize::new(0) }
    }

    /// Waits until a slot is free.
    pub(crate) async fn take(&self) -> FreeSlot {
        self.taken.fetch_add(1, Ordering::Relaxed);
        if self.places.available_permits() == 0 {
            self.in_flight.commit_awaited.notify_one();
        }
        let place = self.places.clone().acquire_owned().await.expect("nobody closes the semaphore");
        FreeSlot { in_flight: self.in_flight.clone(), place }
    }

    /// Counts the slots that were asked for. While the count stays, no final dot is sent.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    /// Waits until all results of the connection are committed.
    pub(crate) async fn all_free(&self) {
        drop(self.places.acquire_many(SLOTS).await);
    }
}

impl FreeSlot {
    /// Registers a final dot; `None` while a drain forbids it.
    pub(crate) fn begin_final_dot(self, hand_off: HandOff) -> Option<FinalDot> {
        let FreeSlot { in_flight, place } = self;
        let mut dots = lock(&in_flight.dots);
        if dots.holds > 0 {
            return None;
        }
        dots.sent += 1;
        let number = dots.sent;
        dots.uncommitted.insert(number, hand_off);
        drop(dots);
        Some(FinalDot { in_flight, number, _place: place })
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for DotSlots {
    fn drop(&mut self) {
        self.in_flight.connections.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Drop for FinalDot {
    fn drop(&mut self) {
        lock(&self.in_flight.dots).uncommitted.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn dot(slots: &DotSlots, id: u128) -> Option<FinalDot> {
        slots.take().now_or_never()?.begin_final_dot((MessageId(id), vec![0]))
    }

    #[test]
    fn p4_none_begins_while_they_are_held() {
        let in_flight = Arc::new(InFlight::default());
        let [one, other] = [(); 2].map(|()| DotSlots::new(in_flight.clone()));
        let first = dot(&one, 1);
        lock(&in_flight.dots).holds = 1;
        assert!(first.is_some() && dot(&other, 2).is_none());
        assert_eq!(
            in_flight.uncommitted(u64::MAX),
            [(MessageId(1), vec![0])],
            "a refused dot does not count"
        );
        lock(&in_flight.dots).holds = 0;
        drop(first);
        assert!(dot(&other, 2).is_some());
        assert!(in_flight.are_dots_committed());
    }

    #[test]
    fn the_peak_of_connections_outlasts_them_until_a_reset() {
        let in_flight = Arc::new(InFlight::default());
        let [_open, closed] = [(); 2].map(|()| DotSlots::new(in_flight.clone()));
        drop(closed);
        assert_eq!(in_flight.connections_peak(), 2);
        in_flight.reset_connections_peak();
        assert_eq!(in_flight.connections_peak(), 1);
    }

    #[test]
    fn p4_a_connection_has_two_uncommitted_hand_offs() {
        let in_flight = Arc::new(InFlight::default());
        let slots = DotSlots::new(in_flight.clone());
        let [first, second] = [1, 2].map(|id| dot(&slots, id).unwrap());
        assert!(in_flight.commit_awaited().now_or_never().is_none());
        assert!(dot(&slots, 3).is_none());
        assert!(in_flight.commit_awaited().now_or_never().is_some());
        drop(first);
        assert!(dot(&slots, 3).is_some());
        assert!(slots.all_free().now_or_never().is_none());
        drop(second);
        assert!(slots.all_free().now_or_never().is_some());
    }
}
