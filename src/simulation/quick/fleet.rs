//! A simulated fleet without faults.

use holdfast_simulation::fleet::run;
use holdfast_simulation::seeded;

/// A running cluster becomes a fleet. From then on, two datacenters have each message at its 250.
#[test]
fn p2_the_250_waits_for_a_second_datacenter() {
    let summary = seeded(2, || run(2, |_| Vec::new())).unwrap();
    assert!(summary.accepted > 20, "{summary}");
}
