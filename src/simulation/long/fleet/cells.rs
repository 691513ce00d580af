//! Fleets of several cells under load and faults.

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterState;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{Command, DomainSettings, Queue};
use holdfast_simulation::fleet::episodes::{self, SECOND, change_a_setting, evidence, power_off};
use holdfast_simulation::fleet::{operator, unformed};
use holdfast_simulation::judge;
use holdfast_simulation::mail::Told;
use holdfast_simulation::relay::{self, nodes_of, place_of};
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, first_seed, seeded};

const SECOND_CELL: std::ops::Range<u64> = 3..6;

/// Adds a second cell to a fleet under load, lets `fault` happen while some mail waits, and judges the run.
fn run(fault: fn(&mut World) -> Result<(), String>) {
    let seed = first_seed();
    let script = move || {
        let world = &mut unformed(seed, 6)?;
        evidence(world, |it| (it.is_deferring, it.alone_until) = (true, Duration::MAX));
        operator::found(world, 0)?;
        (1..3).try_for_each(|place| operator::add(world, 0, place))?;
        clients::start(world);
        SECOND_CELL.into_iter().try_for_each(|place| operator::add(world, 0, place))?;
        operator::wait_until_well(world)?;
        let now = world.now();
        evidence(world, |it| it.alone_until = now);
        lock(&world.ledger).judges_mail = true;
        world.go_on(5 * SECOND)?;
        check_custody(world)?;
        fault(world)?;
        check_custody(world)?;
        evidence(world, |it| it.is_deferring = false);
        clients::stop(world);
        let settled = world.wait_until(200 * SECOND, "an empty queue everywhere", judge::is_settled);
        settled.map_err(|why| why + &operator::describe(world))?;
        world.go_on(8 * SECOND)?;
        judge::judge(world)
    };
    let summary = seeded(seed, script).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    assert!(summary.accepted > 100, "{summary}");
}

/// Fails if a cluster has a row of another cell.
fn check_custody(world: &World) -> Result<(), String> {
    for (id, node) in world.running() {
        let queue = lock(&node.queue);
        let is_foreign = |home: &u8| queue.fleet().is_some_and(|fleet| !fleet.is_in_cell(*home));
        if let Some(home) = queue.holdings().shared.keys().map(|it| it.0).find(is_foreign) {
            return Err(format!("node {id} has a row of cluster {home}, which is in another cell"));
        }
    }
    Ok(())
}

fn rows_of(queue: &Queue) -> usize {
    queue.own_count() + queue.copy_totals().messages
}

fn must_take_mail(world: &mut World, place: u64) -> Result<(), String> {
    let number = clients::send_to(world, *nodes_of(place).start(), 0)?;
    let is_accepted = |world: &World| lock(&world.ledger).mails[&number].told == Told::Accepted;
    world.wait_until(5 * SECOND, &format!("a 250 at {}", relay::name_of(place)), is_accepted)
}

/// The primary is in that datacenter, and has a last change that only the second cell gets.
#[test]
fn p1_a_datacenter_with_two_cells_burns() {
    run(|world| {
        (1..3).for_each(|keeper| episodes::cut(world, 0, keeper));
        episodes::excuse(world, 0, world.now().saturating_sub(SECOND)..world.now() + 9 * SECOND);
        let change = RouteChange::Set(DomainSettings::default());
        operator::commit(world, 0, &Command::Route { domain: "last.test".into(), change, only_if: None })?;
        let has_it = |world: &World, id| lock(&world.running()[&id].queue).routes().contains_key("last.test");
        world.wait_until(2 * SECOND, "the change in the second cell", |world| has_it(world, 13))?;
        for place in [0, 3] {
            power_off(world, place);
            let disks = nodes_of(place).map(|_| world.new_disk()).collect();
            world.replace_disks(place, disks);
        }
        episodes::mend(world);
        [(1, 0), (4, 3)]
            .into_iter()
            .try_for_each(|(at, lost)| operator::take_over(world, at, lost, false))?;
        world.wait_until(30 * SECOND, "that change at the new primary", |world| has_it(world, 4))?;
        change_a_setting(world, 4)?;
        [0, 3].into_iter().try_for_each(|place| operator::remove(world, 1, place))?;
        world.boot_all();
        [0, 3].into_iter().try_for_each(|place| operator::add(world, 1, place))?;
        operator::wait_until_well(world)
    });
}

#[test]
fn p1_either_cell_goes_on_while_the_other_is_away() {
    run(|world| {
        for (away, other) in [(0..3, 4), (SECOND_CELL, 1)] {
            away.for_each(|place| power_off(world, place));
            world.go_on(20 * SECOND)?;
            must_take_mail(world, other)?;
            if other == 1 {
                change_a_setting(world, 0)?;
            }
            world.boot_all();
            operator::wait_until_well(world)?;
        }
        Ok(())
    });
}

#[test]
fn p2_a_cluster_without_keepers_leaves_new_mail_to_another_cell() {
    run(|world| {
        [4, 5].into_iter().for_each(|place| power_off(world, place));
        // The ledger fails any 250 without a copy.
        world.go_on(operator::ALONE_AFTER + 10 * SECOND)?;
        if !operator::view(world, 3)?.is_alone || must_take_mail(world, 3).is_ok() {
            return Err("la2 does not stand alone, or takes mail although la could copy it".into());
        }
        must_take_mail(world, 0)?;
        world.boot_all();
        operator::wait_until_well(world)
    });
}

#[test]
fn p4_a_cell_is_removed_once_its_mail_has_left() {
    run(|world| {
        SECOND_CELL
            .into_iter()
            .try_for_each(|place| operator::set_state(world, place, ClusterState::Closed))?;
        let rows = |world: &World| -> usize {
            let nodes = world.running().into_iter().filter(|(id, _)| SECOND_CELL.contains(&place_of(*id)));
            nodes.map(|(_, node)| rows_of(&lock(&node.queue))).sum()
        };
        if rows(world) == 0 {
            return Err("no mail waited in the second cell".into());
        }
        evidence(world, |it| it.is_deferring = false);
        world.wait_until(200 * SECOND, "an empty second cell", |world| rows(world) == 0)?;
        SECOND_CELL.into_iter().try_for_each(|place| operator::remove(world, 0, place))?;
        world.go_on(5 * SECOND)?;
        if rows(world) > 0 || operator::view(world, 2)?.roster.has_cells() {
            return Err("the second cell has mail again, or is still listed".into());
        }
        must_take_mail(world, 2)
    });
}
