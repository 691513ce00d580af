//! The limits on customers' outgoing mail under random faults.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::outgoing::Limit;
use holdfast_simulation::relay::NODES;
use holdfast_simulation::submitters::{LIMIT, account};
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, judge, nemesis, play, single_seed};

/// No credential gets more mail out than its limit, and each node's count covers what left.
#[test]
fn p8_no_fault_lets_a_credential_pass_its_limit() {
    let script = |world: &mut World| {
        lock(&world.ledger).outgoing = Some(Vec::new());
        for id in 1..=NODES {
            world.kill(id, false);
            world.boot(id);
        }
        nemesis::torment(world, Duration::from_secs(30))?;
        clients::stop(world);
        world.heal();
        world.go_on(Duration::from_secs(30))?;
        world.wait_until(Duration::from_secs(300), "an empty queue everywhere", judge::is_settled)?;
        let (ledger, mut left) = (lock(&world.ledger), BTreeMap::<u64, u32>::new());
        for (number, credential) in ledger.outgoing.iter().flatten() {
            *left.entry(*credential).or_default() +=
                u32::from(ledger.mails[number].taken.values().any(|it| *it > 0));
        }
        for (id, node) in world.running() {
            for (credential, left) in &left {
                let counted =
                    lock(&node.queue).sending().count(&account(*credential, 0), Limit::CredentialPerHour);
                if !(*left..=LIMIT).contains(&counted) {
                    return Err(format!(
                        "{left} messages of credential {credential} left, and node {id} counts {counted}"
                    ));
                }
            }
        }
        left.values().any(|left| *left == LIMIT).ok_or(format!("no limit was reached: {left:?}"))
    };
    println!("{}", play(single_seed(), script).unwrap());
}
