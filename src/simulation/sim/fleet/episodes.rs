//! The faults of datacenters, their operators' remedies, and the duplicates that each excuses.
//!
//! Each episode begins and ends with a healthy fleet. Mail for one domain waits meanwhile.

use std::ops::Range;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::net::sim::Link;
use holdfast_core::queue::fleet::ClusterState;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{Command, DomainSettings, MessageId};
use holdfast_storage::disk::Disk;
use holdfast_storage::disk::sim::SimDisk;

use super::operator::{self, ALONE_AFTER};
use crate::datacenters::Datacenters;
use crate::mail::{Told, is_long, size_of};
use crate::relay::{self, RESERVE_BYTES, nodes_of};
use crate::restores::{self, Restores};
use crate::world::World;
use crate::{clients, sites};

pub const SECOND: Duration = Duration::from_secs(1);
/// Time after its last request for which a cut-off home delivers: its lease, and its clock's drift.
const LEASE: Duration = Duration::from_millis(10_500);
/// Time that suffices for an election, but not to give up on all three nodes of a silent cluster.
const SURVIVOR_UNHEARD: Duration = Duration::from_millis(2500);

/// An episode. Those before `Burn` end without a takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Episode {
    CutLink,
    Freeze,
    Fill,
    KillLeaders,
    Drain,
    Alone,
    /// One follower is far from both keepers, so that drops overtake its copies.
    SlowNode,
    Restore,
    Burn,
    BurnWhileBehind,
    Blackout,
    Isolate,
    RestoreAfterTakeover,
    BothGone,
    /// As `BothGone`, but the two reach each other before they reach the survivor.
    BothReturnFirst,
    /// The survivor was off while the two others confirmed a change. Both sides' changes must last.
    StaleSurvivor,
    /// A cluster gets power again after its removal.
    RemovedReturns,
    /// A keeper is off while a home settles its copies. It returns after that home was drained and stopped.
    StaleKeeper,
    /// The link carries a third of the mail.
    NarrowLink,
    /// All disks of a cluster hang while its backlog drains, and it is taken over.
    HungDisks,
    /// Two of its nodes return from copies, and the intact one starts last.
    Fork,
}

impl Episode {
    /// True if every final dot must get a reply.
    pub fn answers_all(self) -> bool {
        matches!(
            self,
            Episode::CutLink | Episode::Fill | Episode::Drain | Episode::SlowNode | Episode::NarrowLink
        )
    }
}

/// The episodes that seeds choose from.
pub const EPISODES: [Episode; 14] = {
    use Episode::*;
    [
        CutLink,
        Freeze,
        Fill,
        KillLeaders,
        Drain,
        Alone,
        Restore,
        Burn,
        BurnWhileBehind,
        Blackout,
        Isolate,
        RestoreAfterTakeover,
        BothGone,
        SlowNode,
    ]
};

pub fn evidence<T>(world: &World, work: impl FnOnce(&mut Datacenters) -> T) -> T {
    work(lock(&world.ledger).datacenters.as_mut().expect("a fleet's world has it"))
}

pub fn excuse(world: &World, place: u64, time: Range<Duration>) {
    evidence(world, |it| it.excuse(place, time));
}

/// Excuses the hand-offs of the last second, and those under way.
fn excuse_latest(world: &World, place: u64) {
    excuse(world, place, world.now().saturating_sub(SECOND)..world.now() + SECOND);
}

fn pairs(from: u64, to: u64) -> impl Iterator<Item = (std::net::IpAddr, std::net::IpAddr)> {
    nodes_of(from).flat_map(move |a| nodes_of(to).map(move |b| (relay::address(a), relay::address(b))))
}

/// Mends all links, with round trips of 8, 70 and 70 ms between the datacenters.
pub fn mend(world: &World) {
    world.net.mend();
    for (a, b) in
        world.places().flat_map(|a| world.places().map(move |b| (a, b))).filter(|(a, b)| a % 3 != b % 3)
    {
        let one_way_ms = if a % 3 == 2 || b % 3 == 2 { 35 } else { 4 };
        let delay = (Duration::from_millis(one_way_ms), Duration::from_millis(one_way_ms + 1));
        pairs(a, b).for_each(|(from, to)| world.net.slow(from, to, Link { delay, loses: 1 }));
    }
}

pub fn cut(world: &World, from: u64, to: u64) {
    pairs(from, to).for_each(|(from, to)| world.net.cut(from, to));
}

