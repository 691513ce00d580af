//! The matrix of faults: each part that mail depends on, each way to fail, at each place.
//!
//! A run of one cell has three phases: the fault, the leader's death on top of it, and the repair.
//!
//! | file | job |
//! | --- | --- |
//! | `cell` | the cells that make sense |
//! | `faults` | breaking and repairing a part |
//! | `observer` | a load balancer that sends mail, and an operator who asks for the status |
//! | `checker` | the verdict on what those two saw |
//! | `table` | the manual's table |

pub mod cell;
pub mod checker;
mod faults;
mod observer;
pub mod table;

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
use holdfast_core::queue::{Command, DomainSettings};

use self::cell::{Cell, Part, Place};
use self::checker::{History, Phase, TAKE_OVER_AFTER};
use self::faults::Fault;
use self::observer::Observer;
use crate::fleet::episodes::{self, SECOND};
use crate::fleet::{booted, operator};
use crate::relay::{NODES, nodes_of};
use crate::world::World;
use crate::{judge, services, sites};

/// The cluster that has the fault. In a fleet, it is also the primary.
const SICK: u64 = 0;
/// Time after a phase's limit in which mail must keep flowing.
const PROOF_TIME: Duration = Duration::from_secs(22);
/// Longer than in other simulations, because the cells are many, and are judged in seconds.
const STEP: Duration = Duration::from_millis(5);

/// Runs `cell`, and returns what was seen.
///
/// # Errors
/// If mail was lost or repeated, or the world did not recover.
pub fn run(seed: u64, cell: Cell) -> Result<History, String> {
    let mut world = start(seed, cell)?;
    let leader = operator::leader(&world, SICK).ok_or("nobody leads")?.0;
    let sick = match cell.place {
        Place::Leader | Place::LeaderInPair => vec![leader],
        Place::Follower => vec![1 + (leader + world.chance.below(NODES - 1)) % NODES],
        Place::Datacenter => nodes_of(SICK).collect(),
    };
    let mut observer = Observer::new(&world, cell);
    observer.watch(&mut world, 3 * SECOND, |_| {})?;

    let length = cell.limit() + PROOF_TIME;
    let fault = Fault::new(&world, cell, sick.clone(), 2 * length);
    if cell.may_repeat_mail() {
        excuse(&world, world.now().saturating_sub(SECOND));
    }
    let failing = observer.watch(&mut world, length, |world| fault.apply(world))?;

    let killed = observer.last_leader();
    excuse(&world, world.now().saturating_sub(3 * SECOND));
    world.kill(killed, false);
    let leaderless = observer.watch(&mut world, length, |world| fault.apply(world))?;

    fault.repair(&mut world);
    world.boot_all();
    let repaired = observer.watch_until_well(&mut world)?;
    world.wait_until(200 * SECOND, "an empty queue everywhere", judge::is_settled)?;
    world.go_on(8 * SECOND)?;
    judge::judge(&world)?;
    let phases: [Phase; 3] = [failing, leaderless, repaired];
    Ok(History { cell, sick, killed, phases })
}

/// Allows the sick cluster's hand-offs to be repeated from `time` on.
fn excuse(world: &World, time: Duration) {
    if world.places().count() > 1 {
        episodes::excuse(world, SICK, time..Duration::MAX);
    }
}

/// Starts a healthy cluster or fleet, whose mail goes to a named host.
///
/// # Errors
/// If it does not form.
pub fn start(seed: u64, cell: Cell) -> Result<World, String> {
    let clusters = cell.clusters();
    let mut world = World::with_clusters(seed, clusters);
    world.step = STEP;
    world.files.serve_operators();
    if cell.part == Part::Scanner {
        world.files.scan_mail();
        services::use_scanner_host();
    }
    world.files.has_log_reader = cell.part == Part::LogReader;
    services::start(&mut world);
    {
        let mut ledger = lock(&world.ledger);
        ledger.is_over = true;
        ledger.has_slow_customers = cell.part == Part::Destination;
    }
    let mut world = booted(world)?;
    let route = DomainSettings {
        hosts: vec![(services::name_of(sites::address(2)), 25)],
        tls: TlsPolicy::None,
        filter: cell.part == Part::Scanner,
        ..DomainSettings::default()
    };
    let domain = sites::DOMAINS[1].into();
    let change = RouteChange::Set(route);
    operator::commit(&mut world, SICK, &Command::Route { domain, change, only_if: None })?;
    if clusters > 1 {
        operator::found(&mut world, SICK)?;
        operator::add_all(&mut world, SICK, 1..clusters)?;
        operator::set_timers(&mut world, SICK, TAKE_OVER_AFTER)?;
        operator::wait_until_well(&mut world)?;
    }
    let clients = world.others.get_mut(&sites::client_address()).ok_or("no clients")?;
    clients.start(seed, |_| std::future::pending());
    world.go_on(5 * SECOND)?;
    Ok(world)
}
