//! The seconds in which a node took mail. Only success is recorded, so any other second is down.
//!
//! The file has a line for each run: its first second, and the second after it, ten digits each.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the file of runs")]

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Runs that are kept. Beyond them the older half goes.
const RUNS_MAX: usize = 20_000;
const LINE_BYTES: usize = 22;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_without_any_node_is_an_outage() {
        let (dir, mut own) = (tempfile::tempdir().unwrap(), Uptime::default());
        let path = dir.path().join("uptime");
        for second in [10, 10, 11, 20, 21, 5] {
            own.mark(second).inspect(|first| own.write(*first, &path).unwrap());
        }
        let mut all = Uptime(vec![(6, 15)]);
        all.merge(&Uptime::read(&path));
        assert_eq!(all.outages(0, 30), [(15, 20), (22, 30)]);
        assert_eq!(all.outages(17, 21), [(17, 20)]);
    }
}
