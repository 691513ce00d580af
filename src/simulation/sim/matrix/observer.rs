//! Watches a world as its users do. A load balancer sends mail to the nodes that say they are
//! ready, and an operator asks for `status` and `fleet status` once a second.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_control::admin::answers::status::Status;
use holdfast_control::operations::Operations;
use holdfast_control::operations::node_status::NodeStatus;

use super::SICK;
use super::cell::{Cell, Part};
use super::checker::{GREEN_WITHIN, Look, Phase, Sent};
use crate::fleet::episodes::SECOND;
use crate::mail::{Told, is_long};
use crate::relay::{nodes_of, place_of};
use crate::world::World;
use crate::{clients, sites};

const TURN: Duration = Duration::from_millis(100);
/// Turns between two messages. Under load, each turn has several.
const TURNS_PER_MESSAGE: u64 = 5;
const LOAD_PER_TURN: u64 = 4;

pub(super) struct Observer {
    cell: Cell,
    turns: u64,
    next_node: u64,
    /// The messages of earlier phases that are accepted or unanswered, and not delivered.
    carried: Vec<Sent>,
    /// The sick cluster's newest leader, and its term.
    leader: (u64, u64),
}

/// Returns the operations of node `id`, with the result of `read`, unless it is down or frozen.
fn ask<T>(world: &World, id: u64, read: impl FnOnce(&Arc<Operations>) -> T) -> Option<T> {
    let operations = lock(world.shown.get(&id)?).running.as_ref()?.operations.clone()?;
    world.nodes[&id].within(world.now(), || read(&operations))
}

fn is_impaired(operations: &Arc<Operations>) -> bool {
    NodeStatus::of(&operations.cluster.own_report()).is_some_and(|it| it.is_impaired())
}

/// Returns the node of the cluster at `place` that leads in the newest term, and that term.
fn leader_of(world: &World, place: u64) -> Option<(u64, u64)> {
    let leading = nodes_of(place).filter_map(|id| Some((id, ask(world, id, |it| it.cluster.leading())??.0)));
    leading.max_by_key(|(_, term)| *term)
}

impl Observer {
    pub(super) fn new(world: &World, cell: Cell) -> Observer {
        let leader = leader_of(world, SICK).expect("a leader");
        Observer { cell, turns: 0, next_node: 0, carried: Vec::new(), leader }
    }

    pub(super) fn last_leader(&self) -> u64 {
        self.leader.0
    }

    /// Watches for `length`, and calls `each_turn` before each tenth of a second.
    pub(super) fn watch(
        &mut self,
        world: &mut World,
        length: Duration,
        each_turn: impl Fn(&mut World),
    ) -> Result<Phase, String> {
        self.watch_while(world, each_turn, |phase| phase.length < length)
    }

    /// Watches until all verdicts have been green for some seconds, or should have been.
    pub(super) fn watch_until_well(&mut self, world: &mut World) -> Result<Phase, String> {
        let is_green = |phase: &Phase| {
            phase.looks.len() > 12 && phase.looks.iter().rev().take(12).all(|it| it.is_green())
        };
        self.watch_while(world, |_| {}, |phase| phase.length < GREEN_WITHIN + 15 * SECOND && !is_green(phase))
    }

    fn watch_while(
        &mut self,
        world: &mut World,
        each_turn: impl Fn(&mut World),
        goes_on: impl Fn(&Phase) -> bool,
    ) -> Result<Phase, String> {
        let began = world.now();
        let looks = Arc::new(Mutex::new(Vec::new()));
        let carried = self.carried.drain(..).map(|it| Sent { at: Duration::ZERO, is_carried: true, ..it });
        let mut phase = Phase { sent: carried.collect(), ..Phase::default() };
        let epoch = epoch_of_sick(world);
        while goes_on(&phase) {
            each_turn(world);
            self.send(world, &mut phase)?;
            if self.turns.is_multiple_of(10) {
                look(world, phase.length, looks.clone());
            }
            self.turns += 1;
            world.go_on(TURN)?;
            phase.length = world.now() - began;
            phase.looks.append(&mut lock(&looks));
            note_deliveries(world, &mut phase);
            if let Some(leader) = leader_of(world, SICK).filter(|(_, term)| *term > self.leader.1) {
                phase.leader_changes += u32::from(std::mem::replace(&mut self.leader, leader).0 != leader.0);
            }
            let has_detour = ask(world, self.leader.0, |it| !it.delivery.reach().detours.is_empty());
            phase.has_detour |= has_detour == Some(true);
        }
        phase.is_mail_moved = epoch_of_sick(world) > epoch;
        let is_open = |it: &&Sent| it.delivered_at.is_none() && it.told != Told::Refused;
        self.carried = phase.sent.iter().filter(is_open).copied().collect();
        Ok(phase)
    }

