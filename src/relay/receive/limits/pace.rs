//! Time limits of a session: idle timeouts, the minimum data rate, and the time left to finish a
//! message on a node that drains or stops.

use std::time::{Duration, Instant};

use holdfast_base::clock;

use super::admission::AdmissionState;

/// Interval at which a waiting session recomputes its idle limit, which load may have shortened.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Idle timeouts that may pass before a client begins its next message.
pub(crate) const TIMEOUTS_PER_MESSAGE: u32 = 12;
/// Idle timeout of untrusted clients while sessions or memory are short.
pub(crate) const IDLE_MAX_UNDER_LOAD: Duration = Duration::from_secs(10);
/// Time to finish a message after the node has stopped admitting clients.
pub(crate) const DRAIN_MESSAGE_MAX: Duration = Duration::from_secs(10);
/// Time to finish a steadily arriving message on a drained node. `node drain` waits longer.
const DRAIN_TOTAL_MAX: Duration = Duration::from_secs(100);
/// Minimum data rate, after a grace period of one idle timeout.
const BYTES_PER_SECOND_MIN: u64 = 1024;
/// Minimum for untrusted clients under load, because a few could hold all their shared memory.
const BYTES_PER_SECOND_MIN_UNDER_LOAD: u64 = 16 << 10;

/// Longest time for one message, however steadily it arrives.
const MESSAGE_TIME_MAX: Duration = Duration::from_secs(2 * 3600);

/// The silence and slowness that a client is allowed at present.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleLimit {
    /// Longest time without input.
    pub(crate) silence: Duration,
    /// True if others wait for this client's resources, so the higher minimum rate applies.
    pub(crate) is_under_load: bool,
}

/// Returns the time left to send message data after admission ended at `closed_since`.
pub(crate) fn drain_time_left(
    admission: AdmissionState,
    closed_since: Instant,
    last_input: Instant,
) -> Duration {
    let since = |then: Instant| clock::now().saturating_duration_since(then);
    if admission.is_drained() {
        let silence = DRAIN_MESSAGE_MAX.saturating_sub(since(closed_since.max(last_input)));
        silence.min(DRAIN_TOTAL_MAX.saturating_sub(since(closed_since)))
    } else {
        DRAIN_MESSAGE_MAX.saturating_sub(since(closed_since))
    }
}

/// True if `bytes` since `began` are below the minimum rate.
pub(crate) fn is_too_slow(began: Instant, bytes: u64, limit: IdleLimit) -> bool {
    let pace = if limit.is_under_load { BYTES_PER_SECOND_MIN_UNDER_LOAD } else { BYTES_PER_SECOND_MIN };
    let allowed = limit.silence + Duration::from_secs(bytes / pace);
    clock::now().saturating_duration_since(began) > allowed.min(MESSAGE_TIME_MAX)
}

/// Measures a message's data rate, overall and since its last complete piece.
pub(crate) struct ReceiveProgress {
    began: Instant,
    /// Time of the last complete piece, and the message's size then.
    last: (Instant, u64),
}

impl ReceiveProgress {
    pub(crate) fn new() -> ReceiveProgress {
        let now = clock::now();
        ReceiveProgress { began: now, last: (now, 0) }
    }

    /// True if either rate is too low at a size of `bytes`. A fast start earns no later silence.
    pub(crate) fn is_too_slow(&self, bytes: u64, limit: IdleLimit) -> bool {
        let (since, before) = self.last;
        is_too_slow(self.began, bytes, limit) || is_too_slow(since, bytes.saturating_sub(before), limit)
    }

    /// Records that a piece was completed at a message size of `bytes`.
    pub(crate) fn advance(&mut self, bytes: u64) {
        self.last = (clock::now(), bytes);
    }

    /// Discounts the time from `since` until now, during which the node kept the client waiting.
    pub(crate) fn exclude_wait(&mut self, since: Instant) {
        let waited = clock::now().saturating_duration_since(since);
        self.began += waited;
        self.last.0 += waited;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_a_minimum_rate_and_a_time_limit() {
        let now = clock::now();
        let silence = Duration::from_secs(300);
        let limit = IdleLimit { silence, is_under_load: false };
        let ago =
            |seconds| now.checked_sub(Duration::from_secs(seconds)).expect("the clock goes so far back");
        let late = ReceiveProgress { began: ago(20), last: (ago(12), 24 << 20) };
        assert!(!is_too_slow(ago(290), 0, limit) && is_too_slow(ago(310), 0, limit));
        assert!(!is_too_slow(ago(310), 50 * BYTES_PER_SECOND_MIN, limit), "it comes, if slowly");
        let steady = 100_000 * BYTES_PER_SECOND_MIN;
        assert!(!is_too_slow(ago(7_100), steady, limit) && is_too_slow(ago(7_300), steady, limit));
        // P8: an untrusted client that trickles data holds memory that others wait for.
        let crowded = IdleLimit { silence: Duration::from_secs(10), is_under_load: true };
        assert!(!is_too_slow(ago(20), 255 << 10, crowded) && is_too_slow(ago(30), 255 << 10, crowded));
        let much = 24 << 20;
        assert!(late.is_too_slow(much + 9, crowded) && !late.is_too_slow(much + (64 << 10), crowded));
    }
}