fn isolate(world: &World, place: u64) {
    for other in [(place + 1) % 3, (place + 2) % 3] {
        cut(world, place, other);
        cut(world, other, place);
    }
}

pub fn power_off(world: &mut World, place: u64) {
    excuse_latest(world, place);
    nodes_of(place).for_each(|id| world.kill(id, false));
}

fn wait(world: &mut World, least_ms: u64, most_ms: u64) -> Result<(), String> {
    let time = world.chance.ms(least_ms, most_ms);
    world.go_on(time)
}

/// Copies what a loss of power would leave of each disk at `place`.
fn back_up(world: &mut World, place: u64) -> Vec<SimDisk> {
    let copy = |id| {
        let from = world.nodes[&id].disk.clone();
        let to = world.new_disk();
        for name in from.list().expect("it lists") {
            let file = to.create(&name).expect("it has room");
            file.write_at(&from.contents(&name), 0).and_then(|()| file.sync_data()).expect("it has room");
        }
        to.sync_dir().expect("it syncs");
        to
    };
    nodes_of(place).map(copy).collect()
}

/// Holds the first waiting messages at `place`, and returns them once both keepers know.
fn hold_some(world: &mut World, place: u64) -> Result<Vec<(MessageId, Vec<u16>)>, String> {
    let recipients: Vec<(MessageId, Vec<u16>)> = operator::operate(world, place, "queue list", |node| {
        let page = lock(&node.queue).page(None, 10);
        let waiting =
            page.read().into_iter().map(|it| (it.id, it.pending_at(Some(sites::DOMAINS[2])).collect()));
        let waiting: Vec<(MessageId, Vec<u16>)> = waiting.collect();
        Box::pin(async move { Ok(waiting) })
    })?;
    operator::commit(world, place, &Command::Hold { recipients: recipients.clone(), is_held: true })?;
    operator::wait_until_well(world)?;
    // A recipient may have been settled before the hold.
    operator::operate(world, place, "queue list", |node| {
        let (queue, mut held) = (lock(&node.queue), recipients.clone());
        for (id, numbers) in &mut held {
            numbers.retain(|n| queue.message(*id).is_some_and(|it| it.pending().any(|open| open == *n)));
        }
        held.retain(|(id, numbers)| !numbers.is_empty() && queue.contains(*id));
        Box::pin(async move { Ok(held) })
    })
}

/// Checks that the heir holds what was held, and releases it.
fn release(world: &mut World, heir: u64, recipients: Vec<(MessageId, Vec<u16>)>) -> Result<(), String> {
    operator::operate(world, heir, "queue list", |node| {
        let queue = lock(&node.queue);
        let is_held = |(id, numbers): &&(MessageId, Vec<u16>)| {
            queue.message(*id).is_some_and(|it| numbers.iter().all(|n| it.envelope.is_on_hold(*n)))
        };
        let free = recipients.iter().find(|it| !is_held(it)).map(|(id, _)| format!("{id} has lost its hold"));
        Box::pin(async move { free.map_or(Ok(()), Err) })
    })?;
    operator::commit(world, heir, &Command::Hold { recipients, is_held: false })
}

/// Returns the place of the cluster with that number.
fn place_of(
    world: &mut World,
    at: u64,
    number: impl Fn(&holdfast_core::queue::fleet::Roster) -> Option<u8>,
) -> Result<u64, String> {
    let roster = operator::view(world, at)?.roster;
    let name = roster.name_of(number(&roster).ok_or("no such cluster")?);
    relay::NAMES
        .iter()
        .position(|it| *it == name)
        .map(|place| place as u64)
        .ok_or_else(|| "no such name".into())
}

/// Adds a route at the primary of the cluster `at`, and returns it once all running nodes have it.
pub fn change_a_setting(world: &mut World, at: u64) -> Result<String, String> {
    let domain = format!("at-{}.test", world.now().as_millis());
    let change = RouteChange::Set(DomainSettings::default());
    let command = Command::Route { domain: domain.clone(), change, only_if: None };
    for _ in 0..30 {
        let primary = place_of(world, at, |roster| Some(roster.primary.cluster))?;
        // A primary that has just been succeeded refuses it, and the next turn finds the new one.
        if operator::leader(world, primary).is_some() && operator::view(world, primary)?.is_primary() {
            operator::commit(world, primary, &command)?;
        }
        world.go_on(SECOND)?;
        if world.running().values().all(|node| lock(&node.queue).routes().contains_key(&domain)) {
            return Ok(domain);
        }
    }
    Err(format!("the route of {domain} does not reach all clusters"))
}

