//! Tells when a body that a full follower refuses has blocked the leader's commits.

use std::time::{Duration, Instant};

use holdfast_storage::LogPosition;

/// Time for other followers to commit a body, and for the leader to learn that this disk is full.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The first body of the last refused append, and the time of its first refusal.
#[derive(Default)]
pub(crate) struct RefusedBody(Option<(LogPosition, Instant)>);

impl RefusedBody {
    /// Notes that `body` lacks room. Returns true if the leader's `commit` has long waited for it.
    pub(super) fn blocks(&mut self, body: LogPosition, commit: Option<LogPosition>, now: Instant) -> bool {
        self.0.take_if(|(refused, _)| *refused != body);
        let (_, since) = *self.0.get_or_insert((body, now));
        commit.is_none_or(|commit| commit.index < body.index) && now >= since + BLOCKED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;
    use crate::clock;

    #[test]
    fn p6_only_a_body_that_stays_uncommitted_may_use_the_reserve() {
        let (mut refused, start) = (RefusedBody::default(), clock::now());
        let at = |index| LogPosition { term: Term(1), index: LogIndex(index) };
        for (second, body, commit, blocks) in
            [(0, 5, 4, false), (1, 5, 4, false), (2, 5, 4, true), (3, 6, 5, false), (9, 6, 6, false)]
        {
            let now = start + Duration::from_secs(second);
            assert_eq!(refused.blocks(at(body), Some(at(commit)), now), blocks, "second {second}");
        }
    }
}
