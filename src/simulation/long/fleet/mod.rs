//! A simulated fleet under the faults of datacenters.

mod cells;
mod cost;

use std::time::Duration;

use holdfast_base::health::Work;
use holdfast_base::sync::lock;
use holdfast_simulation::fleet::episodes::{EPISODES, Episode, power_off};
use holdfast_simulation::fleet::{operator, run, unformed};
use holdfast_simulation::mail::{Told, is_long};
use holdfast_simulation::world::World;
use holdfast_simulation::{
    clients, first_seed, judge, number, profile, relay, run_seeds, seeded, single_seed, sites,
};

const TEST: &str = "fleet::p1_no_datacenter_loses_mail";

/// P1, P3, P4 and P6 of a fleet. `HOLDFAST_SEEDS` is how many seeds are run, by default one for each
/// episode, and `HOLDFAST_SEED` is one alone. A seed plays one episode
/// for each minute of `HOLDFAST_SECONDS`.
#[test]
fn p1_no_datacenter_loses_mail() {
    let seconds = number("HOLDFAST_SECONDS").unwrap_or(60);
    let Some(seed) = number("HOLDFAST_SEED") else {
        let first = first_seed();
        let seeds = first..first + number("HOLDFAST_SEEDS").unwrap_or(EPISODES.len() as u64);
        return assert_eq!(
            run_seeds(TEST, seeds, Duration::from_secs(seconds)),
            0,
            "seeds that failed: see above"
        );
    };
    // Consecutive seeds begin with each episode in turn.
    let choose = move |world: &mut World| {
        let kind =
            |n, world: &mut World| if n == 0 { seed } else { world.chance.next() } % EPISODES.len() as u64;
        (0..seconds.div_ceil(60))
            .map(|n| (EPISODES[kind(n, world) as usize], world.chance.below(3)))
            .collect()
    };
    match seeded(seed, move || run(seed, choose)) {
        Ok(summary) => println!("seed {seed}: {summary}"),
        Err(why) => panic!(
            "seed {seed}: {why}\nagain: HOLDFAST_SEED={seed} HOLDFAST_SECONDS={seconds} cargo suite {}--no-capture \
             p1_no_datacenter_loses_mail",
            profile()
        ),
    }
}

/// The primary burns with its disks, and a new cluster takes its place.
#[test]
fn p1_the_primary_burns() {
    let summary = seeded(1, || run(1, |_| vec![(Episode::Burn, 0)])).unwrap();
    assert!(summary.accepted > 100 && summary.noticed > 0, "{summary}");
}

/// The primary's history forks, and in another run a replica's.
#[test]
fn p9_a_datacenter_whose_history_forks_loses_no_mail() {
    for place in [0, 1] {
        let seed = single_seed() + place;
        seeded(seed, move || run(seed, |_| vec![(Episode::Fork, place)])).unwrap();
    }
}

/// A fire with quarantined and rejected mail in each datacenter, about which people decide meanwhile.
#[test]
fn p1_quarantine_outlasts_a_burnt_primary() {
    let choose = |world: &mut World| {
        lock(&world.ledger).judges_mail = true;
        world.go_on(Duration::from_secs(5)).unwrap();
        // People decide about rejected mail all the time, so at some moments there is none.
        let has_both = |world: &World| {
            let nodes = world.running();
            let queue = lock(&nodes[&4].queue);
            queue.quarantine_usage(None).items > 20 && queue.rejected_usage(None).items > 0
        };
        world.wait_until(Duration::from_secs(30), "quarantined and rejected mail", has_both).unwrap();
        vec![(Episode::Burn, 0)]
    };
    seeded(1, move || run(1, choose)).unwrap();
}

/// A cluster that thaws has heard no keeper for long, and must ask them before it stands alone.
#[test]
fn p2_a_cluster_that_was_frozen_does_not_stand_alone() {
    seeded(29, || run(29, |world| vec![(Episode::Freeze, world.chance.below(3))])).unwrap();
}

/// The far keeper gets pieces after their message's drop, and must still erase them.
#[test]
fn p3_late_pieces_are_erased_at_a_keeper() {
    seeded(18, || run(18, |world| vec![(Episode::Alone, world.chance.below(3))])).unwrap();
}

/// Two clusters that the third has taken over by force must not deliver on each other's leases.
#[test]
fn p4_clusters_that_return_together_deliver_nothing_twice() {
    seeded(110, || run(110, |_| vec![(Episode::BothReturnFirst, 2)])).unwrap();
}

/// Just after the keepers' return, a follower of the survivor misses a few of their reports.
#[test]
fn p5_the_loss_of_both_keepers_defers_no_mail_after_their_return() {
    let script = |is_forced: bool| {
        let mut world = unformed(1, 3)?;
        let second = Duration::from_secs(1);
        operator::found(&mut world, 0)?;
        operator::add_all(&mut world, 0, 1..3)?;
        operator::wait_until_well(&mut world)?;
        [1, 2].into_iter().for_each(|place| power_off(&mut world, place));
        world.go_on(operator::ALONE_AFTER + 5 * second)?;
        if is_forced {
            [1, 2].into_iter().try_for_each(|place| operator::take_over(&mut world, 0, place, true))?;
        }
        world.boot_all();
        let follower = operator::leader(&world, 0).ok_or("no leader")?.0 % 3 + 1;
        let health = world.running()[&follower].fleet.health().clone();
        let fails = || health.symptoms().iter().any(|it| it.work == Work::Copy);
        world.wait_until(20 * second, "a keeper that answers", |_| !fails())?;
        (4..=9).for_each(|id| world.net.cut(relay::address(follower), relay::address(id)));
        world.wait_until(20 * second, "a missed report", |_| fails())?;
        world.go_on(2 * second)?;
        assert!(!health.is_unreliable(Work::Copy), "the follower defers mail");
        // The same fault is a problem once it has lasted by itself.
        world.wait_until(10 * second, "a problem", |_| health.is_unreliable(Work::Copy))?;
        Ok(judge::Summary::default())
    };
    for is_forced in [false, true] {
        seeded(1, move || script(is_forced)).unwrap();
    }
}