/// Destroys the cluster at `place`, has its heir take over, and adds a new cluster in its place.
fn burn(world: &mut World, place: u64, other: u64, is_behind: bool) -> Result<(), String> {
    let held = hold_some(world, place)?;
    if is_behind {
        cut(world, place, other);
    }
    wait(world, 0, 8000)?;
    power_off(world, place);
    let disks = nodes_of(place).map(|_| world.new_disk()).collect();
    world.replace_disks(place, disks);
    mend(world);
    operator::take_over(world, other, place, false)?;
    let name = relay::NAMES[place as usize];
    let heir = place_of(world, other, |roster| roster.heir_of(roster.number_of(name)?))?;
    release(world, heir, held)?;
    operator::remove(world, heir, place)?;
    world.boot_all();
    operator::add(world, heir, place)
}

/// Has the two others change a setting while `place` is off, and then `place` while they are.
fn force_stale_survivor(world: &mut World, place: u64, other: u64) -> Result<(), String> {
    let began = world.now().saturating_sub(SECOND);
    let others = [other, 3 - place - other];
    // Neither side hears what the other delivers.
    (0..3).for_each(|place| excuse(world, place, began..Duration::MAX));
    power_off(world, place);
    operator::take_over(world, other, place, false)?;
    let theirs = change_a_setting(world, other)?;
    others.iter().for_each(|place| power_off(world, *place));
    nodes_of(place).for_each(|id| world.boot(id));
    others.iter().try_for_each(|lost| operator::take_over(world, place, *lost, true))?;
    let ours = change_a_setting(world, place)?;
    world.boot_all();
    world.wait_until(90 * SECOND, "the changes of both sides everywhere", |world| {
        let nodes = world.running();
        nodes.len() == 9
            && nodes
                .values()
                .all(|node| [&theirs, &ours].iter().all(|it| lock(&node.queue).routes().contains_key(*it)))
    })
}

/// Starts the cluster at `place` after its heir has adopted its mail, and then replaces it.
fn start_removed(world: &mut World, place: u64, other: u64) -> Result<(), String> {
    power_off(world, place);
    operator::take_over(world, other, place, false)?;
    operator::remove(world, other, place)?;
    evidence(world, |it| it.is_deferring = false);
    world.go_on(3 * SECOND)?;
    world.boot_all();
    world.go_on(20 * SECOND)?;
    nodes_of(place).for_each(|id| world.kill(id, false));
    let disks = nodes_of(place).map(|_| world.new_disk()).collect();
    world.replace_disks(place, disks);
    world.boot_all();
    operator::add(world, other, place)
}

/// Has `home` deliver what `stale` keeps copies of, and go away before that one returns.
fn return_with_stale_copies(world: &mut World, home: u64, stale: u64) -> Result<(), String> {
    let heir = 3 - home - stale;
    world.go_on(5 * SECOND)?;
    power_off(world, stale);
    operator::take_over(world, heir, stale, false)?;
    evidence(world, |it| it.is_deferring = false);
    world.go_on(10 * SECOND)?;
    operator::drain(world, home)?;
    nodes_of(home).for_each(|id| world.kill(id, true));
    nodes_of(stale).for_each(|id| world.boot(id));
    world.go_on(25 * SECOND)?;
    world.boot_all();
    operator::set_state(world, home, ClusterState::Open)
}

/// Lets the disks of `place` hang until `heir` has taken it over. Its nodes go on answering.
fn hang_disks(world: &mut World, place: u64, heir: u64) -> Result<(), String> {
    let set_sync_time = |world: &World, time| {
        nodes_of(place).for_each(|id| world.nodes[&id].disk.set_sync_time(time, time));
    };
    evidence(world, |it| it.is_deferring = false);
    world.go_on(SECOND)?;
    let began = world.now();
    // Only the two results of each connection are unknown, but a connection may stay idle for long.
    excuse(world, place, began.saturating_sub(SECOND)..began + 25 * SECOND);
    set_sync_time(world, 300 * SECOND);
    world.go_on(15 * SECOND)?;
    // A node's watchdog does this after 15 s without a commit. No successor can sync its vote.
    operator::operate(world, place, "the watchdog's handover", |node| {
        Box::pin(async move {
            node.cluster.hand_over(None, 10 * SECOND).await;
            Ok(())
        })
    })?;
    operator::take_over(world, heir, place, false)?;
    nodes_of(place).for_each(|id| world.kill(id, true));
    set_sync_time(world, Duration::from_millis(1));
    Ok(())
}

