//! Pure. Spaces a destination's transactions evenly, to keep a route's rate.

use std::num::NonZeroU32;

const HOUR_US: u64 = 3_600_000_000;
/// Lateness that the next transaction may make up for, because timers are coarse.
const SLACK_US: u64 = 10_000;

/// The earliest start of the next transaction.
#[derive(Debug)]
pub(super) struct RateLimit {
    interval_us: u64,
    next_us: u64,
}

impl RateLimit {
    pub(super) fn per_hour(messages: NonZeroU32) -> RateLimit {
        RateLimit { interval_us: HOUR_US.div_ceil(messages.get().into()), next_us: 0 }
    }

    /// Changes the rate, counted from the last transaction.
    pub(super) fn set(&mut self, messages: NonZeroU32) {
        let before_us = std::mem::replace(&mut self.interval_us, RateLimit::per_hour(messages).interval_us);
        if self.next_us > 0 {
            self.next_us = self.next_us.saturating_sub(before_us) + self.interval_us;
        }
    }

    pub(super) fn next_at_ms(&self) -> u64 {
        self.next_us.div_ceil(1000)
    }

    /// Counts a transaction. Idle time earns no burst.
    pub(super) fn started(&mut self, now_ms: u64) {
        let now_us = now_ms * 1000;
        let due_us = if now_us <= self.next_us + SLACK_US { self.next_us } else { now_us };
        self.next_us = due_us + self.interval_us;
    }
}
