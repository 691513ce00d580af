//! `holdfast status` counts every acknowledged message, or says that its view is stale. It shows the shared bounds.

use std::time::Instant;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::panel::PARTITIONS_LEVEL;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};

use super::{NOWHERE, TIMEOUT, pipe, run, said};

#[test]
fn a_shared_bound_is_shown_and_warns_and_then_fails_the_check() {
    let nodes = Nodes::start_all(NOWHERE);
    nodes.wait_level(PARTITIONS_LEVEL);
    for (count, words, is_good) in [
        (1599, "79 %", true),
        (1600, "warning: the room for pauses is 80 % full: 1,600 of 2,000", true),
        (1980, "PROBLEM: the room for pauses is full", false),
    ] {
        let pauses = String::from_iter((0..count).map(|n| format!("\"d{n}.example\" = \"test\"\n")));
        let others = "[mailboxes]\n\"test.example\" = [\"ann\", \"bob\"]\n";
        let file = format!("[routes.\"test.example\"]\nto = [\"{NOWHERE}\"]\n[pauses]\n{pauses}{others}");
        let applied = pipe(&nodes, "apply - --yes", &file);
        assert!(applied.status.success(), "{}", said(&applied));
        let checked = nodes.ask(&["status", "--check"]);
        let text = said(&checked);
        assert!(text.contains(words) && text.contains("the room for") == (count >= 1600), "{text:.2000}");
        assert_eq!(checked.status.success(), is_good);
    }
    let is_row =
        |line: &str| Vec::from_iter(line.split_whitespace()) == ["addresses", "2", "4,000,000", "0", "%"];
    let status = run(&nodes, "status");
    assert!(status.lines().any(is_row), "{status:.2000}");
    nodes.wait_level(PARTITIONS_LEVEL);
    assert!(nodes.metrics(1).is_none_or(|it| it.contains("holdfast_capacity_used{bound=\"pauses\"} 1980\n")));
}

/// The last commit reaches the disk only with the next write, so a restarted node lacks it at
/// first. Slow syncs lengthen the time between an election and the new leader's first commit.
#[test]
fn status_after_a_restart_is_stale_until_it_counts_all_mail() {
    let customer = Customer::start();
    let mut nodes =
        Nodes::start_with(|_, text| text.replace("[storage]\n", "[storage]\nsync_delay = \"80ms\"\n"));
    nodes.route("test.example", customer.address());
    assert!(nodes.insist(&["route", "pause", "test.example", "--because", "restarts"]).status.success());
    let mut history = Vec::new();
    for name in ["first", "second", "third"] {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        history.push(client.transact(name, &["r"], &message(name, 500)));
        assert_eq!(history.last().unwrap().outcome, Outcome::Ok);
        (1..=3).for_each(|id| nodes.kill(id));
        (1..=3).for_each(|id| nodes.start(id));

        let began = Instant::now();
        let status = loop {
            assert!(began.elapsed() < TIMEOUT, "the status stays stale");
            if let Some(status) = nodes.status().filter(|status| status["stale"] == false) {
                break status;
            }
        };
        assert_eq!(status["queue"]["messages"], history.len(), "{status}");
        assert!(status["leader"].is_u64(), "{status}");
        nodes.wait_accepting();
    }
    assert!(nodes.insist(&["route", "resume", "test.example"]).status.success());
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
}

#[test]
fn a_follower_that_starts_alone_is_stale_although_it_remembers_a_leader() {
    let mut nodes = Nodes::start_with(|_, text| text);
    let follower = nodes.wait_leader() % 3 + 1;
    nodes.wait_healthy();
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.start(follower);
    nodes.wait_open(follower);
    assert_eq!(nodes.status().unwrap()["stale"], true);
}
