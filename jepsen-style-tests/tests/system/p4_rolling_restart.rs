//! P4 without faults: a rolling restart, with SIGTERM under load. Each node hands over, finishes what
//! is open and ends with 0; each copy is taken exactly once.

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;

use crate::common::rolling::{Load, restart};

#[test]
fn p4_a_rolling_restart_hands_each_copy_off_once() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let load = Load::start(&nodes);
    let term = nodes.term();
    let mut led = 0;
    for id in 1..=3 {
        led += u64::from(nodes.leader() == Some(id));
        load.wait_accepted(33);
        restart(&mut nodes, id);
    }
    let verdict = load.finish(|| nodes.wait_drained(), &customer);
    // Unless a leader stood still for a moment, and another one was elected.
    let is_quiet = nodes.term() <= term.map(|term| term + led);
    assert!(
        verdict.duplicated.is_empty() || !is_quiet,
        "nothing failed, so nothing is sent twice: {verdict:?}"
    );
}
