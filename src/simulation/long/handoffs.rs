//! Scenarios around the final dot: the leader dies, pauses, hands over or is not yet established.
//! Each scenario fails if it missed its moment.

use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::net::sim::Link;
use holdfast_simulation::hold::Saying;
use holdfast_simulation::mail::Told;
use holdfast_simulation::relay::{self, NODES, Order};
use holdfast_simulation::world::World;
use holdfast_simulation::{clients, judge, sites};

use crate::schedules::{leader, schedule, wait_leader};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Octets that a customer holds who reads nothing.
const WINDOW: usize = 16 << 10;

/// A message past its final dot, or before the end of its last chunk: the leader waits for the customer.
struct Past {
    message: u64,
    leader: u64,
    /// The follower that its client talks to.
    entry: u64,
    /// The other one.
    third: u64,
}

/// Has a message come in by a follower, and waits until the leader is past its final dot with it. `before` is done before it is sent. Nothing
/// if it does not come to that, as somebody else leads by then.
fn past_dot(
    world: &mut World,
    sayings: &[Saying],
    before: impl FnOnce(&World, u64, u64),
) -> Result<Option<Past>, String> {
    let leader = wait_leader(world)?;
    let entry = 1 + leader % NODES;
    let third = 1 + (leader + 1) % NODES;
    before(world, leader, entry);
    // Some are longer than what a customer holds unread.
    let message =
        clients::send_to(world, entry, if sayings[0] == Saying::Unread { 3 * WINDOW as u64 } else { 0 })?;
    lock(&world.ledger).hold.want(message, sayings);
    let until = world.now() + seconds(10);
    while world.now() < until {
        world.go_on(ms(1))?;
        let held = lock(&world.ledger).hold.held(0);
        if let Some(held) = held {
            if held.node == leader {
                return Ok(Some(Past { message, leader, entry, third }));
            }
            break;
        }
    }
    // It may still come, or be somebody else's.
    lock(&world.ledger).hold.end();
    Ok(None)
}

/// All is well again, before the next turn.
fn recover(world: &mut World) -> Result<(), String> {
    lock(&world.ledger).hold.end();
    world.net.mend();
    world.boot_all();
    world.wait_until(seconds(60), "all of them", judge::is_ready)
}

fn cut(world: &World, a: u64, b: u64) {
    world.net.cut(relay::address(a), relay::address(b));
    world.net.cut(relay::address(b), relay::address(a));
}

fn told(world: &World, message: u64) -> Option<Told> {
    lock(&world.ledger).mails.get(&message).map(|mail| mail.told)
}

/// How often a message was taken, and how often its sender was told that it failed.
fn ends(world: &World, message: u64) -> (u32, u32) {
    let ledger = lock(&world.ledger);
    let mail = &ledger.mails[&message];
    (mail.taken.values().sum(), mail.noticed.values().sum())
}

/// Whether a node that runs has a message in its queue.
fn has(world: &World, node: u64, message: u64) -> bool {
    let running = world.running();
    let Some(node) = running.get(&node) else { return false };
    let sender = format!("s{message}@senders.test");
    let queue = lock(&node.queue);
    let ids = queue.ids(None, 10_000);
    ids.into_iter().any(|id| queue.message(id).is_some_and(|m| m.envelope.sender.to_string() == sender))
}

/// The leader sends the dot, reads 2yz, and dies before anybody knows. The node that has the client has heard nothing of the message for as long
/// as it waits, and wants to take it back: its withdrawal arrives at the next leader, in whose queue the message stands untouched. That
/// one may not give it up: somebody has it.
#[test]
fn p7_what_an_earlier_leader_may_have_handed_off_is_not_withdrawn() {
    schedule(10, |world| {
        let mut met = 0;
        for _ in 0..10 {
            let deaf =
                |world: &World, leader, entry| world.net.cut(relay::address(leader), relay::address(entry));
            if let Some(Past { message, leader, entry, third }) = past_dot(world, &[Saying::Taken], deaf)? {
                [(leader, entry), (leader, third), (entry, third)]
                    .iter()
                    .for_each(|(a, b)| cut(world, *a, *b));
                lock(&world.ledger).hold.release(0);
                world.go_on(ms(30))?;
                world.kill(leader, false);
                for away in sites::addresses() {
                    world.others.get_mut(&away).ok_or("a customer")?.kill(true);
                }
                // It waits so long for what became of the message.
                world.go_on(seconds(31))?;
                let is_waiting = told(world, message) == Some(Told::Nothing);
                world.net.mend();
                world.wait_until(seconds(60), "an answer to the client", |world| {
                    told(world, message) != Some(Told::Nothing)
                })?;
                if told(world, message) == Some(Told::Refused) {
                    return Err(format!("message {message} was taken by a customer, and is refused"));
                }
                met += u64::from(is_waiting && has(world, third, message) && ends(world, message) == (1, 0));
            }
            recover(world)?;
            // Whoever has just started takes nothing before it has heard of the leader how much there is.
            world.go_on(seconds(1))?;
        }
        if met < 2 { Err(format!("met {met} times")) } else { Ok(()) }
    });
}

