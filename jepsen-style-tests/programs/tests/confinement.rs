//! Runs a forged test in confinement, on a machine whose only foreign programs are two scripts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use foreign_programs::{Links, SKIPPED, program};

const TEST: &str = "a_program_runs_only_for_a_test_that_asked_for_it";
/// Set in the forged test: `asks` or `forgets`.
const FORGED: &str = "HOLDFAST_FORGED";

/// Runs `peer` behind two wrappers when it is dropped.
struct RunsPeer;

impl Drop for RunsPeer {
    fn drop(&mut self) {
        assert!(Command::new("timeout").args(["9", "sh", "-c", "peer"]).status().unwrap().success());
    }
}

fn forged_test(asks: bool) {
    if !asks || program("peer").is_some() {
        std::thread::spawn(|| drop(RunsPeer)).join().unwrap();
    }
}

#[test]
fn a_program_runs_only_for_a_test_that_asked_for_it() {
    if let Ok(how) = std::env::var(FORGED) {
        return forged_test(how == "asks");
    }
    let host = tempfile::tempdir().unwrap();
    for (name, line) in [("peer", "its-helper"), ("its-helper", "echo the peer ran")] {
        fs::write(host.path().join(name), format!("#!/bin/sh\n{line}\n")).unwrap();
        fs::set_permissions(host.path().join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let installed = host.path().as_os_str();
    let bare = "".as_ref();
    for (how, host_path, is_ci, passes, words) in [
        ("asks", installed, true, true, "the peer ran"),
        ("forgets", installed, false, false, "not found"),
        ("asks", bare, false, true, &format!("{SKIPPED}peer")),
        ("asks", bare, true, false, "peer is not installed"),
    ] {
        let links = Links::create(host.path().join("links")).unwrap();
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", TEST, "--nocapture"]).env(FORGED, how).env("LC_ALL", "C");
        test.env_remove("HOLDFAST_REQUIRE_PEERS").envs(is_ci.then_some(("HOLDFAST_REQUIRE_PEERS", "1")));
        links.confine(&mut test, host_path);
        let output = test.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == passes && said.contains(words), "{how}, {words}: {said}");
    }
}
