//! Reports a run: the output of failed tests, what was skipped, and the totals.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::process::{Finished, Outcome};

pub fn line(test: &Finished) -> String {
    let word = match test.outcome {
        Outcome::Passed => "pass",
        Outcome::Skipped(_) => "skip",
        Outcome::Failed => "FAIL",
        Outcome::TimedOut => "HUNG",
    };
    format!("{word} {:>6.1} s  {}", test.time.as_secs_f64(), test.name)
}

pub fn text(tests: &[Finished], build_time: Duration, test_time: Duration) -> String {
    let failed: Vec<&Finished> = tests.iter().filter(|test| test.failed()).collect();
    let mut text: String =
        failed.iter().map(|test| format!("\n---- {}\n{}", test.name, test.output)).collect();
    text += "\n";
    text.extend(failed.iter().map(|test| line(test) + "\n"));

    let mut lacking = BTreeMap::<&str, usize>::new();
    for test in tests {
        if let Outcome::Skipped(what) = &test.outcome {
            *lacking.entry(what).or_default() += 1;
        }
    }
    let (failed, skipped) = (failed.len(), lacking.values().sum::<usize>());
    text += &format!(
        "{} tests: {} passed, {failed} failed, {skipped} skipped (built in {} s, ran in {} s)\n",
        tests.len(),
        tests.len() - failed - skipped,
        build_time.as_secs(),
        test_time.as_secs(),
    );
    if skipped > 0 {
        text.extend(lacking.iter().map(|(what, count)| format!("{count:>4} skipped for lack of {what}\n")));
        text += "To install the missing programs on Debian or Ubuntu: sudo .ci/install\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_tests_are_counted_apart_with_the_remedy() {
        let test =
            |outcome| Finished { name: "t".into(), outcome, time: Duration::ZERO, output: "why".into() };
        let tests = [Outcome::Passed, Outcome::TimedOut, Outcome::Skipped("swaks".into())].map(test);
        let text = text(&tests, Duration::ZERO, Duration::ZERO);
        for part in
            ["---- t\nwhy", "1 passed, 1 failed, 1 skipped", "1 skipped for lack of swaks", ".ci/install"]
        {
            assert!(text.contains(part), "{text}");
        }
    }
}
