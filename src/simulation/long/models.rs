//! The bodies of learned models under random faults, in a snapshot, and after their erasure.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence, LogIndex};
use holdfast_core::queue::Command;
use holdfast_core::queue::tables::models::{ModelId, ModelStep};
use holdfast_simulation::mail::{Told, is_long, octets_of};
use holdfast_simulation::relay::Running;
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, nemesis, play, single_seed, sites};

const SECOND: Duration = Duration::from_secs(1);
const KEPT: ModelId = [1; 32];
const REPLACED: ModelId = [2; 32];

/// Makes the part of a model from a refused message, so that the verdict looks for it on the disks.
fn new_part(world: &World) -> Bytes {
    let mut ledger = lock(&world.ledger);
    loop {
        let number = ledger.send(&[sites::anybody()]);
        ledger.answered(number, Told::Refused);
        if !is_long(number) {
            return octets_of(number).into();
        }
    }
}

/// Proposes a step at every node that runs, as an operator does who repeats a request.
fn propose(world: &World, step: ModelStep, body: &Bytes) {
    let command = Command::Model { step }.encode();
    for (id, node) in world.running() {
        let command = command.clone().into();
        let body = body.clone();
        let send = async move {
            node.cluster.propose(command, body, Fence::Any, false, clock::after(5 * SECOND)).await
        };
        world.nodes[&id].within(world.now(), || drop(tokio::spawn(send)));
    }
}

/// Counts the nodes that can read exactly these parts of the kept model.
fn holders(world: &World, parts: &[Bytes]) -> usize {
    let read = |(id, node): (u64, Running)| {
        let bodies = lock(&node.queue).models().get(&KEPT)?.bodies(parts.len() as u16)?;
        let read_all = || bodies.iter().map(|it| node.cluster.body(*it).ok()).collect::<Option<Vec<_>>>();
        world.nodes[&id].within(world.now(), read_all)?
    };
    world.running().into_iter().filter_map(read).filter(|found| found == parts).count()
}

/// The verdict at the end shows that no disk has a part that was replaced or erased.
#[test]
fn p3_a_model_outlasts_faults_and_a_snapshot_and_is_erased() {
    let script = |world: &mut World| {
        // Node 3 misses more than the log keeps, and so gets the model from a snapshot.
        world.kill(3, false);
        world.go_on(10 * SECOND)?;
        let parts = [new_part(world), new_part(world)];
        (0..).zip(&parts).for_each(|(number, part)| propose(world, ModelStep::Store(KEPT, number), part));
        world.wait_until(10 * SECOND, "a model on two nodes", |world| holders(world, &parts) == 2)?;
        world.go_on(20 * SECOND)?;
        world.boot(3);
        for number in [0, 1, 0] {
            propose(world, ModelStep::Store(REPLACED, number), &new_part(world));
            nemesis::torment(world, 5 * SECOND)?;
            world.heal();
        }
        clients::stop(world);
        world.go_on(20 * SECOND)?;
        world.wait_until(120 * SECOND, "the model on all nodes", |world| holders(world, &parts) == 3)?;
        for id in [KEPT, REPLACED] {
            propose(world, ModelStep::Erase(id, LogIndex(u64::MAX)), &Bytes::new());
        }
        world.wait_until(10 * SECOND, "an end of the models", |world| {
            world.running().values().all(|node| lock(&node.queue).models().is_empty())
        })
    };
    println!("{}", play(single_seed(), script).unwrap());
}
