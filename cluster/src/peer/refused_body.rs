//! Tells when a body that a full follower refuses has blocked the leader's commits.

use std::time::{Duration, Instant};

use holdfast_storage::LogPosition;

/// Time for other followers to commit a body, and for the leader to learn that this disk is full.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// Time without any commit that shows a blocked leader, which otherwise commits each second.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The first body and the leader's commit in the last refused append, each with its first refusal.
#[derive(Default)]
pub(crate) struct RefusedBody {
    body: Option<(LogPosition, Instant)>,
    commit: Option<(Option<LogPosition>, Instant)>,
}

impl RefusedBody {
    /// Notes that `body` lacks room. Returns true if the leader's `commit` has long waited for it.
    pub(super) fn blocks(&mut self, body: LogPosition, commit: Option<LogPosition>, now: Instant) -> bool {
        self.body.take_if(|(refused, _)| *refused != body);
        let (_, since) = *self.body.get_or_insert((body, now));
        self.commit.take_if(|(last, _)| *last != commit);
        // A committed body blocks too, once the follower that has it is gone.
        now >= self.commit.get_or_insert((commit, now)).1 + STALLED_AFTER
            || commit.is_none_or(|commit| commit.index < body.index) && now >= since + BLOCKED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;
    use crate::clock;

    #[test]
    fn p6_only_a_body_that_blocks_commits_may_use_the_reserve() {
        let mut refused = RefusedBody::default();
        let start = clock::now();
        let at = |index| LogPosition { term: Term(1), index: LogIndex(index) };
        for (second, body, commit, blocks) in [
            (0, 5, 4, false),
            (1, 5, 4, false),
            (2, 5, 4, true),
            (3, 6, 5, false),
            (9, 6, 6, false),
            (14, 6, 8, false),
            (19, 6, 8, true),
            (19, 7, 8, true),
            (20, 8, 9, false),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(refused.blocks(at(body), Some(at(commit)), now), blocks, "second {second}");
        }
    }
}
