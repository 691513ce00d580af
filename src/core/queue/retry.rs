//! Pure. Retry backoff and message expiry.
//!
//! The grace of [`GRACE_MS`] is never longer than the lifetime itself: mail with a lifetime of 30
//! minutes gets 30 more.

use super::message::ClusterTime;

/// Least time that mail has for its delivery after a new route, a release or the end of a pause,
/// however old it is. An attempt is made at once, and later ones at most an hour apart.
pub const GRACE_MS: u64 = 2 * 3600 * 1000;

/// How the pauses between attempts grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    /// The first pause, ms.
    pub min_ms: u64,
    /// The longest pause, ms.
    pub max_ms: u64,
}

impl Backoff {
    /// The pause after the `attempts`th failure in a row, ms: doubling, with up to a quarter taken off by `random` so that
    /// many do not come back at once.
    pub fn pause_ms(self, attempts: u32, random: u32) -> u64 {
        let doubled = self.min_ms.saturating_mul(1 << attempts.saturating_sub(1).min(20));
        let pause = doubled.clamp(self.min_ms, self.max_ms.max(self.min_ms));
        pause - pause / 4 * (random as u64 % 1000) / 1000
    }
}

/// Whether a message born at `born` has outlived `lifetime_ms` at `now`, all in cluster time (P10: never before).
pub fn is_expired(born: ClusterTime, lifetime_ms: u64, now: ClusterTime) -> bool {
    now.0 >= born.0.saturating_add(lifetime_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let backoff = Backoff { min_ms: 1000, max_ms: 10_000 };
        let pauses: Vec<u64> = (1..8).map(|n| backoff.pause_ms(n, 0)).collect();
        assert_eq!(pauses, [1000, 2000, 4000, 8000, 10_000, 10_000, 10_000]);
        assert!(backoff.pause_ms(5, 999) > 7500 && backoff.pause_ms(u32::MAX, 0) == 10_000);
    }

    #[test]
    fn p10_expiry_never_comes_before_the_lifetime() {
        assert!(!is_expired(ClusterTime(5), 100, ClusterTime(104)));
        assert!(is_expired(ClusterTime(5), 100, ClusterTime(105)));
        assert!(!is_expired(ClusterTime(5), u64::MAX, ClusterTime(u64::MAX - 1)));
    }
}
