//! Quarantined mail under random faults, in a snapshot, and at the end of its days.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_control::operations::records::{RecordChange, RecordWrite, commit};
use holdfast_core::queue::Command;
use holdfast_core::queue::message::ClusterTime;
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, nemesis, play, single_seed};
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::notices::heard::Heard;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: u64 = 3_600_000;

fn quarantined(world: &World) -> Vec<u64> {
    world.running().values().map(|node| lock(&node.queue).quarantine_usage(None).items).collect()
}

fn skip_hours(world: &mut World, hours: u64) -> Result<(), String> {
    let node = world.running().remove(&1).ok_or("node 1 is down")?;
    let tick = Command::Tick { now: ClusterTime(lock(&node.queue).now().0 + hours * HOUR_MS) }.encode();
    let propose = async move {
        node.cluster.propose(tick.into(), Bytes::new(), Fence::Any, false, clock::after(5 * SECOND)).await
    };
    world.nodes[&1].within(world.now(), || drop(tokio::spawn(propose))).ok_or("node 1 is stopped")?;
    world.go_on(10 * SECOND)
}

/// Records that the postmaster's server took a notice three days ago. No simulated node sends one.
fn tell_postmaster(world: &mut World) -> Result<(), String> {
    let node = world.running().remove(&1).ok_or("node 1 is down")?;
    let at = Timestamp(clock::unix_s() - 3 * 86_400);
    let key = Heard::of_quarantine().as_str().into();
    let writes = vec![RecordWrite { key, value: serde_json::to_vec(&[(at, at)]).ok(), ttl_ms: None }];
    let change = RecordChange { writes, ..RecordChange::default() };
    let write = async move { commit(&node.cluster, &node.intake, &node.delivery, change).await };
    world.nodes[&1].within(world.now(), || drop(tokio::spawn(write))).ok_or("node 1 is stopped")?;
    world.go_on(10 * SECOND)
}

/// The verdict at the end shows that each recovered message arrived whole, though its server rejected it at first, and that no disk has the others.
#[test]
fn p1_quarantine_outlasts_faults_and_is_erased_after_15_days() {
    let script = |world: &mut World| {
        lock(&world.ledger).judges_mail = true;
        lock(&world.ledger).forgets_mail = true;
        // Node 3 misses more than the log keeps, and so gets its quarantine from a snapshot.
        world.kill(3, false);
        world.go_on(20 * SECOND)?;
        world.boot(3);
        nemesis::torment(world, 20 * SECOND)?;
        clients::stop(world);
        world.heal();
        world.go_on(60 * SECOND)?;
        assert!(lock(&world.ledger).rejections.values().any(|count| *count == 2));
        let forgotten = quarantined(world);
        skip_hours(world, 15 * 24 - 1)?;
        if forgotten[0] == 0 || quarantined(world) != [forgotten[0]; 3] {
            return Err(format!(
                "of {forgotten:?} items, {:?} are left in their last hour",
                quarantined(world)
            ));
        }
        skip_hours(world, 2)?;
        if quarantined(world) != [forgotten[0]; 3] {
            return Err("the quarantine was erased, although nobody knew of it".into());
        }
        tell_postmaster(world)?;
        let ledger = lock(&world.running()[&1].queue).ledger().ok_or("no ledger")?;
        (quarantined(world) == [0; 3] && ledger.discarded > 0).ok_or(format!("{ledger:?} after 15 days"))
    };
    println!("{}", play(single_seed(), script).unwrap());
}
