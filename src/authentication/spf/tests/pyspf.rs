//! Tests against Debian's `python3-spf`: its RFC 7208 suite, and pyspf's own verdicts.
//!
//! Each script prints a list of scenarios as JSON: a zone, and cases with the results they accept.

use std::collections::BTreeMap;
use std::process::Command;

use foreign_programs::{needed, program};
use serde_json::{Value, from_value};

use crate::spf::{Query, check};
use crate::zone::{Zone, finish};

/// Lets any Python see Debian's modules, and turns a missing module or file into `null`.
const PRELUDE: &str = "
import sys
sys.path.append('/usr/lib/python3/dist-packages')
try:
    exec(sys.argv[1])
except (ImportError, FileNotFoundError):
    print('null')
";
const SEED: &str = "7208";

/// Returns each case of `script` with our verdict, or `None` if the test is skipped.
fn judged(script: &str, packages: &str) -> Option<Vec<(Value, &'static str)>> {
    let python = program("python3")?;
    // Without `-I`, a Python that lacks the module imports our folder `spf`.
    let output = Command::new(python).args(["-I", "-B", "-c", PRELUDE, script, SEED]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let scenarios: Vec<Value> = needed(packages, serde_json::from_slice(&output.stdout).unwrap())?;
    let mut cases = Vec::new();
    for scenario in &scenarios {
        let zone = zone_of(scenario);
        for case in scenario["cases"].as_array().unwrap() {
            let [client, helo, sender] = ["client", "helo", "sender"].map(|key| case[key].as_str().unwrap());
            let outcome = finish(check(&zone, Query { client: client.parse().unwrap(), helo, sender }));
            cases.push((case.clone(), outcome.verdict.as_str()));
        }
    }
    Some(cases)
}

fn zone_of(scenario: &Value) -> Zone {
    let mut zone = Zone::default();
    let texts: BTreeMap<String, Vec<String>> = from_value(scenario["TXT"].clone()).unwrap();
    for (name, texts) in texts {
        zone.texts.insert(name, texts.into_iter().map(String::into_bytes).collect());
    }
    zone.addresses = from_value(scenario["A"].clone()).unwrap();
    zone.mail_hosts = from_value(scenario["MX"].clone()).unwrap();
    zone.names = from_value(scenario["PTR"].clone()).unwrap();
    zone.silent = from_value(scenario["silent"].clone()).unwrap();
    zone
}

fn agrees((case, verdict): &(Value, &str)) -> bool {
    case["results"].as_array().unwrap().iter().any(|result| result == verdict)
}

#[test]
fn the_rfc_7208_suite_passes() {
    let Some(cases) = judged(include_str!("suite.py"), "python3-spf and python3-yaml") else { return };
    let (right, wrong): (Vec<_>, Vec<_>) = cases.into_iter().partition(agrees);
    println!("{} of {}", right.len(), right.len() + wrong.len());
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(right.len(), 203);
}

/// `generated.py` explains each kind of difference, and marks the cases in which pyspf shows it.
#[test]
fn every_difference_from_pyspf_is_explained() {
    let Some(cases) = judged(include_str!("generated.py"), "python3-spf") else { return };
    let mut same = BTreeMap::new();
    let mut different = BTreeMap::new();
    for judged @ (case, verdict) in &cases {
        if agrees(judged) {
            *same.entry(*verdict).or_insert(0) += 1;
        } else {
            let kind = case["kind"].as_str().unwrap_or_else(|| panic!("seed {SEED}: {verdict} for {case:#}"));
            *different.entry(kind).or_insert(0) += 1;
        }
    }
    println!("{} cases; same: {same:?}; different: {different:?}", cases.len());
    assert_eq!(same.len(), 7, "each verdict occurs");
    assert!(different.values().sum::<usize>() * 10 < cases.len());
}
