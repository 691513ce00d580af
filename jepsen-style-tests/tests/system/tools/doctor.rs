//! `holdfast doctor` on a healthy node, and on one with each fault.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::{faketime, needed, program, wait_for};

use super::said;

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
    let Some(library) = needed("libfaketime", faketime()) else { return };
    let mut nodes = Nodes::prepare(|_, text| text);
    nodes.add_at_rest_keys();
    nodes.with_clocks(library);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.wait_healthy();
    let is_expected = |line: &str| [" limits ", "run on one machine"].iter().any(|it| line.contains(it));
    wait_for("a clean report", || problems(&nodes).lines().all(is_expected));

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

#[test]
fn names_are_checked_forward_and_back() {
    // In a network of its own, a listener on all addresses is open to nobody.
    if !network::is_own() {
        return;
    }
    let reverse = "$ORIGIN 4.3.44.in-addr.arpa.\n1 PTR relay.plain.test.\n2 PTR other.plain.test.\n";
    let Some(knot) = Knot::start_with_reverse("relay A 44.3.4.1\nother A 44.3.4.2\n", reverse) else {
        return;
    };
    let report = |hostname: &str| {
        let nodes = Nodes::prepare(|_, text| {
            let addresses = "[delivery]\npublic_addresses = [\"44.3.4.1\", \"44.3.4.2\", \"44.3.4.3\"]\n";
            let text = text
                .replace("node-1.holdfast.test", hostname)
                .replace("listen = [\"127.0.0.1:", "listen = [\"0.0.0.0:")
                .replace("[delivery]\n", addresses);
            format!("{text}\n[dns]\nservers = [\"{}\"]\n", knot.address())
        });
        said(&nodes.ask(&["doctor"]))
    };
    let found = report("relay.plain.test");
    for words in [
        "relay.plain.test is 44.3.4.1",
        "44.3.4.1 is relay.plain.test, forward and back",
        "44.3.4.2 is other.plain.test, but greets as relay.plain.test",
        "44.3.4.3 has no confirmed reverse name",
    ] {
        assert!(found.contains(words), "{found}");
    }
    assert!(report("unknown.plain.test").contains("publish an A or AAAA record"));
}

#[test]
fn a_firewall_that_blocks_one_direction_is_found() {
    if program("nft").is_none() || !network::is_own() {
        return;
    }
    let nodes = Nodes::start_with(|_, text| text);
    nodes.wait_healthy();
    let file = fs::read_to_string(nodes.config(1)).unwrap();
    let port = file.split("id = 1, address = \"127.0.0.1:").nth(1).unwrap().split('"').next().unwrap();
    let rules = format!(
        "add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; add rule ip t c tcp dport {port} drop"
    );
    assert!(Command::new("nft").arg(rules).status().unwrap().success());
    assert_found(
        &nodes,
        &["node 2 does not reach node 1, which is running; check the firewall in that direction"],
    );
    assert!(!problems(&nodes).contains("node 1 does not reach"));
}