/// Sends `place`, which is far from its keepers, more mail than its link carries. Half of that must wait.
fn overload_link(world: &mut World, place: u64) -> Result<(), String> {
    for keeper in nodes_of((place + 1) % 3).chain(nodes_of((place + 2) % 3)) {
        nodes_of(place).for_each(|id| world.net.narrow(relay::address(id), relay::address(keeper), 1 << 10));
    }
    let mut numbers = Vec::new();
    for turn in 0..150 {
        let node = place * relay::NODES + 1 + turn % relay::NODES;
        let to = format!("ann@{}", sites::DOMAINS[1 + turn as usize % 2]);
        numbers.push(clients::send_chosen(world, node, to, |it| !is_long(it) && size_of(it) > 50_000)?);
        world.go_on(SECOND / 5)?;
    }
    world.go_on(31 * SECOND)?;
    let count = |told| numbers.iter().filter(|it| lock(&world.ledger).mails[it].told == told).count();
    match [Told::Accepted, Told::Refused, Told::Nothing].map(count) {
        [(20..), (20..), 0] => Ok(()),
        counts => Err(format!("accepted, deferred and unanswered: {counts:?}")),
    }
}

/// Sends long messages to a follower with slow links. Each is settled before a keeper has its row.
fn overtake_copies(world: &mut World, place: u64) -> Result<(), String> {
    let leader = operator::leader(world, place).map(|(id, _)| id);
    let node = nodes_of(place).find(|id| Some(*id) != leader).expect("a follower");
    let delay = world.chance.ms(400, 600);
    for keeper in nodes_of((place + 1) % 3).chain(nodes_of((place + 2) % 3)) {
        world.net.slow(
            relay::address(node),
            relay::address(keeper),
            Link { delay: (delay, delay + SECOND / 1000), loses: 0 },
        );
    }
    for user in ["ann", "nobody"] {
        let number = clients::send_chosen(world, node, format!("{user}@{}", sites::DOMAINS[1]), is_long)?;
        let is_accepted = |world: &World| lock(&world.ledger).mails[&number].told == Told::Accepted;
        world.wait_until(25 * SECOND, "a 250 for a message that is settled early", is_accepted)?;
    }
    Ok(())
}

