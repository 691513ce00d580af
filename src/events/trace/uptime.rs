//! The seconds in which a node took mail. Only success is recorded, so any other second is down.
//!
//! The file has a line for each run: its first second, and the second after it, ten digits each.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the file of runs")]

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Runs that are kept. Beyond them the older half goes.
const RUNS_MAX: usize = 20_000;
const LINE_BYTES: usize = 22;
/// Time for which a sign of a quorum still holds. It spans the pause between heartbeats.
const QUORUM_HOLDS: Duration = Duration::from_millis(500);
/// Time within which a node without a quorum refuses mail, so that its [`Unconfirmed`] seconds are decided.
const DECIDED_WITHIN_S: u64 = 15;

/// Runs of seconds, each as its first second and the second after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uptime(pub Vec<(u64, u64)>);

impl Uptime {
    /// Reads the runs that are whole.
    pub fn read(path: &Path) -> Uptime {
        let run = |line: &str| line.split_once(' ').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
        Uptime(String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).lines().filter_map(run).collect())
    }

    /// Writes the runs from number `first` on in place, without a sync.
    pub fn write(&self, first: usize, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let lines =
            String::from_iter(self.0[first..].iter().map(|(from, end)| format!("{from:010} {end:010}\n")));
        file.write_all_at(lines.as_bytes(), (first * LINE_BYTES) as u64)?;
        file.set_len((self.0.len() * LINE_BYTES) as u64)
    }

    /// Adds a second. Returns the number of the first run that has changed, if any has.
    pub fn mark(&mut self, unix_s: u64) -> Option<usize> {
        match self.0.last_mut() {
            Some((from, end)) if (*from..*end).contains(&unix_s) => return None,
            Some((_, end)) if *end == unix_s => *end += 1,
            _ => self.0.push((unix_s, unix_s + 1)),
        }
        Some(if self.shorten() { 0 } else { self.0.len() - 1 })
    }

    fn shorten(&mut self) -> bool {
        self.0.len() > RUNS_MAX && self.0.drain(..self.0.len() / 2).count() > 0
    }

    /// Adds another node's runs, and sorts all.
    pub fn merge(&mut self, other: &Uptime) {
        self.0.extend(other.0.iter().filter(|(from, end)| from < end));
        self.0.sort_unstable();
        self.0.dedup_by(|later, earlier| {
            let touches = later.0 <= earlier.1;
            earlier.1 = if touches { earlier.1.max(later.1) } else { earlier.1 };
            touches
        });
        self.shorten();
    }

    /// Returns the second from which merged runs may still grow, so that a gap is no outage yet.
    pub fn decided_until(&self, now_s: u64) -> u64 {
        let recent = self.0.last().map(|run| run.1).filter(|end| end + DECIDED_WITHIN_S > now_s);
        recent.unwrap_or(now_s)
    }

    /// Lists the spans between `from` and `end` that follow a merged run and lie in none.
    pub fn outages(&self, from: u64, end: u64) -> Vec<(u64, u64)> {
        let next = self.0.iter().skip(1).map(|run| run.0).chain([end]);
        self.0
            .iter()
            .zip(next)
            .map(|(run, next)| (run.1.max(from), next.min(end)))
            .filter(|(a, b)| a < b)
            .collect()
    }
}

/// Seconds in which a node was ready, and that wait for a sign of a quorum.
///
/// A node stays ready for a while without a quorum, so that an election only delays its clients.
/// Those seconds count if the quorum returns before the node refuses mail.
#[derive(Default)]
pub struct Unconfirmed(VecDeque<(Duration, u64)>);

impl Unconfirmed {
    /// Notes a look at the monotonic time `now`, and returns the seconds that count from now on.
    /// `quorum_age` is `None` unless the node is ready.
    pub fn note(&mut self, now: Duration, unix_s: u64, quorum_age: Option<Duration>) -> Vec<u64> {
        let Some(age) = quorum_age else {
            self.0.clear();
            return Vec::new();
        };
        self.0.push_back((now, unix_s));
        let count = self.0.partition_point(|(seen, _)| *seen + age <= now + QUORUM_HOLDS);
        self.0.drain(..count).map(|(_, second)| second).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_without_a_quorum_count_only_if_it_returns_before_a_refusal() {
        let counted = |ages: &[Option<u64>]| {
            let mut unconfirmed = Unconfirmed::default();
            Vec::from_iter((0..).zip(ages).flat_map(|(second, age)| {
                unconfirmed.note(Duration::from_secs(second), second, age.map(Duration::from_secs))
            }))
        };
        assert_eq!(counted(&[Some(0), Some(1), Some(2), Some(0)]), [0, 1, 2, 3]);
        assert_eq!(counted(&[Some(0), Some(1), Some(2), None, Some(0)]), [0, 4]);
        assert_eq!(counted(&[Some(1), Some(1), Some(1)]), [0, 1]);
    }

    #[test]
    fn only_a_second_without_any_node_is_an_outage() {
        let dir = tempfile::tempdir().unwrap();
        let mut own = Uptime::default();
        let path = dir.path().join("uptime");
        for second in [10, 10, 11, 20, 21, 5] {
            own.mark(second).inspect(|first| own.write(*first, &path).unwrap());
        }
        let mut all = Uptime(vec![(6, 15)]);
        all.merge(&Uptime::read(&path));
        assert_eq!(all.outages(0, 30), [(15, 20), (22, 30)]);
        assert_eq!(all.outages(17, 21), [(17, 20)]);
        assert_eq!([25, 60].map(|now_s| all.decided_until(now_s)), [22, 60]);
    }
}
