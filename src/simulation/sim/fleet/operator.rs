//! An operator's actions on a simulated fleet, through the same handle as the commands.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_core::queue::Command;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, Contact, FleetMember, FleetTable, Roster};
use holdfast_core::queue::known_ids::RECENT_IDS_MS;
use holdfast_core::queue::message::ClusterTime;
use holdfast_fleet::timers;

use crate::relay::{self, Running, nodes_of};
use crate::sites;
use crate::world::World;

/// Time for one operation, with its repetitions.
const PATIENCE: Duration = Duration::from_secs(150);
/// Time without a keeper after which a cluster stands alone.
pub const ALONE_AFTER: Duration = Duration::from_secs(12);

type Operation<T> = BoxFuture<'static, Result<T, String>>;

/// Returns the node that may deliver for the cluster at `place`.
pub fn leader(world: &World, place: u64) -> Option<(u64, Running)> {
    let leads = |(id, node): &(u64, Running)| {
        world.nodes[id].within(world.now(), || node.cluster.permit().is_some()) == Some(true)
    };
    world.running().into_iter().filter(|(id, _)| nodes_of(place).contains(id)).find(leads)
}

/// Runs `operation` on the leader at `place`, and again after a failure, as an operator would.
pub fn operate<T: Send + 'static>(
    world: &mut World,
    place: u64,
    what: &str,
    operation: impl Fn(Running) -> Operation<T>,
) -> Result<T, String> {
    let until = world.now() + PATIENCE;
    let mut why = "nobody leads".to_owned();
    while world.now() < until {
        let Some((id, node)) = leader(world, place) else {
            world.step()?;
            continue;
        };
        let result = Arc::new(Mutex::new(None));
        let future = operation(node);
        let told = result.clone();
        let run = async move {
            let result = future.await;
            *lock(&told) = Some(result);
        };
        world.nodes[&id].within(world.now(), || drop(tokio::spawn(run)));
        while Arc::strong_count(&result) > 1 && world.now() < until {
            world.step()?;
        }
        match lock(&result).take() {
            Some(Ok(done)) => return Ok(done),
            Some(Err(failure)) => why = failure,
            None => {}
        }
        world.go_on(Duration::from_millis(300))?;
    }
    Err(format!("`{what}` fails at {}: {why}; {}", relay::name_of(place), describe(world)))
}

/// Describes each cluster, for a failure's message.
pub fn describe(world: &World) -> String {
    let describe = |(id, node): (u64, Running)| {
        let queue = lock(&node.queue);
        let standings = |it: &FleetTable| Vec::from_iter(it.roster.members.values().map(|it| it.standing));
        let own = queue.totals().messages;
        let copies = queue.copy_totals().messages;
        let fleet = queue.fleet();
        format!("\nnode {id}: {own} own, {copies} copies, {:?}, {:?}", queue.holdings(), fleet.map(standings))
    };
    world.running().into_iter().filter(|(id, _)| id % relay::NODES == 1).map(describe).collect()
}

/// Commits a command at `place`.
pub fn commit(world: &mut World, place: u64, command: &Command) -> Result<(), String> {
    operate(world, place, "a change", |node| {
        let command = command.encode().into();
        Box::pin(async move {
            let deadline = clock::after(Duration::from_secs(5));
            let proposed = node.cluster.propose(command, Bytes::new(), Fence::Any, false, deadline).await;
            proposed.map(drop).map_err(|error| format!("{error:?}"))
        })
    })
}

fn table(node: &Running) -> Result<FleetTable, String> {
    lock(&node.queue).fleet().cloned().ok_or_else(|| "it is in no fleet".into())
}

/// Returns the view of the cluster at `place`.
pub fn view(world: &mut World, place: u64) -> Result<FleetTable, String> {
    operate(world, place, "status", |node| Box::pin(async move { table(&node) }))
}

fn number_of(node: &Running, place: u64) -> Result<ClusterNumber, String> {
    table(node)?.roster.number_of(&relay::name_of(place)).ok_or_else(|| "no such cluster".into())
}

fn member(world: &mut World, place: u64) -> Result<FleetMember, String> {
    let authorities = operate(world, place, "contact", |node| {
        let is_ready = lock(&node.queue).level() >= holdfast_core::queue::feature_level::CELLS;
        Box::pin(async move { is_ready.then(|| node.fleet.link().authorities()).ok_or("too old".into()) })
    })?;
    let nodes = (1..).zip(nodes_of(place)).map(|(node, id)| (node, format!("{}:2530", relay::address(id))));
    let contact = Contact { version: 1, authorities, nodes: nodes.collect() };
    let name = relay::name_of(place);
    let cell = relay::cell_of(place);
    let datacenter = if cell.is_first() { "" } else { relay::datacenter_of(place) }.into();
    Ok(FleetMember { name, contact, cell, datacenter, ..FleetMember::default() })
}

