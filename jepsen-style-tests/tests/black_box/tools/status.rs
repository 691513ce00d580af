//! `holdfast status` counts every acknowledged message, or says that its view is stale.

use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};

const TIMEOUT: Duration = Duration::from_secs(60);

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
    nodes.wait_drained(TIMEOUT);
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
