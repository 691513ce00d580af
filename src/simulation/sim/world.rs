//! Hosts, their network and simulated time.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::net::sim::{Link, Net};
use holdfast_storage::Keyring;
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::index::sim::SimIndexStore;

use super::chance::Chance;
use super::host::Host;
use super::mail::{Ledger, MARK};
use super::relay::{self, Files, NODES, Order, Running, Shown};
use super::watch::Watch;
use super::{customers, sites};

/// Simulated time moves on in steps of this.
const STEP: Duration = Duration::from_millis(1);
/// The same for a fleet, whose runs are longer and have three times the nodes.
const FLEET_STEP: Duration = Duration::from_millis(2);

/// How far a node's clock goes too fast or too slow, in millionths. Real ones are off by some hundreds; the lease's margin is far more.
const DRIFT_MAX: u32 = 20_000;

thread_local! {
    /// The first panic on this thread, which runs all tasks of its world. A task that panics ends silently.
    /// Other tests of the process may panic on purpose, and a host reports the panics of its own threads.
    static PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// Notes each thread's first panic from now on.
pub fn note_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.set(PANIC.take().or_else(|| Some(panic.to_string())));
            before(panic);
        }));
    });
}

fn new_disk(chance: &mut Chance) -> SimDisk {
    let disk = SimDisk::new(chance.next());
    disk.watch(MARK.as_bytes());
    disk.set_sync_time(Duration::from_micros(100), Duration::from_millis(1 + chance.below(10)));
    disk
}

/// Everything.
pub struct World {
    pub net: Net,
    pub nodes: BTreeMap<u64, Host>,
    /// Clients and customers.
    pub others: BTreeMap<IpAddr, Host>,
    pub shelves: BTreeMap<u64, SimIndexStore>,
    pub shown: BTreeMap<u64, Shown>,
    pub ledger: Arc<Mutex<Ledger>>,
    pub chance: Chance,
    /// Nodes whose disk fails, so that they end by themselves.
    pub fails: BTreeSet<u64>,
    /// How often each kind of fault was there.
    pub faults: BTreeMap<String, u64>,
    /// Nodes that were told to stop.
    pub stops: BTreeSet<u64>,
    /// The node to whose files damage is done.
    pub rotten: u64,
    /// The time of one step. Much of a run's cost is the number of its steps.
    pub step: Duration,
    watch: Watch,
    pub files: Files,
    now: Duration,
    trace: u64,
}

impl World {
    pub fn new(seed: u64) -> World {
        World::with_clusters(seed, 1)
    }

    /// Makes the world of one cluster, or of those that will be a fleet.
    pub fn with_clusters(seed: u64, clusters: u64) -> World {
        let mut chance = Chance(seed);
        let delay = (Duration::from_micros(200), Duration::from_millis(1 + chance.below(5)));
        let net = Net::new(chance.next(), Link { delay, loses: 0 });
        let mut nodes = BTreeMap::new();
        for id in 1..=NODES * clusters {
            let disk = new_disk(&mut chance);
            let mut node = Host::new(relay::address(id), &net, disk);
            node.clock_rate = (1_000_000 - DRIFT_MAX + chance.below(2 * u64::from(DRIFT_MAX)) as u32).max(1);
            nodes.insert(id, node);
        }
        let others = sites::addresses().chain([sites::client_address()]);
        let others = others.map(|a| (a, Host::new(a, &net, SimDisk::new(0)))).collect();
        let disks = nodes.values().map(|node: &Host| node.disk.clone()).collect();
        World {
            step: if clusters > 1 { FLEET_STEP } else { STEP },
            net,
            nodes,
            others,
            shelves: (1..=NODES * clusters).map(|id| (id, SimIndexStore::default())).collect(),
            shown: BTreeMap::new(),
            ledger: Arc::new(Mutex::new(Ledger::new(disks, clusters > 1))),
            rotten: 1 + chance.below(NODES),
            chance,
            fails: BTreeSet::new(),
            stops: BTreeSet::new(),
            faults: BTreeMap::new(),
            watch: Watch::default(),
            files: Files::new(clusters),
            now: Duration::ZERO,
            trace: 0,
        }
    }

