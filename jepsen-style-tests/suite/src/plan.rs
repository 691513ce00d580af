//! Reads `plan.txt`, whose head describes the format, and applies it to the tests.

use std::time::Duration;

use crate::discover::Test;

/// Days within which every long test runs once.
pub const TURNS: u64 = 7;

/// How a test uses the machine, which decides what may run beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    /// Computes without any deadline, so it runs at the lowest priority beside everything else.
    Background,
    /// Keeps one core busy.
    Busy,
    /// Waits for processes and timers most of the time.
    Idle,
    /// Loads a cluster or measures it, so only background tests run beside it.
    Alone,
}

impl Load {
    /// Time after which a test counts as hung.
    pub fn timeout(self) -> Duration {
        Duration::from_mins(if self == Load::Background { 30 } else { 8 })
    }
}

/// One run of a test.
#[derive(Clone)]
pub struct Job {
    pub test: Test,
    pub load: Load,
    /// `None` for a quick test, which is in every run.
    pub turn: Option<u64>,
    /// An environment variable, as `NAME=VALUE`.
    pub variable: Option<String>,
}

impl Job {
    pub fn name(&self) -> String {
        let variant = self.variable.as_ref().map(|name| format!(" +{name}")).unwrap_or_default();
        format!("{}::{}{variant}", self.test.target, self.test.function)
    }

    pub fn runs_in(&self, turn: u64) -> bool {
        self.turn.is_none_or(|own| own == turn)
    }
}

struct Rule {
    line: usize,
    turn: Option<u64>,
    load: Load,
    prefix: String,
    variable: Option<String>,
}

pub struct Plan(Vec<Rule>);

impl Plan {
    pub fn parse(text: &str) -> Result<Plan, String> {
        let lines = (1..).zip(text.lines()).filter(|(_, text)| !text.is_empty() && !text.starts_with('#'));
        let rules =
            lines.map(|(line, text)| parse_rule(line, text).map_err(|why| format!("plan.txt:{line}: {why}")));
        rules.collect::<Result<_, _>>().map(Plan)
    }

    /// Makes a job of each test, and one more for each variant. A rule without a test is an error.
    pub fn jobs(&self, tests: Vec<Test>) -> Result<Vec<Job>, String> {
        let plain = |test| Job { test, load: Load::Busy, turn: None, variable: None };
        let all: Vec<Job> = tests.into_iter().map(plain).collect();
        let (mut jobs, mut unmatched) = (Vec::new(), all.clone());
        for Rule { line, turn, load, prefix, variable } in &self.0 {
            let matches = |job: &Job| job.name().starts_with(prefix);
            let matched: Vec<Job> = match variable {
                Some(_) => all.iter().filter(|job| matches(job)).cloned().collect(),
                None => unmatched.extract_if(.., |job| matches(job)).collect(),
            };
            if matched.is_empty() {
                return Err(format!(
                    "plan.txt:{line}: no test is left for {prefix}; correct or remove the line"
                ));
            }
            jobs.extend(matched.into_iter().map(|job| Job {
                turn: *turn,
                load: *load,
                variable: variable.clone(),
                ..job
            }));
        }
        jobs.append(&mut unmatched);
        Ok(jobs)
    }
}

pub fn parse_turn(word: &str) -> Result<u64, String> {
    let turn = word.parse().ok().filter(|turn| (1..=TURNS).contains(turn));
    turn.ok_or(format!("a turn is a number from 1 to {TURNS}, not `{word}`"))
}

fn parse_rule(line: usize, text: &str) -> Result<Rule, String> {
    let (text, variable) =
        text.split_once(" +").map_or((text, None), |(text, name)| (text, Some(name.into())));
    let [turn, load, prefix] = text.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err("write TURN LOAD PREFIX [+VARIABLE=VALUE]".into());
    };
    let turn = (turn != "*").then(|| parse_turn(turn)).transpose()?;
    let load = match load {
        "background" => Load::Background,
        "busy" => Load::Busy,
        "idle" => Load::Idle,
        "alone" => Load::Alone,
        _ => return Err(format!("a load is background, busy, idle or alone, not `{load}`")),
    };
    Ok(Rule { line, turn, load, prefix: prefix.into(), variable })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(plan: &str) -> Result<Vec<Job>, String> {
        let test = |function: &str| Test { target: "t".into(), function: function.into(), ..Test::default() };
        Plan::parse(plan)?.jobs(["a::long", "a::quick", "new"].map(test).into())
    }

    #[test]
    fn long_tests_run_in_their_turn_and_all_others_always() {
        let jobs = jobs("2 alone t::a::long\n* idle t::a\n3 busy t::a::quick +KEY=1").unwrap();
        let names = |turn| jobs.iter().filter(|job| job.runs_in(turn)).map(Job::name).collect::<Vec<_>>();
        assert_eq!(names(1), ["t::a::quick", "t::new"]);
        assert_eq!(names(2), ["t::a::long", "t::a::quick", "t::new"]);
        assert_eq!(names(3), ["t::a::quick", "t::a::quick +KEY=1", "t::new"]);
    }

    #[test]
    fn a_wrong_or_stale_rule_is_named_by_its_line() {
        for rule in [
            "0 idle t::new",
            "99 idle t::new",
            "* fast t::new",
            "* idle",
            "* idle t::gone",
            "1 idle t::a::long",
        ] {
            let error = jobs(&format!("* idle t::a\n{rule}")).err().unwrap_or_default();
            assert!(error.starts_with("plan.txt:2: "), "{rule}: {error}");
        }
    }
}
