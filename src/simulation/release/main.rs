//! Measures the largest simulated fleet at rest. It needs 6 GB of memory.

use std::collections::BTreeSet;

use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{Command, DomainSettings};
use holdfast_simulation::fleet::episodes::SECOND;
use holdfast_simulation::fleet::{operator, unformed};
use holdfast_simulation::judge::Summary;
use holdfast_simulation::relay::{self, place_of};
use holdfast_simulation::seeded;
use holdfast_simulation::world::World;

/// The bytes a second between clusters: all of them, and those to and from the primary.
fn traffic(
    world: &mut World,
    act: impl FnOnce(&mut World) -> Result<(), String>,
) -> Result<[u64; 2], String> {
    const SECONDS: u32 = 4;
    let (began, _) = (world.now(), world.net.take_sent());
    act(world)?;
    world.go_on((began + SECONDS * SECOND).saturating_sub(world.now()))?;
    let mut sums = [0, 0];
    for ((from, to), bytes) in world.net.take_sent() {
        let places = BTreeSet::from_iter([from, to].into_iter().filter_map(relay::number).map(place_of));
        sums[0] += if places.len() == 2 { bytes } else { 0 };
        sums[1] += if places.len() == 2 && places.contains(&0) { bytes } else { 0 };
    }
    Ok(sums.map(|bytes| bytes / u64::from(SECONDS)))
}

#[test]
fn the_traffic_of_sixteen_idle_cells_is_bounded() {
    const CLUSTERS: u64 = 48;
    const CHANGES: u64 = 20;
    let script = || {
        let world = &mut unformed(1, CLUSTERS)?;
        operator::found(world, 0)?;
        operator::add_all(world, 0, 1..CLUSTERS)?;
        operator::wait_until_well(world)?;
        let [all, primary] = traffic(world, |_| Ok(()))?;
        let change = |world: &mut World, n| {
            let change = RouteChange::Set(DomainSettings::default());
            operator::commit(
                world,
                0,
                &Command::Route { domain: format!("{n}.test"), change, only_if: None },
            )?;
            world.go_on(SECOND / 10)
        };
        let [_, busy] = traffic(world, |world| (0..CHANGES).try_for_each(|n| change(world, n)))?;
        let pair = all / (CLUSTERS * (CLUSTERS - 1) / 2);
        let each = busy.saturating_sub(primary) * 4 / CHANGES;
        println!(
            "bytes a second: {all} in all, {pair} for a pair, {primary} at the primary; {each} there for a change"
        );
        assert!(pair < 4000 && primary < 200_000 && (1000..50_000).contains(&each));
        Ok(Summary::default())
    };
    seeded(1, script).unwrap();
}
