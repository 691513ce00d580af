//! Tracks when this node's state last contained every commit (ReadIndex: Ongaro, Consensus:
//! Bridging Theory and Practice, §6.4).
//!
//! The commit index in an append does not show this. A new leader does not know earlier commits
//! yet, a partitioned leader misses later ones, and appends can arrive late. A follower therefore
//! asks, and counts from the time of its request.

use std::time::Instant;

/// The freshness of this node's state.
#[derive(Debug, Default)]
pub(crate) struct ReadIndex {
    /// The leader's applied count that this node has yet to reach, and the time of the request.
    pending: Option<(u64, Instant)>,
    complete: Option<Instant>,
    /// The time of the last request that a leader answered under its lease.
    pub(crate) leased: Option<Instant>,
}

impl ReadIndex {
    /// Records that the leader, asked at `asked`, had applied `entries`. This node has `applied`.
    pub(crate) fn leader_applied(&mut self, entries: u64, applied: u64, asked: Instant) {
        self.leased = self.leased.max(Some(asked));
        self.complete_as_of(applied);
        // Keeps the oldest target, because under load the newest is never reached.
        self.pending.get_or_insert((entries, asked));
    }

    /// Returns the latest time at which every commit was among the `applied` entries, if known.
    pub(crate) fn complete_as_of(&mut self, applied: u64) -> Option<Instant> {
        if let Some((_, asked)) = self.pending.take_if(|(entries, _)| *entries <= applied) {
            self.complete = self.complete.max(Some(asked));
        }
        self.complete
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;

    #[test]
    fn p5_a_state_is_complete_as_of_when_its_leader_had_no_more() {
        let began = clock::now();
        let at = |s| began + Duration::from_secs(s);
        let mut known = ReadIndex::default();
        assert_eq!(known.complete_as_of(100), None, "nobody has told how much there is");
        known.leader_applied(7, 3, at(1));
        assert_eq!(known.complete_as_of(6), None);
        known.leader_applied(9, 6, at(2));
        assert_eq!(known.complete_as_of(7), Some(at(1)), "it lags behind and goes on");
        known.leader_applied(12, 9, at(3));
        assert_eq!(known.complete_as_of(11), Some(at(1)));
        assert_eq!(known.complete_as_of(12), Some(at(3)));
        known.leader_applied(12, 12, at(4));
        assert_eq!(known.complete_as_of(12), Some(at(4)), "there is nothing new, and the leader says so");
        known.leader_applied(12, 12, at(2));
        assert_eq!(known.complete_as_of(12), Some(at(4)), "an answer that came late");
    }
}
