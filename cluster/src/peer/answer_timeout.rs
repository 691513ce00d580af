//! Pure. The time for which a leader waits for a follower's answer to an append.
//!
//! A short limit notices a dead connection early. But an answer waits for up to two syncs, and a
//! leader that gives up first starts over without ever counting a copy. So the limit follows the
//! follower's recent waits, as TCP's retransmission timeout does.

use std::time::Duration;

use crate::limits::{APPEND_TIMEOUT, APPEND_TIMEOUT_MAX};

/// The limit, as a multiple of a recent wait. That wait may have had one sync, and the next two.
const MARGIN: u32 = 3;

/// The limit for one follower. It outlives connections.
#[derive(Debug, Default)]
pub(super) struct AnswerTimeout {
    /// The longest wait, less an eighth for each later one.
    longest: Duration,
}

impl AnswerTimeout {
    pub(super) fn limit(&self) -> Duration {
        (MARGIN * self.longest).clamp(APPEND_TIMEOUT, APPEND_TIMEOUT_MAX)
    }

    /// Notes a wait that has ended, with or without an answer.
    pub(super) fn note(&mut self, waited: Duration) {
        self.longest = waited.max(self.longest * 7 / 8).min(APPEND_TIMEOUT_MAX);
    }
}

#[test]
fn the_limit_grows_with_slow_answers_and_shrinks_with_quick_ones() {
    let mut timeout = AnswerTimeout::default();
    for seconds in [2, 6, 16, 16] {
        assert_eq!(timeout.limit(), Duration::from_secs(seconds));
        timeout.note(timeout.limit());
    }
    timeout.note(Duration::ZERO);
    assert_eq!(timeout.limit(), APPEND_TIMEOUT_MAX, "a new connection's probe needs no sync");
    (0..30).for_each(|_| timeout.note(Duration::from_millis(5)));
    assert_eq!(timeout.limit(), APPEND_TIMEOUT);
}