    /// Returns the places of all clusters.
    pub fn places(&self) -> std::ops::Range<u64> {
        0..self.nodes.len() as u64 / NODES
    }

    /// What happened so far, in a number.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    pub fn now(&self) -> Duration {
        self.now
    }

    /// Starts a node that is down.
    pub fn boot(&mut self, id: u64) {
        self.fails.remove(&id);
        self.stops.remove(&id);
        let shown: Shown = Arc::default();
        self.shown.insert(id, shown.clone());
        let files = &self.files;
        let shelf = self.shelves[&id].clone();
        let seed = self.chance.next();
        let host = self.nodes.get_mut(&id).expect("a node");
        // What was still to fail was to fail before.
        host.disk.heal();
        host.start(seed, |disk| files.main(id, disk, shelf, shown, self.ledger.clone()));
    }

    /// Makes an empty disk.
    pub fn new_disk(&mut self) -> SimDisk {
        new_disk(&mut self.chance)
    }

    /// Gives other disks to the nodes of the cluster at `place`, which are down.
    pub fn replace_disks(&mut self, place: u64, disks: Vec<SimDisk>) {
        lock(&self.ledger).disks.extend(disks.clone());
        for (id, disk) in relay::nodes_of(place).zip(disks) {
            self.nodes.get_mut(&id).expect("a node").disk = disk;
            self.shelves.insert(id, SimIndexStore::default());
        }
    }

    /// Gives another disk to node `id`, which is down.
    pub fn replace_disk(&mut self, id: u64, disk: SimDisk) {
        lock(&self.ledger).disks[id as usize - 1] = disk.clone();
        self.nodes.get_mut(&id).expect("a node").disk = disk;
    }

    /// Starts every node and every customer.
    pub fn boot_all(&mut self) {
        for id in 1..=self.nodes.len() as u64 {
            if !self.nodes[&id].is_up() {
                self.boot(id);
            }
        }
        for address in sites::addresses() {
            self.start_customer(address);
        }
    }

    /// Starts a customer's server, if it is down.
    pub fn start_customer(&mut self, address: IpAddr) {
        let host = self.others.get_mut(&address).expect("a customer");
        customers::start(host, address, self.chance.next(), self.ledger.clone());
    }

    /// Nothing is broken any more.
    pub fn heal(&mut self) {
        self.net.mend();
        // Some may have seen a sync fail that they are still to tell of, or be about to stop.
        for set in [std::mem::take(&mut self.fails), std::mem::take(&mut self.stops)] {
            set.into_iter().for_each(|id| self.kill(id, true));
        }
        for node in self.nodes.values_mut() {
            node.stopped_until = node.stopped_until.min(self.now + Duration::from_secs(10));
            node.disk.heal();
            node.disk.set_capacity(u64::MAX);
            node.disk.set_sync_time(Duration::from_micros(100), Duration::from_millis(2));
        }
        self.boot_all();
    }

    /// A node's process is killed.
    pub fn kill(&mut self, id: u64, with_power: bool) {
        self.shown.remove(&id);
        self.nodes.get_mut(&id).expect("a node").kill(with_power);
    }

    /// An operator gives a node an order, if it serves.
    pub fn order(&self, id: u64, order: Order) {
        let orders = self.shown.get(&id).and_then(|shown| lock(shown).orders.clone());
        if let Some(orders) = orders {
            drop(orders.send(order));
        }
    }

    /// Nodes that serve.
    pub fn running(&self) -> BTreeMap<u64, Running> {
        let running = self.shown.iter().filter_map(|(id, shown)| {
            let seen = lock(shown);
            Some((*id, seen.running.clone()?))
        });
        running.collect()
    }

    /// One step of time.
    pub fn step(&mut self) -> Result<(), String> {
        let step = self.step;
        for node in self.nodes.values_mut().chain(self.others.values_mut()) {
            node.step(self.now, step)?;
        }
        self.now += step;
        lock(&self.ledger).now = self.now;
        let mut over = Vec::new();
        let mut forked = Vec::new();
        for (id, shown) in &self.shown {
            let seen = lock(shown);
            // Who has to write before it can start may find no room for that; as it runs, that is no reason to end.
            let lacks_room = |why: &String| seen.running.is_none() && why.contains("no storage space");
            let has_failed = |why: &String| self.fails.contains(id) && why.contains("Input/output error");
            let may_end =
                seen.ended.as_ref().is_some_and(has_failed) || seen.ended.as_ref().is_some_and(lacks_room);
            if seen.has_given_way {
                forked.push(*id);
            } else if seen.has_stopped || seen.ended.is_some() && may_end {
                over.push(*id);
            } else if let Some(why) = &seen.ended {
                if let Some(dir) = std::env::var_os("HOLDFAST_SIM_DUMP") {
                    self.dump(*id, std::path::Path::new(&dir));
                }
                return Err(format!("node {id} ended at {:?}: {why}", self.now));
            }
        }
        over.into_iter().for_each(|id| self.kill(id, true));
        for id in forked {
            if lock(&self.ledger).restores.is_none() {
                return Err(format!("node {id} saw a fork at {:?}, although no disk went back", self.now));
            }
            *self.faults.entry("Fork".into()).or_default() += 1;
            self.kill(id, true);
            self.boot(id);
        }
        self.watch.look(&self.shown, &self.nodes, &mut lock(&self.ledger))?;
        if self.now.as_millis().is_multiple_of(100) {
            let applied = self.running().into_iter().map(|(id, node)| (id, *node.cluster.applied().borrow()));
            let applied: Vec<(u64, u64)> = applied.collect();
            let mails = lock(&self.ledger).mails.len();
            let seen = format!("{} {applied:?} {mails}", self.trace);
            self.trace = Chance(u64::from(crc32fast::hash(seen.as_bytes()))).next();
            if std::env::var_os("HOLDFAST_SIM_TRACE").is_some() {
                println!("{:?} {seen}", self.now);
            }
        }
        if let Some(panic) = PANIC.take() {
            return Err(format!("at {:?}: {panic}", self.now));
        }
        let ledger = lock(&self.ledger);
        match ledger.wrong.first() {
            Some(wrong) => Err(format!("at {:?}: {wrong}", self.now)),
            None => Ok(()),
        }
    }

    /// Writes what a node's log holds to a file, for whoever looks for a failure's cause.
    pub fn dump(&self, id: u64, dir: &std::path::Path) {
        let mut text = String::new();
        let mut each = |line| text += &format!("{line:?}\n");
        let dumped = holdfast_storage::log::dump::dump(&self.nodes[&id].disk, &Keyring::default(), &mut each);
        text += &format!("{dumped:?}\n");
        std::fs::write(dir.join(format!("node-{id}.dump")), text).unwrap();
    }

    pub fn go_on(&mut self, how_long: Duration) -> Result<(), String> {
        let until = self.now + how_long;
        while self.now < until {
            self.step()?;
        }
        Ok(())
    }

    /// Goes on until something is so.
    pub fn wait_until(
        &mut self,
        patience: Duration,
        what: &str,
        is_so: impl Fn(&World) -> bool,
    ) -> Result<(), String> {
        let until = self.now + patience;
        while self.now < until {
            self.go_on(Duration::from_millis(100))?;
            if is_so(self) {
                return Ok(());
            }
        }
        Err(format!("within {patience:?} there was not {what}: {}", describe(self)))
    }
}

/// Describes each node, for a failure's message.
pub fn describe(world: &World) -> String {
    let mut text = String::new();
    for (id, node) in world.running() {
        let (totals, routes) = {
            let queue = lock(&node.queue);
            (queue.totals(), queue.routes().len())
        };
        let host = &world.nodes[&id];
        let leader = host.within(world.now(), || (node.cluster.leader(), node.cluster.leading()));
        text += &format!("node {id}: {totals:?}, {routes} routes, leader and own term {leader:?}; ");
    }
    let down = world.nodes.iter().filter(|(_, host)| !host.is_up()).map(|(id, _)| *id);
    text + &format!("down: {:?}", down.collect::<Vec<u64>>())
}

impl Drop for World {
    fn drop(&mut self) {
        // What belongs to a process must go before it does.
        self.shown.clear();
    }
}
