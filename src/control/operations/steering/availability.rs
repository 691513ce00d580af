//! Pure. The record of the intervals in which a listed address took mail.
//!
//! Only success is recorded, so records merge by union. An interval without a witness is down.
//!
//! An interval is available if a listed address answered another datacenter's probe with 250, and
//! that node was not deferring mail for want of a scanner. A datacenter's probes of its own
//! addresses count only while it reaches no other. Time with probes turned off counts as down, and
//! so may some seconds in which the fleet was formed. The last 15 s are not counted yet.
//!
//! Each node keeps the record in `steering.json` in its data directory, which no backup includes. A
//! new node gets the last 50 gaps from the others.

use serde::{Deserialize, Serialize};

/// The length of an interval.
pub(super) const INTERVAL_S: u64 = 5;
/// The newest intervals, whose probes may not have been reported yet.
const PENDING: u64 = 3;
/// Intervals for which the record is kept: 400 days.
const KEPT: u64 = 400 * 86_400 / INTERVAL_S;
/// Most runs of a record. Beyond that it begins later.
const RUNS_MAX: usize = 10_000;
/// Runs that travel in a note.
const TAIL_RUNS: usize = 50;
/// The span of the panel's and the metrics' figure.
pub const MONTH_S: u64 = 30 * 86_400;

/// Runs of available intervals, as `[first, end)` in intervals since 1970. They are sorted and apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record(Vec<(u64, u64)>);

/// The measured availability. Scripts depend on the keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Availability {
    /// The start of the span, or of the measuring if that is later.
    pub from_unix_s: u64,
    /// The end of the last interval that counts.
    pub until_unix_s: u64,
    /// The time between the two.
    pub measured_s: u64,
    /// The time in which no listed address was seen to take mail.
    pub unavailable_s: u64,
    /// The available share; null if nothing was measured.
    pub percent: Option<f64>,
    /// The unavailable times, oldest first.
    pub gaps: Vec<Gap>,
}

/// A time in which no listed address was seen to take mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Gap {
    /// Its start.
    pub from_unix_s: u64,
    /// Its length.
    pub seconds: u64,
}

impl Record {
    /// Marks the interval of `unix_s` as available.
    pub(super) fn mark(&mut self, unix_s: u64) {
        let interval = unix_s / INTERVAL_S;
        self.merge(&Record(vec![(interval, interval + 1)]), unix_s);
    }

    /// Takes in `other`, except what lies in the future, where a wrong clock has put it.
    pub(super) fn merge(&mut self, other: &Record, now_unix_s: u64) {
        let now = now_unix_s / INTERVAL_S;
        let theirs = other.0.iter().map(|(first, end)| (*first, (now + 1).min(*end)));
        self.0.extend(theirs.filter(|(first, end)| first < end));
        self.0.sort();
        self.0.dedup_by(|later, earlier| {
            let touches = later.0 <= earlier.1;
            earlier.1 = if touches { earlier.1.max(later.1) } else { earlier.1 };
            touches
        });
        // The last run before the horizon stays, so that a gap across it still shows.
        let old = self.0.partition_point(|(first, _)| first + KEPT < now).saturating_sub(1);
        self.0.drain(..old.max(self.0.len().saturating_sub(RUNS_MAX)));
    }

    /// Returns the newest runs.
    pub(super) fn tail(&self) -> Record {
        Record(self.0[self.0.len().saturating_sub(TAIL_RUNS)..].to_vec())
    }

    /// Sums up the last `span_s`.
    pub(super) fn summary(&self, span_s: u64, now_unix_s: u64) -> Availability {
        let until = (now_unix_s / INTERVAL_S).saturating_sub(PENDING);
        let began = self.0.first().map_or(until, |(first, _)| *first);
        let from = until.saturating_sub(span_s.div_ceil(INTERVAL_S).min(KEPT)).max(began).min(until);
        let next_firsts = self.0.iter().skip(1).map(|(first, _)| *first).chain([until]);
        let between =
            self.0.iter().zip(next_firsts).map(|((_, end), next)| (from.max(*end), next.min(until)));
        let gap = |(first, end)| Gap { from_unix_s: first * INTERVAL_S, seconds: (end - first) * INTERVAL_S };
        let gaps = Vec::from_iter(between.filter(|(first, end)| first < end).map(gap));
        let measured_s = (until - from) * INTERVAL_S;
        let unavailable_s = gaps.iter().map(|it| it.seconds).sum();
        let percent =
            (measured_s > 0).then(|| 100.0 * (measured_s - unavailable_s) as f64 / measured_s as f64);
        let from_unix_s = from * INTERVAL_S;
        let until_unix_s = until * INTERVAL_S;
        Availability { from_unix_s, until_unix_s, measured_s, unavailable_s, percent, gaps }
    }
}

impl Availability {
    /// True if the last interval that counts was unavailable.
    pub fn is_down(&self) -> bool {
        self.gaps.last().is_some_and(|gap| gap.from_unix_s + gap.seconds == self.until_unix_s)
    }

    /// Words the share. It is rounded down, so that no gap reads as 100 %.
    pub fn share(&self) -> Option<String> {
        let parts = ((self.measured_s - self.unavailable_s) * 1_000_000).checked_div(self.measured_s)?;
        Some(match self.unavailable_s {
            0 => "100 %".into(),
            _ => format!("{}.{:04} %", parts / 10_000, parts % 10_000),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(seconds: impl Iterator<Item = u64>) -> Record {
        let mut record = Record::default();
        seconds.for_each(|at| record.mark(at));
        record
    }

    #[test]
    fn an_interval_without_a_witness_is_a_gap() {
        let mut record = marked((1000..1100).chain(1200..1300));
        record.merge(&marked(1090..1170).tail(), 1300);
        let all = record.summary(MONTH_S, 1315);
        assert_eq!((all.from_unix_s, all.measured_s, all.is_down()), (1000, 300, false));
        assert_eq!(
            (all.share().unwrap(), all.gaps),
            ("90.0000 %".into(), vec![Gap { from_unix_s: 1170, seconds: 30 }])
        );
        assert_eq!(record.summary(110, 1315).unavailable_s, 10);
        assert_eq!(record.summary(60, 1315).share().unwrap(), "100 %");
        assert!(record.summary(60, 1320).is_down());
        assert_eq!(record.summary(60, 9000).percent, Some(0.0));
        assert_eq!(Record::default().summary(60, 9000).share(), None);
    }

    #[test]
    fn a_clock_that_is_ahead_hides_no_later_gap() {
        let mut record = marked(1000..1100);
        record.merge(&marked(4600..4700), 1100);
        assert_eq!(record.summary(100, 4715).unavailable_s, 100);
    }

    #[test]
    fn one_gap_in_a_year_is_not_rounded_away() {
        let record = Record(vec![(0, 10), (11, KEPT)]);
        assert_eq!(record.summary(u64::MAX, KEPT * INTERVAL_S).share().unwrap(), "99.9999 %");
    }

    #[test]
    fn the_record_is_bounded() {
        let mut record = Record::default();
        record.merge(&Record((0..30_000).map(|run| (run * 2, run * 2 + 1)).collect()), 300_000);
        assert_eq!(record.0.len(), RUNS_MAX);
        record.mark(2 * KEPT * INTERVAL_S);
        assert_eq!(record.0.len(), 2);
    }
}
