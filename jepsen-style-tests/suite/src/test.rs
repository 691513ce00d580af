//! A test, and what follows from its place: when it runs, and what may run beside it.

use std::path::PathBuf;
use std::time::Duration;

/// The runs that include a test. A run of one set includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Set {
    /// Every run, also plain `cargo test`.
    #[default]
    Quick,
    /// `--long`, which CI runs.
    Long,
    /// Only `--all`, before a release.
    Release,
}

/// Cargo's test targets that are not quick. Each is a folder, with `test = false` in its manifest.
pub const SLOW_TARGETS: [(&str, Set); 3] =
    [("long", Set::Long), ("system", Set::Long), ("release", Set::Release)];

/// How a test shares the machine. Tests start in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Load {
    /// In the target `long`: it computes without a deadline, at the lowest priority.
    Background,
    /// In a module named `alone`: it asserts a time, so only background tests run beside it.
    Alone,
    /// Runs beside as many others as the cores can carry.
    Shared,
}

impl Load {
    /// Time after which a test counts as hung.
    pub fn timeout(self) -> Duration {
        Duration::from_mins(match self {
            // It gets only the time that the other tests leave.
            Load::Background => 90,
            Load::Alone | Load::Shared => 20,
        })
    }
}

/// One test function.
#[derive(Clone, Default)]
pub struct Test {
    /// The package's name without `holdfast-`.
    pub package: String,
    /// Cargo's name for the test program; empty for a library's unit tests.
    pub target: String,
    /// Path of the function within the program.
    pub function: String,
    pub program: PathBuf,
    pub package_dir: PathBuf,
}

impl Test {
    pub fn name(&self) -> String {
        let parts = [&self.package, &self.target, &self.function].map(String::as_str);
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("::")
    }

    pub fn set(&self) -> Set {
        SLOW_TARGETS.iter().find(|(target, _)| *target == self.target).map_or(Set::Quick, |(_, set)| *set)
    }

    pub fn load(&self) -> Load {
        if self.target == "long" {
            Load::Background
        } else if self.function.split("::").any(|module| module == "alone") {
            Load::Alone
        } else {
            Load::Shared
        }
    }
}

/// Checks that the page of `guarantees` names a quick test for each guarantee, and none that CI omits.
pub fn check_guarantees(tests: &[Test], guarantees: &str) -> Result<(), String> {
    let functions = tests.iter().filter_map(|test| Some((test.set(), test.function.rsplit("::").next()?)));
    let named = Vec::from_iter(functions.filter(|(_, name)| guarantees.contains(&format!("`{name}`"))));
    if let Some((_, name)) = named.iter().find(|(set, _)| *set == Set::Release) {
        return Err(format!("guarantees.md names {name}; move it to a folder that CI runs"));
    }
    for guarantee in (1..=10).map(|number| format!("p{number}")) {
        let guards = named.iter().filter(|(_, name)| name.split('_').any(|word| word == guarantee));
        if guards.map(|(set, _)| *set).min() != Some(Set::Quick) {
            return Err(format!("move one of the {guarantee}_ tests in guarantees.md to a folder `quick`"));
        }
    }
    Ok(())
}

/// Returns a test that exists only by its place.
#[cfg(test)]
pub fn forged(target: &str, function: &str) -> Test {
    Test { target: target.into(), function: function.into(), ..Test::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tests_place_decides_its_set_and_load() {
        for (target, function, set, load) in [
            ("", "tests::stands_alone", Set::Quick, Load::Shared),
            ("quick", "long::a", Set::Quick, Load::Shared),
            ("long", "a", Set::Long, Load::Background),
            ("system", "m::alone::a", Set::Long, Load::Alone),
            ("release", "a", Set::Release, Load::Shared),
        ] {
            let test = forged(target, function);
            assert_eq!((test.set(), test.load()), (set, load), "{}", test.name());
        }
    }

    #[test]
    fn no_guarantee_may_lack_its_test() {
        let names = ["p1_p2_p3_p4_p5_p6_p7_p8_p9_a", "p10_b", "p10_c"];
        let check = |targets: [&str; 3]| {
            let tests = [0, 1, 2].map(|n| forged(targets[n], &format!("m::{}", names[n])));
            check_guarantees(&tests, &format!("`{}`", names.join("`, `")))
        };
        assert_eq!(check(["quick", "system", ""]), Ok(()));
        assert!(check(["quick", "release", "quick"]).unwrap_err().contains("names p10_b"));
        assert!(check(["quick", "long", "system"]).unwrap_err().contains("the p10_ tests"));
        assert!(check(["long", "quick", "quick"]).unwrap_err().contains("the p1_ tests"));
    }
}
