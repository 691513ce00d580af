//! Pure. Makes a node wait longer before it campaigns, after each election that brought no commit.
//!
//! An election takes several syncs. On a slow disk they outlast openraft's fixed timeout, and each
//! new campaign would end the one before it.

use std::time::{Duration, Instant};

use holdfast_storage::Term;

/// Time that the first election gets after this node's vote. Each failure doubles it.
const PAUSE_MIN: Duration = Duration::from_millis(400);
const DOUBLINGS_MAX: u32 = 4;

/// The elections since the last one whose leader has committed an entry.
#[derive(Debug, Default)]
pub(crate) struct ElectionBackoff {
    /// The newest term in which this node voted, and the time at which that vote was synced.
    voted: Option<(Term, Instant)>,
    /// failures <= DOUBLINGS_MAX
    failures: u32,
}

impl ElectionBackoff {
    /// This node has voted in `term`, for itself or for another.
    pub(crate) fn voted(&mut self, term: Term, now: Instant) {
        if self.voted.is_some_and(|(last, _)| last < term) {
            self.failures = DOUBLINGS_MAX.min(self.failures + 1);
        }
        self.voted = self.voted.max(Some((term, now)));
    }

    /// An entry of `term` is committed.
    pub(crate) fn committed(&mut self, term: Term) {
        if self.voted.is_some_and(|(last, _)| last <= term) {
            *self = ElectionBackoff::default();
        }
    }

    /// True once the last election has had its time.
    pub(crate) fn may_campaign(&self, now: Instant) -> bool {
        self.voted.is_none_or(|(_, at)| now >= at + PAUSE_MIN * (1 << self.failures))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failed_election_doubles_the_pause_and_a_commit_ends_it() {
        let mut backoff = ElectionBackoff::default();
        let now = crate::clock::now();
        let pause_ms =
            |it: &ElectionBackoff| (0..).find(|ms| it.may_campaign(now + Duration::from_millis(*ms)));
        for (term, expected) in [(2, 400), (2, 400), (3, 800), (4, 1600), (5, 3200), (6, 6400), (7, 6400)] {
            backoff.voted(Term(term), now);
            backoff.committed(Term(1));
            assert_eq!(pause_ms(&backoff), Some(expected), "term {term}");
        }
        backoff.committed(Term(7));
        assert_eq!(pause_ms(&backoff), Some(0));
    }
}
