//! The matrix of faults, with one test for each part and size of world. `HOLDFAST_CELL` selects
//! cells by a piece of their name, such as `Slow/Leader`. With `HOLDFAST_WRITE_MATRIX=1`, each run
//! rewrites its row of the manual's table.
#![expect(clippy::disallowed_methods, reason = "the tests read their environment, and write the manual")]

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_control::operations::datacenters::status::FleetStatus;
use holdfast_core::queue::fleet::ClusterState;
use holdfast_simulation::fleet::{episodes, operator};
use holdfast_simulation::mail::{Told, is_long};
use holdfast_simulation::matrix::cell::{self, Cell, Failure, Part, Place};
use holdfast_simulation::matrix::checker::SERVED_WITHIN;
use holdfast_simulation::matrix::{run, start, table};
use holdfast_simulation::relay::{RESERVE_BYTES, address, nodes_of};
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, judge, profile, seeded, single_seed, sites};

const NODE: &[Place] = &[Place::Leader, Place::Follower];
const DATACENTER: &[Place] = &[Place::Datacenter];

/// Replaces a row of the manual's table. Other tests do the same at the same time.
fn write_row(new: &str) {
    let file = std::fs::File::open(table::PAGE).unwrap();
    file.lock().unwrap();
    let page = std::fs::read_to_string(table::PAGE).unwrap();
    let (text, rows) = page.split_once(table::HEADING).unwrap();
    let row_of = |cell| {
        let start = table::start_of_row(cell);
        [new].into_iter().chain(rows.split_inclusive('\n')).find(|row| row.starts_with(&start))
    };
    let rows = String::from_iter(cell::all().into_iter().filter_map(row_of));
    std::fs::write(table::PAGE, [text, table::HEADING, &rows].concat()).unwrap();
}

