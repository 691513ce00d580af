//! The matrix of faults, with one test for each part. `HOLDFAST_CELL` selects cells by a piece of
//! their name, such as `Slow/Leader`.

use holdfast_simulation::matrix::cell::{self, Cell, Part};
use holdfast_simulation::matrix::{run, table};
use holdfast_simulation::{profile, seeded, single_seed};

#[expect(clippy::disallowed_methods, reason = "the test reads its environment")]
fn check(part: Part) {
    let (seed, wanted) = (single_seed(), std::env::var("HOLDFAST_CELL").unwrap_or_default());
    let mut failures = Vec::new();
    let is_wanted = |it: &Cell| it.part == part && it.to_string().contains(&wanted);
    for cell in cell::all().into_iter().filter(is_wanted) {
        let faults = match seeded(seed, move || run(seed, cell)) {
            Ok(history) => {
                print!("{}", table::row(&history));
                history.faults()
            }
            Err(why) => vec![why],
        };
        failures.extend(faults.into_iter().map(|fault| format!("{cell}: {fault}")));
    }
    assert!(
        failures.is_empty(),
        "{}\nagain: HOLDFAST_SEED={seed} HOLDFAST_CELL=NAME cargo suite {}--no-capture matrix::",
        failures.join("\n"),
        profile()
    );
}

#[test]
fn a_disk_half_works() {
    check(Part::Disk);
}

#[test]
fn a_link_between_nodes_half_works() {
    check(Part::PeerLink);
}

#[test]
fn a_link_between_datacenters_half_works() {
    check(Part::FleetLink);
}

#[test]
fn a_name_server_half_works() {
    check(Part::Resolver);
}

#[test]
fn a_clock_half_works() {
    check(Part::Clock);
}

#[test]
fn a_scanner_half_works() {
    check(Part::Scanner);
}

#[test]
fn the_way_to_a_destination_half_works() {
    check(Part::Destination);
}

#[test]
fn load_and_dead_customers_alarm_nobody() {
    check(Part::Load);
    check(Part::CustomersServer);
}
