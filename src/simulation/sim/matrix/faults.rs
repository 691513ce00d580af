//! Breaks the part that a cell names, keeps it broken, and repairs it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_base::stand_ins::{HOSTS_ZONE, NAME_SERVER, TOP_LEVEL_ZONE};
use holdfast_cluster::net::sim::Link;

use super::SICK;
use super::cell::{Cell, Failure, Part};
use crate::fleet::episodes::{self, SECOND};
use crate::relay::{self, RESERVE_BYTES, nodes_of, place_of};
use crate::world::World;
use crate::{services, sites};

/// Time for which a flapping part hangs, and then works.
const FLAP: Duration = Duration::from_secs(4);
/// Bytes per second of a narrow link: a tenth of what the mail needs.
const NARROW_RATE: u64 = 2000;
/// A slow clock's rate, in millionths.
const SLOW_CLOCK_RATE: u32 = 850_000;

/// A fault that is under way.
pub(super) struct Fault {
    cell: Cell,
    nodes: Vec<u64>,
    began: Duration,
    ends: Duration,
}

impl Fault {
    /// Plans a fault of `nodes` that begins now.
    pub(super) fn new(world: &World, cell: Cell, nodes: Vec<u64>, length: Duration) -> Fault {
        Fault { cell, nodes, began: world.now(), ends: world.now() + length }
    }

    /// Does what is due. It is called at each tenth of a second.
    pub(super) fn apply(&self, world: &mut World) {
        let now = world.now();
        let elapsed = world.now() - self.began;
        match self.cell.failure {
            Failure::Flapping => match elapsed.as_millis() % (2 * FLAP.as_millis()) {
                0 => self.break_part(world, Failure::Hung, now + FLAP),
                ms if ms == FLAP.as_millis() => self.repair(world),
                _ => {}
            },
            failure if elapsed.is_zero() => self.break_part(world, failure, self.ends),
            // A sync that has begun cannot be shortened, so each must end with the fault.
            Failure::Hung if self.cell.part == Part::Disk => self.break_part(world, Failure::Hung, self.ends),
            _ => {}
        }
    }

    fn break_part(&self, world: &mut World, failure: Failure, until: Duration) {
        let now = world.now();
        for &id in &self.nodes {
            let others = |is_peer: bool| {
                let all = world.nodes.keys().filter(|it| **it != id && (place_of(**it) == SICK) == is_peer);
                Vec::from_iter(all.map(|it| relay::address(*it)))
            };
            let own = relay::address(id);
            let customer = sites::address(2);
            match self.cell.part {
                Part::Disk => break_disk(world, id, failure, until - now),
                Part::PeerLink => break_links(world, own, &others(true), failure, 400),
                Part::FleetLink => break_links(world, own, &others(false), failure, 1000),
                Part::Resolver if failure == Failure::NoCallsOut => {
                    world.net.drop_calls(own, TOP_LEVEL_ZONE);
                    world.net.drop_calls(own, HOSTS_ZONE);
                }
                Part::Resolver if failure == Failure::LacksZone => world.net.drop_calls(own, HOSTS_ZONE),
                Part::InternalResolver => {
                    world.net.drop_calls(own, NAME_SERVER);
                    world.net.drop_calls(own, TOP_LEVEL_ZONE);
                }
                Part::Resolver => break_links(world, own, &[NAME_SERVER.ip()], failure, 4000),
                Part::Scanner => break_links(world, own, &[services::SCANNER.ip()], failure, 500),
                Part::Destination => break_links(world, own, &[customer], failure, 200),
                Part::LogReader => break_links(world, own, &[services::LOG_READER.ip()], failure, 250),
                Part::CustomersServer => {
                    for node in nodes_of(SICK) {
                        break_links(world, relay::address(node), &[customer], failure, 0);
                    }
                }
                Part::Clock => {
                    let host = world.nodes.get_mut(&id).expect("a node");
                    match failure {
                        Failure::Slow => host.set_clock_rate(now, SLOW_CLOCK_RATE),
                        _ => host.stop_for(now, until - now),
                    }
                }
                Part::Load => {}
            }
        }
    }

    /// Makes the part work again.
    pub(super) fn repair(&self, world: &mut World) {
        episodes::mend(world);
        let now = world.now();
        for id in &self.nodes {
            let host = world.nodes.get_mut(id).expect("a node");
            host.disk.set_capacity(u64::MAX);
            host.disk.set_sync_time(Duration::from_micros(100), Duration::from_millis(2));
            if host.clock_rate == SLOW_CLOCK_RATE {
                host.set_clock_rate(now, 1_000_000);
            }
        }
    }
}

fn break_disk(world: &World, id: u64, failure: Failure, length: Duration) {
    let disk = &world.nodes[&id].disk;
    match failure {
        Failure::Slow => disk.set_sync_time(SECOND, SECOND),
        Failure::Full => disk.set_capacity(disk.used_bytes()),
        Failure::Low => disk.set_capacity(disk.used_bytes() + RESERVE_BYTES * 3 / 2),
        _ => disk.set_sync_time(length, length),
    }
}

/// Breaks the links between `own` and `others`. A slow one takes `slow_ms` in each direction.
fn break_links(world: &World, own: IpAddr, others: &[IpAddr], failure: Failure, slow_ms: u64) {
    let net = &world.net;
    let delay = Duration::from_millis(slow_ms);
    for &other in others {
        for (from, to) in [(own, other), (other, own)] {
            match failure {
                Failure::Slow => net.slow(from, to, Link { delay: (delay, delay), loses: 0 }),
                Failure::Narrow => net.limit_rate(from, to, NARROW_RATE),
                Failure::NoCallsIn if from == own => {}
                Failure::NoCallsOut if to == own => {}
                Failure::NoCallsIn | Failure::NoCallsOut => net.drop_calls(from, SocketAddr::new(to, 0)),
                Failure::DropsLarge => net.drop_large(own, other),
                Failure::DropsLargeIn => net.drop_large(other, own),
                Failure::Refused | Failure::Full => {
                    net.refuse(from, to);
                    net.reset_between(from, to);
                }
                _ => net.cut(from, to),
            }
        }
    }
}
