//! `holdfast doctor` on a healthy node, and on one with each fault.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::{faketime, wait_for};

use super::{TIMEOUT, said};

/// Returns the lines of node 1's report that are not `ok`. The disk is the machine's matter.
fn problems(nodes: &Nodes) -> String {
    let output = holdfast(&["doctor", "--config", &nodes.config(1)]);
    let report = said(&output);
    assert!(report.contains("a sync takes"), "{report}");
    assert_eq!(output.status.success(), !report.contains("FAILED"), "{report}");
    let is_problem = |line: &&str| !line.starts_with("ok") && !line.contains(" disk  ") && !line.is_empty();
    Vec::from_iter(report.lines().filter(is_problem)).join("\n")
}

#[track_caller]
fn assert_found(nodes: &Nodes, words: &[&str]) {
    let found = problems(nodes);
    assert!(words.iter().all(|word| found.contains(word)), "{found}");
}

#[test]
fn faults_are_found_before_the_first_start() {
    let nodes = Nodes::prepare(|_, text| {
        text.replace("[smtp]\n", "[smtp]\nrelay_networks = [\"0.0.0.0/0\"]\n")
            .replace("[storage]\n", "[storage]\nsync_delay = \"50ms\"\n")
    });
    let _other = Customer::start_at(&nodes.smtp(1));
    let key = nodes.dir().join("pki/node-1.key");
    fs::set_permissions(&key, Permissions::from_mode(0o644)).unwrap();
    assert_found(
        &nodes,
        &["another mail server listens", "is an open relay", "is it started yet?", "rights"],
    );
    assert!(said(&nodes.ask(&["doctor"])).contains("use a faster disk"));
    fs::copy(nodes.dir().join("pki/node-2.key"), key).unwrap();
    assert_found(&nodes, &["FAILED   keys"]);
}

#[test]
fn faults_are_found_in_a_running_cluster() {
    let Some(library) = faketime() else { return };
    let mut nodes = Nodes::prepare(|_, text| text);
    nodes.with_clocks(library);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.wait_healthy();
    wait_for("a clean report", TIMEOUT, || problems(&nodes).lines().all(|line| line.contains(" limits ")));

    nodes.kill(3);
    assert_found(&nodes, &["FAILED   peers     node 3 at"]);
    let text = fs::read_to_string(nodes.config(3)).unwrap();
    let text =
        text.replace("power = \"B\"", "power = \"X\"").replace("retry_max = \"2s\"", "retry_max = \"3s\"");
    fs::write(nodes.config(3), text).unwrap();
    nodes.set_clock(3, 1);
    nodes.start(3);
    nodes.wait_accepting();
    nodes.wait_healthy();
    assert_found(&nodes, &["labels    node 3", "delivery.retry_max differs", "s ahead of this machine"]);
}
