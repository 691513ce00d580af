//! Puts back old copies of any nodes' disks, and knows which mail must arrive all the same.
//!
//! That is all mail sent after the last restore, and all that some disk then had as committed.
//! Anything else was on no disk, or lies in the window of decision 32.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::SetAsideLog;
use holdfast_node::stopped_log::survivor::Survivor;
use holdfast_storage::Keyring;
use holdfast_storage::disk::Disk;
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::log::offline::AmbiguousTail;

use super::mail::{Told, number_of};
use super::relay::nodes_of;
use super::world::World;
use super::{clients, nemesis, sites};

/// What the restores of a run have left.
#[derive(Default)]
pub struct Restores {
    /// The number of messages that were sent before the last one.
    sent: u64,
    /// Those of them that a disk still had.
    surviving: BTreeSet<u64>,
}

impl Restores {
    pub fn was_sent_before(&self, number: u64) -> bool {
        number <= self.sent
    }

    /// True if anything may become of a message. A restore can also undo the withdrawal behind a 451.
    pub fn excuses(&self, number: u64, told: Told) -> bool {
        told != Told::Accepted || self.was_sent_before(number) && !self.surviving.contains(&number)
    }
}

/// Returns the waiting messages that the log on `disk` knows to be committed.
fn committed_mail(disk: &dyn Disk) -> Vec<u64> {
    // A node that is between two logs has none.
    let Ok(survivor) = Survivor::read(disk, &Keyring::default(), AmbiguousTail::Cut, "") else {
        return Vec::new();
    };
    let all = survivor.queue.all_messages().flat_map(Result::unwrap);
    let committed = all.filter(|it| it.envelope.sender.0.is_some() && survivor.is_committed(it.accepted.1));
    committed.filter_map(|it| number_of(&survivor.log.body(it.bodies[0]).ok()?)).collect()
}

/// Copies the disk of node `id`, which may be running.
pub fn copy(world: &mut World, id: u64) -> SimDisk {
    let seed = world.chance.next();
    world.nodes[&id].disk.copy(seed)
}

/// Stops the nodes of the `copies`, and gives them those disks.
pub fn put_back(world: &mut World, copies: Vec<(u64, SimDisk)>) {
    for (id, copy) in copies {
        world.kill(id, false);
        world.replace_disk(id, copy);
        *world.faults.entry("Restore".into()).or_default() += 1;
    }
    let mut surviving = BTreeSet::new();
    for node in world.nodes.values() {
        // What is not synced yet may still be lost.
        let disk: Arc<dyn Disk> = Arc::new(node.disk.synced_copy());
        surviving.extend(committed_mail(&*disk));
        for old in SetAsideLog::all_in(&disk).unwrap().iter().filter(|it| !it.is_saved) {
            surviving.extend(committed_mail(&old.folder()));
        }
    }
    *world.faults.entry("Surviving".into()).or_default() += surviving.len() as u64;
    let mut ledger = lock(&world.ledger);
    ledger.restores = Some(Restores { sent: ledger.mails.len() as u64, surviving });
}

/// Copies, breaks and restores the nodes of the first cluster, `rounds` times.
pub fn torment(world: &mut World, rounds: u64) -> Result<(), String> {
    lock(&world.ledger).restores = Some(Restores::default());
    // Many cheap runs find more than a few under load.
    clients::start_some(world, 2);
    world.step = Duration::from_millis(2);
    let nodes = Vec::from_iter(nodes_of(0));
    for _ in 0..rounds {
        world.heal();
        // Mail that waits shows a loss, and mail that flows shows a wrong recipient.
        for address in sites::addresses().take(sites::DOMAINS.len()) {
            if world.chance.below(3) > 0 {
                world.others.get_mut(&address).expect("a customer").kill(true);
            }
        }
        let mut copies = Vec::new();
        for id in &nodes {
            let pause = world.chance.ms(0, 1500);
            world.go_on(pause)?;
            // A node that is off falls behind as a restored one does.
            match world.chance.below(6) {
                0 => world.kill(*id, false),
                1 | 2 => {}
                _ => copies.push((*id, copy(world, *id))),
            }
        }
        let how_long = world.chance.ms(500, 6000);
        if world.chance.below(2) == 0 {
            world.go_on(how_long)?
        } else {
            nemesis::torment(world, how_long)?
        }
        if world.chance.below(4) > 0 {
            nodes.iter().for_each(|id| world.kill(*id, false));
        }
        // The nodes that know least start first, or no fork would come of it.
        let mut order = nodes.clone();
        order.sort_by_cached_key(|id| {
            (copies.iter().all(|(restored, _)| restored != id), world.chance.next())
        });
        put_back(world, copies);
        for id in order {
            if !world.nodes[&id].is_up() {
                world.boot(id);
            }
            let pause = world.chance.ms(10, 8000);
            world.go_on(pause)?;
        }
        // These also hit the steps of a merge.
        nemesis::torment(world, Duration::from_secs(5))?;
    }
    Ok(())
}
