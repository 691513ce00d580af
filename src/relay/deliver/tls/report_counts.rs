//! Counts the TLS results of outbound sessions by day, for TLS reports (RFC 8460).
//!
//! Each node counts its own sessions. A restart loses the counts that are not yet reported.

use std::net::IpAddr;
use std::sync::Mutex;

use holdfast_base::clock;
use holdfast_base::sync::lock;

use super::report::{AppliedTlsPolicy, DailyCounts, SessionAddresses, TlsFailure};
use crate::deliver::host::candidate::{Host, RejectedHost};

/// Period after midnight (UTC) over which senders spread their reports (RFC 8460 §4.1).
const SPREAD_S: u64 = 4 * 3600;
/// Most finished days kept for reporting.
const DAYS_MAX: usize = 2;

struct Days {
    today: (u64, DailyCounts),
    finished: Vec<(u64, DailyCounts)>,
}

/// Counts that are not yet reported.
pub struct TlsReportCounts {
    days: Mutex<Days>,
    /// This node's reporting time, in seconds after midnight.
    at_s: u64,
}

impl Default for TlsReportCounts {
    fn default() -> TlsReportCounts {
        let days = Days { today: (clock::unix_s() / 86_400, DailyCounts::default()), finished: Vec::new() };
        TlsReportCounts { days: Mutex::new(days), at_s: u64::from(clock::random()) % SPREAD_S }
    }
}

impl TlsReportCounts {
    /// Counts a session with a host, if it is the MX of a domain.
    pub(crate) fn note(&self, host: &Host, from: Option<IpAddr>, result: Result<(), TlsFailure>) {
        if let Some(applied) = &host.applied {
            self.count(applied, &host.name, [from, Some(host.address.ip())], result);
        }
    }

    /// Counts a session that the host's TLS policy prevented.
    pub(crate) fn note_rejected(&self, rejected: &RejectedHost) {
        if let Some((applied, failure)) = &rejected.tls_failure {
            self.count(applied, &rejected.name, [None; 2], Err(*failure));
        }
    }

    fn count(
        &self,
        applied: &AppliedTlsPolicy,
        host: &str,
        addresses: SessionAddresses,
        result: Result<(), TlsFailure>,
    ) {
        let mut days = lock(&self.days);
        days.roll_over(clock::unix_s() / 86_400);
        days.today.1.note(applied, host, addresses, result);
    }

    /// Takes the finished days whose reporting time has come.
    pub(super) fn due(&self, now_s: u64) -> Vec<(u64, DailyCounts)> {
        let mut days = lock(&self.days);
        days.roll_over(now_s / 86_400);
        let is_due = |day: u64| now_s >= (day + 1) * 86_400 + self.at_s;
        days.finished.extract_if(.., |(day, _)| is_due(*day)).collect()
    }
}

impl Days {
    fn roll_over(&mut self, today: u64) {
        if today != self.today.0 {
            let finished = std::mem::replace(&mut self.today, (today, DailyCounts::default()));
            self.finished.push(finished);
            self.finished.drain(..self.finished.len().saturating_sub(DAYS_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_reported_once_after_it_ends() {
        let day = clock::unix_s() / 86_400;
        let reports = TlsReportCounts { at_s: 3600, ..TlsReportCounts::default() };
        let due = |at_s: u64| reports.due(at_s).into_iter().map(|(day, _)| day).collect::<Vec<_>>();
        let midnight = (day + 1) * 86_400;
        assert_eq!(due(midnight - 1), [0; 0]);
        assert_eq!(due(midnight + 3599), [0; 0]);
        assert_eq!(due(midnight + 3600), [day]);
        assert_eq!(due(midnight + 7200), [0; 0]);
        (1..10).for_each(|later| assert!(due(midnight + later * 86_400).len() <= 1));
    }
}