/// What was settled stands in the next leader's log, and it does not know yet that it is committed: in its queue the message waits. Only
/// when its own first entry is applied it knows.
#[test]
fn p4_a_new_leader_delivers_nothing_before_its_own_first_entry() {
    schedule(11, |world| {
        let mut met = 0;
        for _ in 0..10 {
            if let Some(Past { message, leader: old, entry, third }) =
                past_dot(world, &[Saying::Taken], |_, _, _| ())?
            {
                // Of what else there is to write the result would have to wait its turn.
                for node in 1..=NODES {
                    world.net.cut(sites::client_address(), relay::address(node));
                }
                world.go_on(seconds(3))?;
                // It comes to the third node alone, and that it is committed would come after it.
                cut(world, old, entry);
                let late = Link { delay: (ms(100), ms(105)), loses: 0 };
                world.net.slow(relay::address(old), relay::address(third), late);
                lock(&world.ledger).hold.release(0);
                let apart = world.chance.ms(150, 330);
                world.go_on(apart)?;
                // A result that has not reached the third node by now may be repeated.
                let is_settled = !has(world, old, message);
                cut(world, old, third);
                world.kill(old, true);
                let until = world.now() + seconds(20);
                while leader(world) != Some(third) && world.now() < until {
                    world.go_on(ms(1))?;
                }
                // Nobody else syncs that entry for a while.
                let follower = world.nodes[&entry].disk.clone();
                follower.set_sync_time(seconds(1), ms(1_500));
                let waits = has(world, third, message);
                world.go_on(seconds(8))?;
                follower.set_sync_time(Duration::from_micros(100), ms(5));
                let (taken, _) = ends(world, message);
                let is_known = is_settled && waits && !has(world, third, message);
                if is_known && taken > 1 {
                    return Err(format!("message {message} was settled, and is handed off again"));
                }
                met += u64::from(is_known && taken == 1);
            }
            recover(world)?;
        }
        if met < 2 { Err(format!("met {met} times")) } else { Ok(()) }
    });
}

/// Leadership moves at once while a copy is past its final dot. The next leader leaves that copy alone
/// for as long as the old one waits for the reply, and sends it if the old one dies or is refused.
#[test]
fn p4_a_transfer_tells_the_next_leader_what_is_past_its_dot() {
    schedule(12, |world| {
        let mut met = 0;
        for turn in 0..6 {
            let saying = if turn % 3 == 1 { Saying::Refused } else { Saying::Taken };
            if let Some(Past { message, leader: old, third, .. }) =
                past_dot(world, &[saying, Saying::Taken], |_, _, _| ())?
            {
                world.order(old, Order::Transfer(third));
                world.wait_until(seconds(2), "another leader", |world| leader(world) == Some(third))?;
                // The list must be renewed meanwhile.
                world.go_on(seconds(if turn == 0 { 25 } else { 2 }))?;
                let is_sent_again = |world: &World| lock(&world.ledger).hold.held(1).is_some();
                if is_sent_again(world) {
                    return Err(format!("message {message} was handed off again after a transfer"));
                }
                match turn % 3 {
                    2 => world.kill(old, true),
                    _ => lock(&world.ledger).hold.release(0),
                }
                match turn % 3 {
                    0 => world.wait_until(seconds(3), "its result", |world| !has(world, third, message))?,
                    _ => world.wait_until(seconds(30), "its second hand-off", is_sent_again)?,
                }
                met += 1;
            }
            recover(world)?;
        }
        if met < 4 { Err(format!("met {met} times")) } else { Ok(()) }
    });
}

/// A backlog drains when the leader loses its followers, or all disks hang. The ledger counts the
/// repeated hand-offs of each connection.
#[test]
fn p4_a_leader_that_can_record_nothing_stops_delivering() {
    schedule(16, |world| {
        for disks_hang in [false, true] {
            for away in sites::addresses() {
                world.others.get_mut(&away).ok_or("a customer")?.kill(true);
            }
            let waiting =
                |world: &World| world.running().values().map(|it| lock(&it.queue).totals().messages).min();
            world.wait_until(seconds(120), "a backlog", |world| waiting(world) > Some(600))?;
            let old = wait_leader(world)?;
            world.boot_all();
            let full = waiting(world);
            while waiting(world).map(|count| count + 100) > full {
                world.step()?;
            }
            for id in (1..=NODES).filter(|id| *id != old) {
                if disks_hang {
                    world.nodes[&id].disk.set_sync_time(seconds(8), seconds(8))
                } else {
                    cut(world, old, id)
                }
            }
            let before = lock(&world.ledger).repeated.len();
            world.go_on(seconds(5))?;
            world.kill(old, false);
            world.heal();
            world.wait_until(seconds(120), "the end of the backlog", |world| waiting(world) < Some(100))?;
            if lock(&world.ledger).repeated.len() == before {
                return Err("no hand-off was under way".into());
            }
        }
        Ok(())
    });
}

