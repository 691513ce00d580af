//! Reads and writes `times.txt`, by which tests are weighed and the slowest start first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::process::{Finished, Outcome};
use crate::test::{Load, Test};

const HEAD: &str = "\
# Seconds and CPU seconds of each test that takes 2 s or more, in the profile `simulation`, beside the others on two cores.
# A background test counts with its CPU time. `cargo suite --record` updates the tests that it runs.
";
const SECONDS_MIN: u64 = 2;
/// The percentage of a core that a test without a line is taken to need.
const USUAL_WEIGHT: u64 = 40;

/// Seconds and CPU seconds by a test's name.
pub struct Times(BTreeMap<String, (u64, u64)>);

impl Times {
    pub fn parse(text: &str) -> Result<Times, String> {
        let parse_line = |text: &str| {
            let (seconds, rest) = text.trim_start().split_once(' ')?;
            let (cpu, name) = rest.trim_start().split_once(' ')?;
            Some((name.trim().into(), (seconds.parse().ok()?, cpu.parse().ok()?)))
        };
        let lines = (1..).zip(text.lines()).filter(|(_, text)| !text.is_empty() && !text.starts_with('#'));
        let times = lines
            .map(|(line, text)| parse_line(text).ok_or(format!("times.txt:{line}: write SECONDS CPU NAME")));
        times.collect::<Result<_, _>>().map(Times)
    }

    /// Returns a test's seconds; 0 for a quick or new one.
    pub fn of(&self, name: &str) -> u64 {
        self.0.get(name).map_or(0, |(seconds, _)| *seconds)
    }

    /// Returns a test's CPU time; 0 for a quick or new one.
    pub fn cpu_of(&self, name: &str) -> Duration {
        Duration::from_secs(self.0.get(name).map_or(0, |(_, cpu)| *cpu))
    }

    /// Returns the percentage of a core that a test takes on average.
    pub fn weight(&self, name: &str) -> u64 {
        // Recorded CPU seconds are rounded down.
        self.0.get(name).map_or(USUAL_WEIGHT, |(seconds, cpu)| (100 * cpu + 50) / seconds.max(&1))
    }

    /// Forgets tests that no longer exist.
    pub fn keep_only(&mut self, tests: &[Test]) {
        let names: BTreeSet<String> = tests.iter().map(Test::name).collect();
        self.0.retain(|name, _| names.contains(name));
    }

    /// Takes the times of the tests that passed.
    pub fn record(&mut self, tests: &[Finished]) {
        for test in tests.iter().filter(|test| test.outcome == Outcome::Passed) {
            let time = if test.load == Load::Background { test.cpu } else { test.time };
            self.0.insert(test.name.clone(), (time.as_secs(), test.cpu.as_secs()));
        }
        self.0.retain(|_, (seconds, _)| *seconds >= SECONDS_MIN);
    }

    pub fn text(&self) -> String {
        let lines = self.0.iter().map(|(name, (seconds, cpu))| format!("{seconds:>4} {cpu:>4}  {name}\n"));
        HEAD.to_owned() + &String::from_iter(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_passed_changes_its_time() {
        let mut times = Times::parse("9 1 a\n9 1 b\n9 1 c").unwrap();
        let test = |name: &str, outcome, seconds| {
            let time = Duration::from_secs(seconds);
            Finished {
                name: name.into(),
                load: Load::Shared,
                outcome,
                time,
                cpu: time,
                output: String::new(),
            }
        };
        times.record(&[
            test("a", Outcome::Passed, 20),
            test("b", Outcome::Failed, 1),
            test("c", Outcome::Passed, 1),
        ]);
        let times = Times::parse(&times.text()).unwrap();
        assert_eq!(["a", "b", "c"].map(|name| times.of(name)), [20, 9, 0]);
        assert_eq!(["a", "b", "c"].map(|name| times.weight(name)), [102, 16, USUAL_WEIGHT]);
    }
}
