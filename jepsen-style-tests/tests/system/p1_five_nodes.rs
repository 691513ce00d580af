//! P1, P5, P6 of a cluster of five: it goes on without any two of them, refuses without three, and loses nothing.

use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

#[test]
fn p1_five_nodes_go_on_without_two() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_five(customer.address());
    let mut history: Vec<Sent> = Vec::new();
    let mut send = |nodes: &Nodes, id: u64| {
        let name = format!("m{}", history.len());
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        let sent = client.transact(&name, &["r"], &message(&name, 2_000));
        history.push(sent.clone());
        sent.outcome
    };
    (1..=5).for_each(|id| assert_eq!(send(&nodes, id), Outcome::Ok, "node {id}"));
    let leader = nodes.wait_leader();
    let follower = 1 + leader % 5;
    nodes.kill(leader);
    nodes.kill(follower);
    let left: Vec<u64> = (1..=5).filter(|id| ![leader, follower].contains(id)).collect();
    for id in &left {
        assert_eq!(send(&nodes, *id), Outcome::Ok, "node {id}: the leader's death is a delay");
    }
    // Longer than a node goes on without a quorum: three are one.
    std::thread::sleep(Duration::from_secs(12));
    for id in &left {
        assert_eq!(send(&nodes, *id), Outcome::Ok, "node {id}, without two for long");
    }
    nodes.kill(left[0]);
    let last = left[1];
    wait_for("a refusal without three", || {
        let outcome = send(&nodes, last);
        assert_ne!(outcome, Outcome::Ok);
        outcome == Outcome::Fail(451)
    });
    [leader, follower, left[0]].iter().for_each(|id| nodes.start(*id));
    nodes.wait_accepting();
    assert_eq!(send(&nodes, last), Outcome::Ok);
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
}
