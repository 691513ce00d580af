//! A fleet of three simulated clusters under load. A running cluster with mail becomes the fleet,
//! and then datacenters fail, one episode after another.
//!
//! | file | job |
//! | --- | --- |
//! | `operator` | forming, taking over, draining and removing |
//! | `episodes` | the faults of datacenters |

pub mod episodes;
pub mod operator;

use std::time::{Duration, Instant};

use episodes::Episode;
use holdfast_base::sync::lock;

use super::mail::Told;
use super::world::World;
use super::{clients, judge, sites};

/// Starts clusters, of which the first has the routes.
pub fn unformed(seed: u64, clusters: u64) -> Result<World, String> {
    booted(World::with_clusters(seed, clusters))
}

/// Starts the clusters of `world`, and waits until the first has the routes.
pub fn booted(mut world: World) -> Result<World, String> {
    episodes::mend(&world);
    world.boot_all();
    world.wait_until(Duration::from_secs(60), "a leader and routes", |world| {
        let nodes = world.running();
        (1..=3)
            .all(|id| nodes.get(&id).is_some_and(|it| lock(&it.queue).routes().len() == sites::DOMAINS.len()))
    })?;
    Ok(world)
}

/// Forms the fleet, plays the episodes that `choose` names with their places, and judges the run.
pub fn run(
    seed: u64,
    choose: impl FnOnce(&mut World) -> Vec<(Episode, u64)>,
) -> Result<judge::Summary, String> {
    let began = Instant::now();
    let mut world = unformed(seed, 3)?;
    lock(&world.ledger)
        .datacenters
        .iter_mut()
        .for_each(|it| (it.is_deferring, it.alone_until) = (true, Duration::MAX));
    clients::start(&mut world);
    world.go_on(Duration::from_secs(2))?;
    operator::found(&mut world, 0)?;
    (1..3).try_for_each(|place| operator::add(&mut world, 0, place))?;
    operator::wait_until_well(&mut world)?;
    let now = world.now();
    lock(&world.ledger)
        .datacenters
        .iter_mut()
        .for_each(|it| (it.is_deferring, it.alone_until) = (false, now));
    world.go_on(Duration::from_secs(2))?;
    let chosen = choose(&mut world);
    let answers_all = chosen.iter().all(|(episode, _)| episode.answers_all());
    for (episode, place) in chosen {
        let at = world.now();
        episodes::play(&mut world, episode, place)
            .map_err(|why| format!("{episode:?} of {place} from {at:?}: {why}"))?;
    }
    clients::stop(&world);
    let settled = world.wait_until(Duration::from_secs(200), "an empty queue everywhere", judge::is_settled);
    settled.map_err(|why| why + &operator::describe(&world))?;
    clients::probe(&mut world)?;
    world.wait_until(Duration::from_secs(30), "an empty queue everywhere", judge::is_settled)?;
    world.go_on(Duration::from_secs(8))?;
    let unanswered =
        lock(&world.ledger).mails.iter().find(|(_, it)| it.told == Told::Nothing).map(|it| *it.0);
    if let Some(number) = unanswered.filter(|_| answers_all) {
        return Err(format!("message {number} got no reply, although its cluster had a keeper"));
    }
    Ok(judge::judge(&world)?.took(world.now(), began.elapsed(), world.trace()).printed(&world))
}