/// As `fleet init`.
pub fn found(world: &mut World, place: u64) -> Result<(), String> {
    let mut roster = Roster::found(world.chance.next(), String::new(), member(world, place)?);
    roster.policy.alone_after_ms = Some(ALONE_AFTER.as_millis() as u64);
    operate(world, place, "init", |node| {
        let roster = roster.clone();
        Box::pin(async move { node.fleet.join(0, roster, ClusterTime(0)).await })
    })
}

/// As `fleet add` at `primary`, and `fleet open`.
pub fn add(world: &mut World, primary: u64, place: u64) -> Result<(), String> {
    add_all(world, primary, place..place + 1)
}

/// The same for several clusters, each step for all of them.
pub fn add_all(world: &mut World, primary: u64, places: Range<u64>) -> Result<(), String> {
    let new = places.clone().map(|place| member(world, place)).collect::<Result<Vec<_>, _>>()?;
    let (roster, now) = operate(world, primary, "add", |node| {
        let new = new.clone();
        Box::pin(async move {
            node.fleet.change_roster(|roster| new.into_iter().for_each(|it| drop(roster.invite(it)))).await?;
            let now = lock(&node.queue).now();
            Ok((table(&node)?.roster, now))
        })
    })?;
    for place in places.clone() {
        let number = roster.number_of(&relay::name_of(place)).ok_or("it was not invited")?;
        operate(world, place, "join", |node| {
            let roster = roster.clone();
            Box::pin(async move { node.fleet.join(number, roster, ClusterTime(now.0 + RECENT_IDS_MS)).await })
        })?;
    }
    world.wait_until(PATIENCE, "new clusters with the routes", |world| {
        let running = world.running();
        let has_routes = |it: &Running| lock(&it.queue).routes().len() >= sites::DOMAINS.len();
        places.clone().flat_map(nodes_of).all(|id| running.get(&id).is_some_and(has_routes))
    })?;
    places.into_iter().try_for_each(|place| set_state(world, place, ClusterState::Open))
}

/// Has the cluster at `place` change its own state.
pub fn set_state(world: &mut World, place: u64, state: ClusterState) -> Result<(), String> {
    operate(world, place, "open", |node| {
        Box::pin(async move {
            let own = table(&node)?.own;
            node.fleet.change_roster(|roster| roster.set_state(own, state)).await
        })
    })
}

/// As `fleet set`, with the default `alone_after`.
pub fn set_timers(world: &mut World, place: u64, take_over_after: Duration) -> Result<(), String> {
    let alone_after_ms = Roster::found(0, String::new(), FleetMember::default()).policy.alone_after_ms;
    let take_over_after_ms = Some(take_over_after.as_millis() as u64);
    operate(world, place, "set", |node| {
        let set = move |it: &mut Roster| {
            it.policy = timers::changed(it.policy, Some(alone_after_ms), Some(take_over_after_ms), 1);
        };
        Box::pin(async move { node.fleet.change_roster(set).await })
    })
}

/// As `fleet take-over` at `at`.
pub fn take_over(world: &mut World, at: u64, lost: u64, force: bool) -> Result<(), String> {
    operate(world, at, "take-over", |node| {
        Box::pin(async move { node.fleet.take_over(number_of(&node, lost)?, force).await.map(drop) })
    })
}

/// As `fleet drain`.
pub fn drain(world: &mut World, place: u64) -> Result<(), String> {
    set_state(world, place, ClusterState::Draining)?;
    operate(world, place, "drain", |node| {
        Box::pin(async move {
            let is_drained = node.delivery.drain(Duration::from_secs(15)).await;
            let done = if is_drained { node.fleet.hand_over().await.map(drop) } else { Err("busy".into()) };
            node.delivery.resume();
            done
        })
    })
}

/// As `fleet remove` at `at`.
pub fn remove(world: &mut World, at: u64, place: u64) -> Result<(), String> {
    operate(world, at, "remove", |node| {
        Box::pin(async move {
            let number = number_of(&node, place)?;
            let remove = |it: &mut Roster| it.members.entry(number).or_default().is_removed = true;
            node.fleet.change_roster(remove).await
        })
    })
}

/// Waits until all clusters are open, agree, and have every change of each other's mail.
pub fn wait_until_well(world: &mut World) -> Result<(), String> {
    for place in world.places() {
        operate(world, place, "status --check", |node| {
            Box::pin(async move {
                let own = node.fleet.report().ok_or("no fleet")?;
                let heard = node.fleet.heard();
                let is_open = own.roster.present().all(|(_, it)| it.standing.state == ClusterState::Open);
                let agree = heard.values().filter(|heard| heard.report.roster == own.roster).count() + 1
                    == own.roster.present().count();
                if !(is_open && agree) || own.is_alone || own.stranded > 0 || own.uncopied > 0 {
                    return Err(format!("{:?}", (is_open, agree, own.is_alone, own.stranded, own.uncopied)));
                }
                let behind = node.fleet.wait_for_keepers(Duration::from_secs(5)).await;
                if behind.is_empty() { Ok(()) } else { Err(format!("{behind:?} are behind")) }
            })
        })?;
    }
    Ok(())
}
