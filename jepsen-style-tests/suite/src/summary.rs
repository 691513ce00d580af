//! Reports a run: the slowest and the failed tests, what was skipped or left out, and the totals.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::process::{Finished, Outcome};
use crate::test::Set;

/// Lines of a failed test's output that the summary repeats: from its first panic on, and from its end.
const FIRST_LINES: usize = 8;
const LAST_LINES: usize = 24;

pub fn line(test: &Finished) -> String {
    let word = match test.outcome {
        Outcome::Passed => "pass",
        Outcome::Skipped(_) => "skip",
        Outcome::Failed => "FAIL",
        Outcome::TimedOut => "HUNG",
    };
    format!("{word} {:>6.1} s {:>6.1} s CPU  {}", test.time.as_secs_f64(), test.cpu.as_secs_f64(), test.name)
}

/// Returns the start and the end of a failure's message. A command that it quotes has its verdict last.
fn excerpt(output: &str) -> Vec<&str> {
    let panic = output.lines().skip_while(|line| !line.contains("panicked at"));
    let message = panic.take_while(|line| *line != "failures:").filter(|line| !line.trim().is_empty());
    let mut lines = Vec::from_iter(message);
    if lines.len() > FIRST_LINES + LAST_LINES {
        lines.splice(FIRST_LINES..lines.len() - LAST_LINES, ["[...]"]);
    }
    lines
}

pub fn text(tests: &[Finished], seed: u64, build_time: Duration, test_time: Duration) -> String {
    let failed: Vec<&Finished> = tests.iter().filter(|test| test.failed()).collect();
    let mut text = String::from("\n");
    if tests.len() > 10 {
        let mut by_cpu = Vec::from_iter(tests);
        by_cpu.sort_by_key(|test| std::cmp::Reverse(test.cpu));
        text += "The ten tests that took the most CPU time:\n";
        text.extend(by_cpu[..10].iter().map(|test| line(test) + "\n").chain(["\n".into()]));
    }
    for test in &failed {
        text += &(line(test) + "\n");
        text.extend(excerpt(&test.output).iter().map(|line| format!("     {line:.300}\n")));
        text += &format!("     again: cargo suite --seed {seed} '{}'\n\n", test.name);
    }

    let mut lacking = BTreeMap::<&str, usize>::new();
    for test in tests {
        if let Outcome::Skipped(what) = &test.outcome {
            *lacking.entry(what).or_default() += 1;
        }
    }
    let failed = failed.len();
    let skipped = lacking.values().sum::<usize>();
    text += &format!(
        "{} tests: {} passed, {failed} failed, {skipped} skipped (seed {seed}, built in {} s, ran in {} s)\n",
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

/// Says what a run of `set` leaves out, and how to run that.
pub fn left_out(set: Set) -> &'static str {
    match set {
        Set::Quick => "These were the quick tests. `cargo suite --long` adds the long ones.\n",
        Set::Long => {
            "The tests that need a second build or that measure were left to `.ci/before-release`.\n"
        }
        Set::Release => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::Load;

    #[test]
    fn a_long_failure_keeps_its_place_and_its_verdict() {
        let output =
            format!("noise\npanicked at a.rs\n{}\nBROKEN\n\nfailures:\n    t\n", "step\n".repeat(99));
        let lines = excerpt(&output);
        assert_eq!([lines[0], lines[FIRST_LINES]], ["panicked at a.rs", "[...]"]);
        assert_eq!(lines[FIRST_LINES + LAST_LINES..], ["BROKEN"]);
    }

    #[test]
    fn skipped_tests_are_counted_apart_with_the_remedy() {
        let test = |outcome| Finished {
            name: "t".into(),
            load: Load::Shared,
            outcome,
            time: Duration::ZERO,
            cpu: Duration::ZERO,
            output: "panicked at a.rs".into(),
        };
        let tests = [Outcome::Passed, Outcome::TimedOut, Outcome::Skipped("swaks".into())].map(test);
        let text = text(&tests, 7, Duration::ZERO, Duration::ZERO);
        for part in [
            "panicked at a.rs",
            "--seed 7 't'",
            "1 passed, 1 failed, 1 skipped",
            "1 skipped for lack of swaks",
            ".ci/install",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