    fn send(&mut self, world: &World, phase: &mut Phase) -> Result<(), String> {
        let is_load = self.cell.part == Part::Load;
        if !is_load && !self.turns.is_multiple_of(TURNS_PER_MESSAGE) {
            return Ok(());
        }
        let is_ready = |id: &u64| ask(world, *id, |it| it.readiness.why_not_ready().is_none()) == Some(true);
        let mut ready = BTreeSet::from_iter(world.nodes.keys().copied().filter(is_ready));
        // A load balancer keeps its last nodes, but steering leaves out a datacenter that cannot filter.
        if self.cell.part == Part::Scanner && world.places().count() > 1 {
            ready.retain(|id| ask(world, *id, is_impaired) == Some(false));
        }
        for _ in 0..if is_load { LOAD_PER_TURN } else { 1 } {
            // A stride of four visits all nodes, and alternates between datacenters.
            let count = world.nodes.len() as u64;
            let stride = if count == 9 { 4 } else { 1 };
            let turn = (1..=count).map(|step| (self.next_node + step * stride) % count);
            let Some(next) = turn.into_iter().find(|it| ready.contains(&(it + 1))) else {
                phase.closed_at.push(phase.length);
                break;
            };
            self.next_node = next;
            let number =
                clients::send_chosen(world, next + 1, sites::anybody(), |it| is_load || !is_long(it))?;
            phase.sent.push(Sent::new(number, next + 1, phase.length));
        }
        phase.unready = world.nodes.keys().copied().filter(|id| !ready.contains(id)).collect();
        Ok(())
    }
}

/// Returns the sick cluster's epoch, as another datacenter knows it.
fn epoch_of_sick(world: &World) -> Option<u32> {
    let node = world.running().into_iter().find(|(id, _)| place_of(*id) != SICK)?.1;
    lock(&node.queue).fleet().map(|fleet| fleet.roster.standing(SICK as u8).epoch)
}

fn note_deliveries(world: &World, phase: &mut Phase) {
    let ledger = lock(&world.ledger);
    for sent in phase.sent.iter_mut().filter(|it| it.delivered_at.is_none() || it.told == Told::Nothing) {
        let mail = &ledger.mails[&sent.number];
        sent.told = mail.told;
        if mail.taken.values().all(|count| *count > 0) {
            sent.delivered_at.get_or_insert(phase.length);
        }
    }
}

/// Asks the sick cluster for its status, as the command does, and a healthy one for the fleet's.
fn look(world: &World, at: Duration, looks: Arc<Mutex<Vec<Look>>>) {
    let fleet = leader_of(world, SICK + 1).filter(|_| world.places().count() > 1);
    let fleet = fleet.and_then(|(id, _)| ask(world, id, |it| it.fleet_status().ok())?).map(|it| it.problems);
    let asked = leader_of(world, SICK).map(|(id, _)| id).into_iter().chain(nodes_of(SICK));
    let is_asked = asked.into_iter().any(|id| {
        let looks = looks.clone();
        let fleet = fleet.clone();
        let start = |operations: &Arc<Operations>| {
            let operations = operations.clone();
            tokio::spawn(async move {
                let status = Status::from(&operations.status().await);
                let unexplained =
                    (!status.is_good() && status.problems.is_empty()).then(|| "not healthy".into());
                let refusal = status.why_not.iter().map(|why| format!("NOT accepting mail: {why}"));
                let status = status.problems.iter().cloned().chain(refusal).chain(unexplained).collect();
                lock(&looks).push(Look { at, status, fleet });
            });
        };
        ask(world, id, start).is_some()
    });
    if !is_asked {
        lock(&looks).push(Look { at, status: vec!["no node answers".into()], fleet });
    }
}
