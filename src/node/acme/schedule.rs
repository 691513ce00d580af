//! Pure. Decides when a node may order again. It is stored, so a restart costs no further order.
//!
//! | after | the next order waits |
//! | --- | --- |
//! | a certificate | a third of its lifetime, up to 84 hours; an hour if the authority asks for its renewal |
//! | a failed check of a name, or a failure to issue | 15 minutes, doubling up to 6 hours |
//! | any other failure | 10 s, doubling up to an hour |
//! | the authority's `Retry-After` | that long, up to a week |
//!
//! A reload, or a change of the names or the key, ends each wait but the last.

use holdfast_base::tls::x509::Validity;
use serde::{Deserialize, Serialize};

const HOUR_S: u64 = 3600;
/// Keeps a node with a wrong clock and two keys within five certificates a week, the limit of Let's Encrypt.
const SUCCESS_PAUSE_MAX_S: u64 = 84 * HOUR_S;
const RETRY_AFTER_MAX_S: u64 = 7 * 24 * HOUR_S;

/// All times are Unix seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Schedule {
    directory: String,
    /// The names and the key of the last order.
    subject: String,
    ordered_at: u64,
    /// Failures in a row: those that the authority does not count, and those that it does.
    failures: [u32; 2],
    pause_s: u64,
    retry_after_s: u64,
    /// The reason why the last order failed.
    pub(super) failure: Option<String>,
}

impl Schedule {
    /// Forgets what does not concern an order of `subject` at `directory`.
    pub(super) fn concern(&mut self, directory: &str, subject: &str) {
        if self.directory != directory {
            *self = Schedule { directory: directory.into(), ..Schedule::default() };
        }
        if self.subject != subject {
            self.subject = subject.into();
            self.failures = [0; 2];
            self.pause_s = 0;
        }
    }

    /// Ends the node's own wait.
    pub(super) fn hurry(&mut self) {
        self.pause_s = 0;
    }

    /// Shortens the pause after a certificate whose authority wants it renewed from `start` on, as
    /// before a revocation. The hour that stays bounds the orders of a node with a wrong clock.
    pub(super) fn note_request(&mut self, start: i64, now: u64) {
        let was_due_early = start < (self.ordered_at + self.pause_s) as i64;
        if self.failure.is_none() && start <= now as i64 && was_due_early {
            self.pause_s = self.pause_s.min(HOUR_S);
        }
    }

    /// Returns the time before which no order may begin, if that lies ahead.
    pub(super) fn waits_until(&self, now: u64) -> Option<u64> {
        let until = self.ordered_at + self.pause_s.max(self.retry_after_s);
        // A clock that was set back must not prolong the wait.
        (self.ordered_at.saturating_sub(HOUR_S)..until).contains(&now).then_some(until)
    }

    pub(super) fn note_success(&mut self, now: u64, lifetime_s: u64) {
        self.ordered_at = now;
        self.failures = [0; 2];
        self.retry_after_s = 0;
        self.failure = None;
        self.pause_s = (lifetime_s / 3).min(SUCCESS_PAUSE_MAX_S);
    }

    pub(super) fn note_failure(&mut self, now: u64, why: String, is_counted: bool, retry_after_s: u64) {
        let (first_s, last_s) = if is_counted { (900, 6 * HOUR_S) } else { (10, HOUR_S) };
        let failures = &mut self.failures[usize::from(is_counted)];
        self.pause_s = (first_s << (*failures).min(16)).min(last_s);
        *failures = failures.saturating_add(1);
        self.ordered_at = now;
        self.failure = Some(why);
        self.retry_after_s = retry_after_s.min(RETRY_AFTER_MAX_S);
    }
}

/// Returns the time at which to renew a certificate: within the authority's `window`, or else with a third left.
///
/// `spread` chooses the point in the window. Operators are warned in the last quarter, so that is too late.
pub(super) fn renewal_time(validity: Validity, window: Option<[i64; 2]>, spread: u32) -> i64 {
    let Some([start, end]) = window else { return validity.renewal_due() };
    let latest = validity.until - (validity.until - validity.from) * 3 / 10;
    (start + i64::from(spread) % (end - start).max(1)).min(latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    /// Counts the orders of a node that orders whenever it may.
    fn orders(span_s: u64, outcome: impl Fn(&mut Schedule, u64)) -> usize {
        let mut schedule = Schedule::default();
        let mut now = NOW;
        let mut count = 0;
        while now < NOW + span_s {
            outcome(&mut schedule, now);
            now = schedule.waits_until(now).unwrap();
            count += 1;
        }
        count
    }

    #[test]
    fn a_node_stays_within_the_limits_of_an_authority() {
        assert_eq!(orders(7 * 24 * HOUR_S, |it, now| it.note_success(now, 64 * 86_400)), 2);
        assert_eq!(orders(HOUR_S, |it, now| it.note_failure(now, String::new(), true, 0)), 3);
        assert_eq!(orders(24 * HOUR_S, |it, now| it.note_failure(now, String::new(), true, 0)), 8);
    }

    #[test]
    fn the_authority_chooses_the_time_of_renewal_whatever_the_lifetime() {
        for days in [6, 45, 64, 90] {
            let until = days * 86_400;
            let at = |window| renewal_time(Validity { from: 0, until }, window, 1234);
            assert_eq!(at(None), until * 2 / 3);
            assert_eq!(at(Some([until / 2, until / 2 + 1000])), until / 2 + 234);
            assert_eq!(at(Some([50, 0])), 50, "a revoked certificate is due at once");
            assert!(at(Some([until, 2 * until])) < until * 3 / 4);
        }
    }

    #[test]
    fn only_another_authority_ends_a_retry_after() {
        let mut schedule = Schedule::default();
        schedule.concern("one", "names");
        schedule.note_failure(NOW, String::new(), true, 60);
        assert_eq!(schedule.waits_until(NOW), Some(NOW + 900));
        schedule.hurry();
        schedule.concern("one", "other names");
        assert_eq!(schedule.waits_until(NOW), Some(NOW + 60));
        assert_eq!(schedule.waits_until(NOW - 86_400), None);
        schedule.concern("two", "other names");
        assert_eq!(schedule.waits_until(NOW), None);
    }
}

#[test]
fn an_authoritys_request_ends_the_pause_after_a_certificate_but_not_after_a_failure() {
    let ordered = 1_000_000;
    let now = ordered + 2 * HOUR_S;
    let mut schedule = Schedule::default();
    schedule.note_success(ordered, 90 * 24 * HOUR_S);
    schedule.note_request((ordered + 60 * 24 * HOUR_S) as i64, now);
    assert_eq!(schedule.waits_until(now), Some(ordered + SUCCESS_PAUSE_MAX_S));
    schedule.note_request(now as i64 - 1, now);
    assert_eq!(schedule.waits_until(now), None);
    (0..6).for_each(|_| schedule.note_failure(now, "no".into(), true, 0));
    schedule.note_request(now as i64 - 1, now);
    assert_eq!(schedule.waits_until(now + 2 * HOUR_S), Some(now + 6 * HOUR_S));
}