#[test]
fn a_forced_survivor_undoes_nothing_that_the_others_have_confirmed() {
    seeded(4, || run(4, |_| vec![(Episode::StaleSurvivor, 2)])).unwrap();
}

/// Both sides then have a primary, and each has closed the other's epoch.
#[test]
fn a_forced_former_primary_and_its_heir_keep_each_others_changes() {
    seeded(5, || run(5, |_| vec![(Episode::StaleSurvivor, 0)])).unwrap();
}

#[test]
fn p4_a_removed_cluster_that_returns_delivers_nothing_twice() {
    seeded(6, || run(6, |_| vec![(Episode::RemovedReturns, 1)])).unwrap();
}

#[test]
fn p4_a_keeper_that_returns_revives_no_mail() {
    seeded(7, || run(7, |_| vec![(Episode::StaleKeeper, 0)])).unwrap();
}

#[test]
fn p4_a_cut_off_datacenter_repeats_one_second_of_its_backlog() {
    let choose = |world: &mut World| {
        lock(&world.ledger).datacenters.iter_mut().for_each(|it| it.is_deferring = true);
        world.go_on(Duration::from_secs(20)).unwrap();
        vec![(Episode::Isolate, 0)]
    };
    let summary = seeded(8, move || run(8, choose)).unwrap();
    assert!(summary.repeated > 0, "nothing was delivered after the cut: {summary}");
}

#[test]
fn p4_a_datacenter_whose_disks_hang_is_taken_over() {
    seeded(10, || run(10, |_| vec![(Episode::HungDisks, 0)])).unwrap();
}

#[test]
fn p4_a_narrow_link_leaves_no_client_without_a_reply() {
    seeded(9, || run(9, |_| vec![(Episode::NarrowLink, 2)])).unwrap();
}

/// A drop erases the pieces at both keepers before the row arrives. The client must get its 250.
#[test]
fn p5_a_message_that_is_settled_before_its_copy_gets_its_250() {
    seeded(3, || run(3, |_| vec![(Episode::SlowNode, 1)])).unwrap();
}

/// A follower hears that its message is shared before it knows a keeper. The client must get its 250.
#[test]
fn p5_a_message_that_meets_the_first_keeper_gets_its_250() {
    let script = || {
        let mut world = unformed(1, 3)?;
        let second = Duration::from_secs(1);
        lock(&world.ledger).datacenters.iter_mut().for_each(|it| it.alone_until = Duration::MAX);
        clients::start(&mut world);
        world.go_on(2 * second)?;
        operator::found(&mut world, 0)?;
        world.go_on(second)?;
        let leader = operator::leader(&world, 0).ok_or("no leader")?.0;
        let follower = leader % 3 + 1;
        // The follower gets no entries, but its own calls to the leader are answered.
        world.net.drop_calls(relay::address(leader), (relay::address(follower), 0).into());
        operator::add(&mut world, 0, 1)?;
        let shares =
            |world: &World, id| lock(&world.running()[&id].queue).fleet().is_some_and(|it| it.shares());
        world.wait_until(3 * second, "a leader that shares", |world| shares(world, leader))?;
        let number = clients::send_to(&world, follower, 0)?;
        world.go_on(second)?;
        assert!(!shares(&world, follower), "the follower was meant to lag");
        world.net.mend();
        let is_accepted = |world: &World| lock(&world.ledger).mails[&number].told == Told::Accepted;
        world.wait_until(20 * second, "a 250 of the late follower", is_accepted)?;
        Ok(judge::Summary::default())
    };
    seeded(1, script).unwrap();
}

/// MAIL is accepted before the node knows of the removal, and the message is committed after it.
/// That needs a follower that is in the middle of a slow sync, so several moments are tried.
#[test]
fn p1_a_message_that_meets_its_clusters_removal_gets_no_250() {
    let script = |pause: Duration| {
        let mut world = unformed(1, 2)?;
        let second = Duration::from_secs(1);
        lock(&world.ledger).datacenters.iter_mut().for_each(|it| it.is_deferring = true);
        // Only the clients' host is needed.
        clients::stop(&world);
        clients::start(&mut world);
        operator::found(&mut world, 0)?;
        operator::add(&mut world, 0, 1)?;
        operator::wait_until_well(&mut world)?;
        let follower = operator::leader(&world, 0).ok_or("no leader")?.0 % 3 + 1;
        world.nodes[&follower].disk.set_sync_time(2 * second, 3 * second);
        world.go_on(pause)?;
        operator::remove(&mut world, 0, 0)?;
        let recipient = format!("ann@{}", sites::DOMAINS[sites::DOMAINS.len() - 1]);
        let number = clients::send_chosen(&world, follower, recipient, |number| !is_long(number))?;
        world.go_on(20 * second)?;
        let committed = lock(&world.running()[&follower].queue).holdings().unshared;
        let expected = if committed == 1 { Told::Nothing } else { Told::Refused };
        assert_eq!(lock(&world.ledger).mails[&number].told, expected);
        Ok(judge::Summary { accepted: committed as u64, ..Default::default() })
    };
    let pauses = [0, 400, 800, 1200, 1600].map(Duration::from_millis);
    let committed = pauses.map(|pause| seeded(1, move || script(pause)).unwrap().accepted);
    assert!(committed.contains(&1), "no message was committed");
}
