//! Reads `plan.txt`, whose head describes the format, and applies it to the tests.

use std::time::Duration;

use crate::discover::Test;

/// The runs that include a test. A run of one set includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Set {
    /// Every run.
    #[default]
    Quick,
    /// `--long`, which CI runs.
    Long,
    /// Only `--all`.
    Extra,
}

/// How a test uses the machine, which decides what may run beside it. Tests start in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    /// Computes without any deadline, so it runs at the lowest priority beside everything else.
    Background,
    /// Loads a cluster or measures it, so only background tests run beside it.
    Alone,
    /// Keeps one core busy.
    Busy,
    /// Waits for processes and timers most of the time.
    Idle,
}

impl Load {
    /// Time after which a test counts as hung.
    pub fn timeout(self) -> Duration {
        Duration::from_mins(match self {
            // It gets only the time that the other tests leave.
            Load::Background => 90,
            // A fleet of 18 nodes saturates two cores, so a slightly slower machine takes far longer.
            Load::Alone => 15,
            Load::Busy | Load::Idle => 8,
        })
    }
}

/// One run of a test.
#[derive(Clone)]
pub struct Job {
    pub test: Test,
    pub load: Load,
    pub set: Set,
    /// An environment variable, as `NAME=VALUE`.
    pub variable: Option<String>,
}

impl Job {
    pub fn name(&self) -> String {
        let variant = self.variable.as_ref().map(|name| format!(" +{name}")).unwrap_or_default();
        format!("{}::{}{variant}", self.test.target, self.test.function)
    }
}

struct Rule {
    line: usize,
    set: Set,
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
        let plain = |test| Job { test, load: Load::Busy, set: Set::Quick, variable: None };
        let all: Vec<Job> = tests.into_iter().map(plain).collect();
        let (mut jobs, mut unmatched) = (Vec::new(), all.clone());
        for Rule { line, set, load, prefix, variable } in &self.0 {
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
                set: *set,
                load: *load,
                variable: variable.clone(),
                ..job
            }));
        }
        jobs.append(&mut unmatched);
        Ok(jobs)
    }
}

/// Checks that CI runs each test that the page of `guarantees` names, and each run one for each guarantee.
pub fn check_guarantees(jobs: &[Job], guarantees: &str) -> Result<(), String> {
    let plain = jobs.iter().filter(|job| job.variable.is_none());
    let functions = plain.filter_map(|job| Some((job.set, job.test.function.rsplit("::").next()?)));
    let named = Vec::from_iter(functions.filter(|(_, name)| guarantees.contains(&format!("`{name}`"))));
    if let Some((_, name)) = named.iter().find(|(set, _)| *set == Set::Extra) {
        return Err(format!("plan.txt: guarantees.md names {name}; make it quick or long"));
    }
    for guarantee in (1..=10).map(|number| format!("p{number}")) {
        let guards = named.iter().filter(|(_, name)| name.split('_').any(|word| word == guarantee));
        if guards.map(|(set, _)| *set).min() != Some(Set::Quick) {
            return Err(format!("plan.txt: make one of the {guarantee}_ tests in guarantees.md quick"));
        }
    }
    Ok(())
}

fn parse_rule(line: usize, text: &str) -> Result<Rule, String> {
    let (text, variable) =
        text.split_once(" +").map_or((text, None), |(text, name)| (text, Some(name.into())));
    let [set, load, prefix] = text.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err("write SET LOAD PREFIX [+VARIABLE=VALUE]".into());
    };
    let set = match set {
        "quick" => Set::Quick,
        "long" => Set::Long,
        "extra" => Set::Extra,
        _ => return Err(format!("a set is quick, long or extra, not `{set}`")),
    };
    let load = match load {
        "background" => Load::Background,
        "busy" => Load::Busy,
        "idle" => Load::Idle,
        "alone" => Load::Alone,
        _ => return Err(format!("a load is background, busy, idle or alone, not `{load}`")),
    };
    Ok(Rule { line, set, load, prefix: prefix.into(), variable })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(plan: &str) -> Result<Vec<Job>, String> {
        let test = |function: &str| Test { target: "t".into(), function: function.into(), ..Test::default() };
        Plan::parse(plan)?.jobs(["a::long", "a::quick", "new"].map(test).into())
    }

    #[test]
    fn the_first_matching_rule_counts_and_a_new_test_is_quick() {
        let jobs = jobs("long alone t::a::long\nquick idle t::a\nextra busy t::a::quick +KEY=1").unwrap();
        let names = |set| jobs.iter().filter(|job| job.set == set).map(Job::name).collect::<Vec<_>>();
        assert_eq!(names(Set::Quick), ["t::a::quick", "t::new"]);
        assert_eq!(names(Set::Long), ["t::a::long"]);
        assert_eq!(names(Set::Extra), ["t::a::quick +KEY=1"]);
    }

    #[test]
    fn no_plan_may_leave_out_a_guarantee() {
        let names = ["p1_p2_p3_p4_p5_p6_p7_p8_p9_a", "p10_b", "p10_c"];
        let check = |plan| {
            let test = |name| Test { target: "t".into(), function: format!("m::{name}"), ..Test::default() };
            let jobs = Plan::parse(plan)?.jobs(names.map(test).into())?;
            check_guarantees(&jobs, &format!("`{}`", names.join("`, `")))
        };
        assert_eq!(check("long busy t::m::p10_b"), Ok(()));
        assert!(check("extra busy t::m::p10_b").unwrap_err().contains("names p10_b"));
        assert!(check("long busy t::m::p10_").unwrap_err().contains("the p10_ tests"));
        assert!(check("long busy t::m::p1_").unwrap_err().contains("the p1_ tests"));
    }

    #[test]
    fn a_wrong_or_stale_rule_is_named_by_its_line() {
        for rule in
            ["1 idle t::new", "long fast t::new", "long idle", "long idle t::gone", "long idle t::a::long"]
        {
            let error = jobs(&format!("quick idle t::a\n{rule}")).err().unwrap_or_default();
            assert!(error.starts_with("plan.txt:2: "), "{rule}: {error}");
        }
    }
}