/// Plays `episode` at `place`.
pub fn play(world: &mut World, episode: Episode, place: u64) -> Result<(), String> {
    *world.faults.entry(format!("{episode:?}")).or_default() += 1;
    let other = (place + 1 + world.chance.below(2)) % 3;
    change_a_setting(world, 0)?;
    evidence(world, |it| it.is_deferring = true);
    wait(world, 1000, 4000)?;
    let began = world.now();
    let alone_until = evidence(world, |it| it.alone_until);
    match episode {
        Episode::CutLink => {
            cut(world, place, other);
            wait(world, 3000, 25_000)?;
        }
        Episode::Freeze => {
            excuse_latest(world, place);
            let time = world.chance.ms(1000, 20_000);
            nodes_of(place).for_each(|id| world.nodes.get_mut(&id).expect("a node").stop_for(began, time));
            // A final dot may wait behind its permit.
            excuse(world, place, began + time..began + time + SECOND);
            world.go_on(time)?;
        }
        Episode::Fill => {
            let fill = |disk: &SimDisk| disk.set_capacity(disk.used_bytes() + RESERVE_BYTES * 7 / 4);
            nodes_of(place).for_each(|id| fill(&world.nodes[&id].disk));
            wait(world, 3000, 15_000)?;
            nodes_of(place).for_each(|id| world.nodes[&id].disk.set_capacity(u64::MAX));
        }
        Episode::KillLeaders => {
            for place in [place, other] {
                let id = operator::operate(world, place, "status", |it| {
                    Box::pin(async move { Ok(it.cluster.id()) })
                })?;
                excuse_latest(world, place);
                world.kill(place * relay::NODES + id, false);
                wait(world, 0, 3000)?;
            }
        }
        Episode::StaleSurvivor => force_stale_survivor(world, place, other)?,
        Episode::RemovedReturns => start_removed(world, place, other)?,
        Episode::StaleKeeper => return_with_stale_copies(world, place, other)?,
        Episode::NarrowLink => overload_link(world, place)?,
        Episode::HungDisks => hang_disks(world, place, other)?,
        Episode::SlowNode => overtake_copies(world, place)?,
        Episode::Drain => {
            operator::drain(world, place)?;
            wait(world, 0, 3000)?;
            operator::set_state(world, place, ClusterState::Open)?;
        }
        Episode::Alone => {
            isolate(world, place);
            world.go_on(ALONE_AFTER + 5 * SECOND)?;
            if !operator::view(world, place)?.is_alone {
                return Err("an isolated cluster does not stand alone".into());
            }
        }
        Episode::Restore | Episode::RestoreAfterTakeover => {
            let disks = back_up(world, place);
            wait(world, 500, 6000)?;
            excuse(world, place, began.saturating_sub(SECOND)..world.now() + SECOND);
            power_off(world, place);
            world.replace_disks(place, disks);
            if episode == Episode::RestoreAfterTakeover {
                operator::take_over(world, other, place, false)?;
                evidence(world, |it| it.is_deferring = false);
                wait(world, 0, 10_000)?;
            }
        }
        Episode::Fork => fork(world, place)?,
        Episode::Burn | Episode::BurnWhileBehind => burn(world, place, other, episode != Episode::Burn)?,
        Episode::Blackout | Episode::Isolate => {
            if episode == Episode::Blackout {
                power_off(world, place);
            } else {
                evidence(world, |it| {
                    it.excuse_one_second(place, began.saturating_sub(SECOND)..began + LEASE)
                });
                isolate(world, place);
                evidence(world, |it| it.is_deferring = false);
            }
            operator::take_over(world, other, place, false)?;
            evidence(world, |it| it.is_deferring = false);
            wait(world, 0, 10_000)?;
        }
        Episode::BothGone | Episode::BothReturnFirst => {
            let gone = [other, 3 - place - other];
            gone.iter().for_each(|place| power_off(world, *place));
            // The two may come back together, and the third does not know what they missed.
            (0..3).for_each(|place| excuse(world, place, began.saturating_sub(SECOND)..began + 2 * SECOND));
            gone.iter().try_for_each(|lost| operator::take_over(world, place, *lost, true))?;
            evidence(world, |it| it.is_deferring = false);
            world.wait_until(60 * SECOND, "mail delivered by the last cluster", |world| {
                let nodes = world.running();
                nodes.values().all(|node| lock(&node.queue).holdings().shared.is_empty())
            })?;
            if episode == Episode::BothReturnFirst {
                isolate(world, place);
                world.boot_all();
                world.go_on(SURVIVOR_UNHEARD)?;
            }
        }
    }
    mend(world);
    world.boot_all();
    evidence(world, |it| it.is_deferring = false);
    operator::wait_until_well(world)?;
    let may_be_alone = matches!(
        episode,
        Episode::Alone
            | Episode::Isolate
            | Episode::BothGone
            | Episode::StaleSurvivor
            | Episode::StaleKeeper
            | Episode::BothReturnFirst
    );
    if may_be_alone || evidence(world, |it| it.alone_until) == alone_until {
        Ok(())
    } else {
        Err("a cluster stood alone although it had a keeper".into())
    }
}

/// All acknowledged mail must still arrive, because the intact node or a keeper has it.
fn fork(world: &mut World, place: u64) -> Result<(), String> {
    lock(&world.ledger).restores = Some(Restores::default());
    let intact = *nodes_of(place).end();
    let restored = nodes_of(place).filter(|id| *id != intact);
    let copies = Vec::from_iter(restored.map(|id| (id, restores::copy(world, id))));
    wait(world, 3000, 6000)?;
    power_off(world, place);
    world.go_on(SECOND)?;
    for (id, copy) in copies {
        world.replace_disk(id, copy);
        world.boot(id);
    }
    wait(world, 6000, 12_000)?;
    world.boot(intact);
    world.wait_until(60 * SECOND, "the report of the fork", |world| {
        let has_report =
            |queue: &holdfast_core::queue::Queue| queue.forks().reports().any(|(id, it)| !it.is_sighting(id));
        world.running().get(&intact).is_some_and(|node| has_report(&lock(&node.queue)))
    })
}