fn check(part: Part, places: &[Place]) {
    let seed = single_seed();
    let wanted = std::env::var("HOLDFAST_CELL").unwrap_or_default();
    let mut failures = Vec::new();
    let is_wanted =
        |it: &Cell| it.part == part && places.contains(&it.place) && it.to_string().contains(&wanted);
    for cell in cell::all().into_iter().filter(is_wanted) {
        let faults = match seeded(seed, move || run(seed, cell)) {
            Ok(history) => {
                print!("{}", table::row(&history));
                if std::env::var_os("HOLDFAST_WRITE_MATRIX").is_some() {
                    write_row(&table::row(&history));
                }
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
fn a_nodes_disk() {
    check(Part::Disk, NODE);
}

#[test]
fn a_datacenters_disks() {
    check(Part::Disk, DATACENTER);
}

#[test]
fn a_nodes_links_to_its_peers() {
    check(Part::PeerLink, NODE);
}

#[test]
fn all_links_between_peers() {
    check(Part::PeerLink, DATACENTER);
}

#[test]
fn a_leaders_link_to_other_datacenters() {
    check(Part::FleetLink, &[Place::Leader]);
}

#[test]
fn a_followers_link_to_other_datacenters() {
    check(Part::FleetLink, &[Place::Follower]);
}

#[test]
fn a_datacenters_link() {
    check(Part::FleetLink, DATACENTER);
}

#[test]
fn a_leader_in_a_fleet_of_two() {
    for part in [Part::Disk, Part::PeerLink, Part::FleetLink] {
        check(part, &[Place::LeaderInPair]);
    }
}

#[test]
fn a_nodes_name_server() {
    check(Part::Resolver, NODE);
    check(Part::InternalResolver, NODE);
}

#[test]
fn a_datacenters_name_server() {
    check(Part::Resolver, DATACENTER);
}

#[test]
fn a_nodes_clock() {
    check(Part::Clock, NODE);
}

#[test]
fn a_datacenters_clocks() {
    check(Part::Clock, DATACENTER);
}

#[test]
fn a_nodes_scanner() {
    check(Part::Scanner, NODE);
}

#[test]
fn a_datacenters_scanners() {
    check(Part::Scanner, DATACENTER);
}

#[test]
fn a_nodes_way_to_a_destination() {
    check(Part::Destination, NODE);
}

#[test]
fn a_datacenters_way_to_a_destination() {
    check(Part::Destination, DATACENTER);
}

#[test]
fn a_nodes_log_reader() {
    check(Part::LogReader, NODE);
}

#[test]
fn a_datacenters_log_readers() {
    check(Part::LogReader, DATACENTER);
}

#[test]
fn load_and_dead_customers_alarm_nobody() {
    check(Part::Load, NODE);
    check(Part::CustomersServer, NODE);
}

/// An append can wait for two syncs, and so for longer than a dead link may be silent.
#[test]
fn a_quorum_with_a_slow_disk_commits_at_the_pace_of_its_syncs() {
    let seed = single_seed();
    let longest_pause = move |sync: Duration| {
        let mut world = start(seed, Cell { failure: Failure::Slow, place: Place::Follower, ..FLEET })?;
        let leader = operator::leader(&world, 0).ok_or("nobody leads")?.0;
        let slow = 1 + leader % 3;
        world.nodes[&slow].disk.set_sync_time(sync, sync);
        world.kill(1 + slow % 3, false);
        world.go_on(SERVED_WITHIN)?;
        let applied = |world: &World| *world.running()[&leader].cluster.applied().borrow();
        let mut longest = Duration::ZERO;
        for _ in 0..10 {
            let began = world.now();
            let before = applied(&world);
            world.wait_until(SERVED_WITHIN, "a commit", |world| applied(world) > before)?;
            longest = longest.max(world.now() - began);
        }
        Ok(longest)
    };
    for sync in [1000, 1200, 2500].map(Duration::from_millis) {
        let pause = seeded(seed, move || longest_pause(sync)).unwrap();
        assert!(pause <= 2 * sync + episodes::SECOND / 2, "no commit for {pause:?} with syncs of {sync:?}");
    }
}

/// Any cell of a fleet of three.
const FLEET: Cell = Cell { part: Part::Disk, failure: Failure::Hung, place: Place::Datacenter };

fn fleet_status(world: &mut World, place: u64) -> Result<FleetStatus, String> {
    operator::operate(world, place, "status", |node| {
        let operations = node.operations.expect("this world has them");
        Box::pin(async move { operations.fleet_status().map_err(|why| why.to_string()) })
    })
}

/// The other datacenter of the pair has no other keeper, and defers mail while this one keeps no copies.
#[test]
fn a_drained_node_leads_while_the_others_fail_at_some_work() {
    let seed = single_seed();
    let run = move || {
        let mut world = start(seed, Cell { place: Place::LeaderInPair, ..FLEET })?;
        let leader = operator::leader(&world, 0).ok_or("nobody leads")?.0;
        let drained = 1 + leader % 3;
        let operations = world.running()[&drained].operations.clone().ok_or("no operations")?;
        world.nodes[&drained].within(world.now(), || operations.readiness.admission.drain());
        for id in nodes_of(0).filter(|id| *id != drained) {
            let disk = &world.nodes[&id].disk;
            disk.set_capacity(disk.used_bytes() + RESERVE_BYTES * 3 / 2);
        }
        world.go_on(SERVED_WITHIN)?;
        let relieved = operator::leader(&world, 0).ok_or("nobody leads")?;
        let number = clients::send_chosen(&world, 4, sites::anybody(), |it| !is_long(it))?;
        world.go_on(2 * SERVED_WITHIN)?;
        assert_eq!(relieved.0, drained);
        assert_eq!(operator::leader(&world, 0).map(|it| it.0), Some(drained), "it has handed back too early");
        assert_eq!(lock(&world.ledger).mails[&number].told, Told::Accepted);
        nodes_of(0).for_each(|id| world.nodes[&id].disk.set_capacity(u64::MAX));
        world.wait_until(SERVED_WITHIN, "a leader that is in service", |world| {
            operator::leader(world, 0).is_some_and(|it| it.0 != drained)
        })
    };
    seeded(seed, run).unwrap();
}

/// The others would not learn of its closed epoch, and its mail would wait for an heir.
#[test]
fn a_datacenter_that_cannot_be_called_is_neither_drained_nor_taken_for_dead() {
    let seed = single_seed();
    let run = move || {
        let mut world = start(seed, FLEET)?;
        for caller in nodes_of(1).chain(nodes_of(2)) {
            nodes_of(0).for_each(|id| world.net.drop_calls(address(caller), (address(id), 0).into()));
        }
        world.go_on(15 * episodes::SECOND)?;
        let status = fleet_status(&mut world, 1)?;
        let advice = status.notes.concat();
        assert!(advice.contains("cannot be called") && !advice.contains("take-over"), "{status:?}");
        operator::operate(&mut world, 0, "drain", |node| {
            let operations = node.operations.expect("this world has them");
            Box::pin(async move {
                operations.drain_cluster("la", false).await.map(drop).map_err(|why| why.to_string())
            })
        })
    };
    let refusal = seeded(seed, run).unwrap_err();
    assert!(refusal.contains("no other datacenter can call la"), "{refusal}");
}

/// The leader dies just after `fleet drain` has closed the doors, while mail waits for a dead server.
#[test]
fn the_next_leader_finishes_a_drain() {
    let seed = single_seed();
    let run = move || {
        let mut world = start(seed, FLEET)?;
        world.others.get_mut(&sites::address(2)).ok_or("no server")?.kill(true);
        (1..=3).try_for_each(|node| clients::send_to(&world, node, 0).map(drop))?;
        world.go_on(Duration::from_secs(2))?;
        operator::set_state(&mut world, 0, ClusterState::Draining)?;
        world.go_on(Duration::from_secs(3))?;
        let problems = fleet_status(&mut world, 1)?.problems.concat();
        assert!(problems.contains("drain is unfinished"), "{problems}");
        let leader = operator::leader(&world, 0).ok_or("nobody leads")?.0;
        world.kill(leader, false);
        world.wait_until(30 * episodes::SECOND, "the mail at the heir", |world| {
            let heir = &world.running()[&4];
            let queue = lock(&heir.queue);
            queue.own_count() == 3
                && queue.fleet().is_some_and(|it| it.roster.standing(0).state == ClusterState::Drained)
        })?;
        world.boot_all();
        world.wait_until(90 * episodes::SECOND, "an empty queue everywhere", judge::is_settled)?;
        world.go_on(8 * episodes::SECOND)?;
        judge::judge(&world)
    };
    assert_eq!(seeded(seed, run).unwrap().taken, 3);
}

/// A witness that is away for seconds is no reason for force, which may deliver mail twice.
#[test]
fn a_takeover_advises_force_only_if_the_witness_stays_away() {
    let seed = single_seed();
    let take_over = |away: Duration| {
        seeded(seed, move || {
            let mut world = start(seed, FLEET)?;
            nodes_of(0).for_each(|id| world.kill(id, false));
            world.go_on(14 * episodes::SECOND)?;
            let now = world.now();
            nodes_of(2).for_each(|id| world.nodes.get_mut(&id).expect("a node").stop_for(now, away));
            // An inner error ends the operation, which an outer one would repeat.
            operator::operate(&mut world, 1, "take-over", |node| {
                Box::pin(async move { Ok(node.fleet.take_over(0, false).await.map(drop)) })
            })?
        })
    };
    assert_eq!(take_over(12 * episodes::SECOND), Ok(()));
    let refusal = take_over(600 * episodes::SECOND).unwrap_err();
    assert!(refusal.contains("add --force"), "{refusal}");
}
