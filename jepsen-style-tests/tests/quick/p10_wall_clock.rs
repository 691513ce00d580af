//! P10: how long mail has waited is counted in cluster time. What clocks on the wall say neither expires nor delays it.

use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{faketime, needed, wait_for};

#[test]
fn p10_a_wrong_wall_clock_expires_nothing() {
    let Some(library) = needed("libfaketime", faketime()) else { return };
    let customer = Customer::start();
    let mut nodes = Nodes::prepare(|_, text| text);
    nodes.with_clocks(library);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("test.example", customer.address());
    customer.set_down(true);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("waits", &["r"], &message("waits", 1_000)).outcome, Outcome::Ok);
    let date = || nodes.maillog(nodes.wait_leader()).lines().last().map(|line| line[..10].to_string());
    let before = date();
    // Mail waits for 15 days.
    (1..=3).for_each(|id| nodes.set_clock(id, 20 * 24));
    wait_for("the wrong time in the leader's log", || date() > before);
    // Some looks at what is too old.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(nodes.queued(), Some(1));
    customer.set_down(false);
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}