/// A customer reads nothing of the last chunk for a while, and the leader cannot send all of it. It is cut off, and the next leader hands the message off.
/// When the customer reads on, the old leader's right to deliver is long over: the last octet does not come.
#[test]
fn p4_the_end_of_a_chunk_takes_a_permit_of_its_own() {
    schedule(14, |world| {
        let mut met = 0;
        for _ in 0..16 {
            let narrow = |world: &World, _, _| {
                for id in 1..=NODES {
                    sites::addresses().for_each(|site| world.net.narrow(relay::address(id), site, WINDOW));
                }
            };
            if let Some(Past { message, leader: old, entry, third }) =
                past_dot(world, &[Saying::Unread], narrow)?
            {
                world.go_on(ms(100))?;
                [entry, third].iter().for_each(|other| cut(world, old, *other));
                let until = world.now() + seconds(20);
                while ends(world, message).0 == 0 && world.now() < until {
                    world.go_on(ms(10))?;
                }
                met += u64::from(ends(world, message).0 == 1);
                // What comes now was not on its way when the next leader began.
                world.go_on(ms(200))?;
                lock(&world.ledger).hold.release(0);
                world.go_on(seconds(3))?;
            }
            recover(world)?;
        }
        if met < 2 { Err(format!("met {met} times")) } else { Ok(()) }
    });
}

/// The leader is paused between the final dot and the reply for longer than its lease, and the customer refuses what it was sent. The next leader
/// hands the message off anew, to the same customer, who takes it this time. What the first one read when it woke counts no more: nobody is
/// told that a message failed which was taken.
#[test]
fn p10_a_paused_leaders_refusal_counts_no_more() {
    schedule(13, |world| {
        let mut met = 0;
        for _ in 0..6 {
            if let Some(Past { message, leader: old, .. }) =
                past_dot(world, &[Saying::Refused, Saying::Taken], |_, _, _| ())?
            {
                let now = world.now();
                let how_long = seconds(12);
                world.nodes.get_mut(&old).ok_or("a node")?.stop_for(now, how_long);
                let is_past = |world: &World| {
                    let held = lock(&world.ledger).hold.held(1);
                    held.is_some_and(|held| held.node != old)
                };
                let until = now + how_long - seconds(1);
                while !is_past(world) && world.now() < until {
                    world.go_on(ms(10))?;
                }
                let is_met = is_past(world);
                lock(&world.ledger).hold.release(0);
                // It wakes, and brings what it read.
                let rest = (now + how_long).saturating_sub(world.now());
                world.go_on(rest + seconds(3))?;
                lock(&world.ledger).hold.release(1);
                world.go_on(seconds(6))?;
                if is_met && ends(world, message) != (1, 0) {
                    let (taken, noticed) = ends(world, message);
                    return Err(format!("message {message}: taken {taken} times, {noticed} notices"));
                }
                met += u64::from(is_met);
            }
            recover(world)?;
        }
        if met < 2 { Err(format!("met {met} times")) } else { Ok(()) }
    });
}

/// A customer refuses a message for good, and its leader dies around the moment at which that is settled. Either it was, and the notice is on its
/// way, or the next leader asks the customer again: the sender is told once.
#[test]
fn p10_a_failure_is_told_once_whatever_becomes_of_its_leader() {
    schedule(15, |world| {
        let mut settled = 0;
        let mut again = 0;
        for _ in 0..16 {
            // A refusal does not count while a new leader tries pipelining, so the customer may be asked more often.
            let refusals = [Saying::Refused; 5];
            if let Some(Past { message, leader, .. }) = past_dot(world, &refusals, |_, _, _| ())? {
                lock(&world.ledger).hold.release(0);
                let soon = world.chance.ms(1, 30);
                world.go_on(soon)?;
                world.kill(leader, false);
                // Its sender's server may put the notice off.
                let until = world.now() + seconds(200);
                let mut is_asked_again = false;
                while ends(world, message).1 == 0 && world.now() < until {
                    is_asked_again |= lock(&world.ledger).hold.held(1).is_some();
                    (1..refusals.len()).for_each(|number| lock(&world.ledger).hold.release(number));
                    world.go_on(ms(10))?;
                }
                world.go_on(seconds(3))?;
                let ends = ends(world, message);
                // The ledger sees to it that there is one notice; its copy may come again.
                if ends.0 != 0 || ends.1 == 0 {
                    return Err(format!("message {message}: taken {} times, {} notices", ends.0, ends.1));
                }
                *if is_asked_again { &mut again } else { &mut settled } += 1;
            }
            recover(world)?;
        }
        if settled < 2 || again < 2 { Err(format!("met {settled} and {again} times")) } else { Ok(()) }
    });
}
