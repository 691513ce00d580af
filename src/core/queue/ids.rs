//! Pure. Generates the ids of new messages and DSNs. The caller supplies the time.

use std::time::Instant;

use super::message::{ClusterTime, MessageId};

/// Source of one node's message ids. Each process has exactly one, or ids would repeat.
///
/// An id carries cluster time, which the node's monotonic clock advances between committed ticks.
pub struct IdGenerator {
    node: u64,
    /// Number of this start of the node.
    start: u64,
    /// Latest committed cluster time, first seen at `seen_at`.
    committed: ClusterTime,
    seen_at: Instant,
    /// Time and counter of the last id.
    last: ClusterTime,
    count: u16,
}

impl IdGenerator {
    /// Creates the generator for start number `start` of `node`.
    pub fn new(node: u64, start: u64, now: Instant) -> IdGenerator {
        IdGenerator { node, start, committed: ClusterTime(0), seen_at: now, last: ClusterTime(0), count: 0 }
    }

    /// Returns a fresh id. `committed` is the queue's cluster time at `now`.
    ///
    /// In a fleet, the counter's upper byte is the number of the `cluster`.
    pub fn next_id(&mut self, committed: ClusterTime, cluster: Option<u8>, now: Instant) -> MessageId {
        let count_max = if cluster.is_some() { u8::MAX.into() } else { u16::MAX };
        if committed > self.committed {
            self.committed = committed;
            self.seen_at = now;
        }
        let estimate = ClusterTime(self.committed.0 + now.duration_since(self.seen_at).as_millis() as u64);
        if estimate > self.last {
            self.last = estimate;
            self.count = 0;
        } else if self.count >= count_max {
            // The counter is exhausted: borrow from the next millisecond.
            self.last = ClusterTime(self.last.0 + 1);
            self.count = 0;
        } else {
            self.count += 1;
        }
        MessageId::new(self.last, self.node, self.start, u16::from(cluster.unwrap_or(0)) << 8 | self.count)
    }
}
