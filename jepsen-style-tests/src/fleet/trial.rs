//! A fleet under load, with the history of all that senders, destinations and nodes saw.
//!
//! `run --fleet` sends 100 messages a second to nine nodes. A fifth of them wait for a server that
//! is down, some bounce, and most faults coincide with messages of 10 MiB. With namespaces and tap
//! devices each datacenter has its own network, at round trips of 8, 70 and 70 ms. Otherwise all
//! nodes run on loopback, behind relays that can cut a link.
//!
//! Only senders to the struck datacenter may see an error, and none when only a link is cut. Nobody
//! may see a 5yz. No message or notice may be lost, each 250 must name another datacenter in
//! `copies=` or follow the hand-off, each cluster's counters must add up, and no body may remain in
//! any data directory. A valid run also needs evidence: the other datacenters took mail during each
//! fault, and mail was adopted after each takeover.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use serde_json::Value;

use super::datacenters::{Fleet, polled};
use super::nemesis::Nemesis;
use super::setup::Setup;
use crate::checkers::ERASE_WITHIN;
use crate::checkers::evidence::{canaries, left, read_fleet_logs};
use crate::checkers::fleet::LARGE;
use crate::checkers::history::{Event, Fault, History, What};
use crate::folder::{Options, keep_history};
use crate::machines::hosts;
use crate::random::Random;
use crate::run::customer::Customer;
use crate::run::probe;
use crate::run::record::Record;
use crate::run::sender::{Client, message};
use crate::run::watcher::take_all;
use crate::run::workload::{Senders, Workload, without_domains};
use crate::tools::PATIENCE;

/// The datacenters of a run.
pub const NAMES: [&str; 3] = ["la", "lv", "ny"];
/// Their round trips in milliseconds, where they have namespaces.
pub const ROUND_TRIPS_MS: [u64; 3] = [8, 70, 70];

/// What the senders of a fleet do.
pub const WORKLOAD: Workload = Workload {
    name: "fleet",
    about: "2 to 700 KB to all nine nodes; a fifth waits for its destination, and some bounces",
    rate: 100,
    clients: 2,
    is_mixed: false,
    has_pauses: false,
    is_away: false,
    by_postfix: false,
    has_waiting: true,
};

/// The servers to which a fleet delivers.
struct Destinations {
    customer: Customer,
    /// Down, except between two faults and at the end.
    away: Customer,
    senders_own: Customer,
}

/// A fleet, its senders and its destinations.
pub struct Trial {
    /// The clusters.
    pub fleet: Fleet,
    pub(super) random: Random,
    pub(crate) record: Record,
    epoch: SystemTime,
    destinations: Arc<Destinations>,
    senders: Senders,
    stop: Arc<AtomicBool>,
    collector: Option<JoinHandle<()>>,
    /// The threads that send large messages, and their number so far.
    large: (Vec<JoinHandle<()>>, u64),
    /// The newest fault.
    fault: Option<Fault>,
}

impl Trial {
    /// Routes three domains to servers of its own, and sends `rate` messages a second over all nodes.
    pub fn start(fleet: Fleet, rate: u64, seed: u64) -> Trial {
        let server = |domain| {
            let server = Customer::start_at(&format!("{}:0", fleet.outside()));
            fleet.route(domain, server.address());
            server
        };
        let customer = server("test.example");
        let away = server("away.example");
        let senders_own = server("client.test.example");
        away.set_down(true);
        let destinations = Arc::new(Destinations { customer, away, senders_own });
        let record = Record::new();
        let epoch = SystemTime::now();
        let stop = Arc::<AtomicBool>::default();
        let collector = {
            let to = destinations.clone();
            let record = record.clone();
            let stop = stop.clone();
            std::thread::spawn(move || take_all(&[&to.customer, &to.away], &to.senders_own, &record, &stop))
        };
        let mut random = Random::new(seed);
        let addresses = fleet.addresses();
        // All clients together are as many for one cluster as for three.
        let workload = Workload { rate, clients: 9 * WORKLOAD.clients / addresses.len() as u64, ..WORKLOAD };
        let senders = Senders::start(workload, &addresses, &mut random, &record);
        let collector = Some(collector);
        let large = (Vec::new(), 0);
        Trial { fleet, random, record, epoch, destinations, senders, stop, collector, large, fault: None }
    }

    /// Lets a nemesis strike `victim`, and waits until the fleet is well. Returns false if it never is.
    pub fn inflict(&mut self, nemesis: &Nemesis, victim: &str) -> bool {
        let other = self.fleet.names().into_iter().rfind(|name| name != victim).expect("a second datacenter");
        self.inflict_and_mend_at(nemesis, victim, &other)
    }

    /// Does the same, with the operator's commands at the cluster `other`.
    pub(crate) fn inflict_and_mend_at(&mut self, nemesis: &Nemesis, victim: &str, other: &str) -> bool {
        self.destinations.away.set_down(true);
        self.pause(1_500, 3_000);
        let number = self.fault.take().map_or(1, |last| last.number + 1);
        let name = nemesis.name.into();
        self.fault =
            Some(Fault { number, nemesis: name, begins: true, nodes: Vec::new(), what: String::new() });
        (nemesis.act)(self, victim, other);
        self.end_outage();
        let health = self.fleet.becomes_well(PATIENCE);
        if let Err(why) = &health {
            eprintln!("the fleet is not well after {}; {why}", nemesis.name);
            self.record.note(What::Healed { took: None });
        } else {
            self.fleet.wait_takes(victim, "r@test.example");
        }
        self.note_ends_and_balances();
        self.fault
            .iter()
            .for_each(|fault| self.record.note(What::Fault(Fault { begins: false, ..fault.clone() })));
        health.is_ok()
    }

    /// Notes that the fault begins now. Clients of the nodes of `struck` may see it.
    pub(super) fn begin(&mut self, struck: &[impl AsRef<str>], what: String) {
        let Some(fault) = &mut self.fault else { return };
        eprintln!("{:>7} ms  {}: {what}", self.record.now(), fault.nemesis);
        fault.nodes =
            struck.iter().flat_map(|name| [1, 2, 3].map(|id| self.fleet.number(name.as_ref(), id))).collect();
        fault.what = what;
        self.record.note(What::Fault(fault.clone()));
    }

    /// Lets the server of the waiting mail return.
    pub(super) fn end_outage(&self) {
        self.destinations.away.set_down(false);
    }

    /// Waits until each cluster that the fault spares has taken a message, and notes that the mending begins.
    pub(super) fn hold(&mut self) {
        let struck = self.fault.as_ref().map(|fault| fault.nodes.clone()).unwrap_or_default();
        for name in self.fleet.names() {
            if !struck.contains(&self.fleet.number(&name, 1)) {
                drop(self.send(&name, "r", 2_000).join());
            }
        }
        self.record.note(What::Away { nodes: Vec::new() });
    }

    /// Lets mail flow for a random time between two numbers of milliseconds.
    pub(super) fn pause(&mut self, from_ms: u64, to_ms: u64) {
        std::thread::sleep(Duration::from_millis(self.random.within(from_ms, to_ms)));
    }

    /// Sends 10 MiB to a datacenter, and waits for the reply.
    pub(super) fn send_large(&mut self, at: &str, recipient: &'static str) {
        drop(self.send(at, recipient, LARGE).join());
    }

    /// Begins to send 10 MiB to a datacenter.
    pub(super) fn begin_large(&mut self, at: &str) {
        let sending = self.send(at, "r", LARGE);
        self.large.0.push(sending);
    }

    fn send(&mut self, at: &str, recipient: &'static str, bytes: usize) -> JoinHandle<()> {
        self.large.1 += 1;
        let name = format!("extra{}", self.large.1);
        let id = self.random.within(1, 4);
        let node = self.fleet.number(at, id);
        let address = self.fleet.nodes(at).smtp(id);
        let octets = message(&name, bytes);
        let record = self.record.clone();
        std::thread::spawn(move || {
            let Ok(mut client) = Client::connect(node, &address) else { return };
            let began = record.now();
            let opened = client.open_from(&name, &name, &[recipient], &octets);
            let sent = opened.map_or_else(|sent| *sent, |open| client.finish(open));
            record.note(What::Sent { began, dot: None, sent: without_domains(sent) });
        })
    }

    fn note_ends_and_balances(&mut self) {
        for name in self.fleet.names() {
            for id in 1..=3 {
                let nodes = self.fleet.nodes_mut(&name);
                if nodes.pid(id).is_some() && !nodes.is_running(id) {
                    let status = nodes.wait_exit(id, PATIENCE);
                    self.record.note(What::Ended { node: self.fleet.number(&name, id), status });
                }
            }
            let balance =
                self.fleet.nodes(&name).status().and_then(|status| balance(&name, &status["queue"]));
            balance.into_iter().for_each(|balance| self.record.note(balance));
        }
    }

    /// Ends the load, lets everything be delivered and erased, and searches all nodes.
    pub fn finish(&mut self) -> History {
        self.senders.stop();
        self.large.0.drain(..).for_each(|sending| drop(sending.join()));
        self.end_outage();
        self.fleet.addresses().iter().for_each(|(node, address)| probe(*node, address, &self.record));
        let names = self.fleet.names();
        polled(PATIENCE, || {
            names.iter().for_each(|name| self.fleet.nodes(name).return_rejected());
            names.iter().all(|name| self.fleet.nodes(name).queued().unwrap_or(0) == 0)
        });
        std::thread::sleep(Duration::from_millis(ERASE_WITHIN + 2_000));
        self.note_ends_and_balances();
        let mut waiting = BTreeSet::new();
        for own in names.iter().filter_map(|name| left(self.fleet.nodes(name))) {
            self.record.note(What::Left { names: own.iter().cloned().collect() });
            waiting.extend(own);
        }
        for (name, id) in names.iter().flat_map(|name| [1, 2, 3].map(|id| (name, id))) {
            let mut found = BTreeSet::new();
            if canaries(&self.fleet.nodes(name).data(id), &mut found).is_ok() {
                let found = found.difference(&waiting).cloned().collect();
                self.record.note(What::Searched { node: self.fleet.number(name, id), found });
            }
        }
        self.stop_collecting();
        for (name, nodes) in self.fleet.all_clusters() {
            read_fleet_logs(nodes, self.fleet.number(name, 0), self.epoch, &self.record);
        }
        let first = Event { at: 0, what: What::Fleet { datacenters: names } };
        History { events: std::iter::once(first).chain(self.record.finish()).collect() }
    }

    fn stop_collecting(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        self.collector.take().into_iter().for_each(|collector| drop(collector.join()));
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        // Clients of a frozen node would wait for a minute.
        self.fleet.names().iter().for_each(|name| self.fleet.kill(name));
        self.senders.stop();
        self.stop_collecting();
    }
}

/// Reads the counters in the `queue` of a cluster's status.
fn balance(datacenter: &str, queue: &Value) -> Option<What> {
    let sum = |names: &[&str]| names.iter().filter_map(|name| queue["totals"][name].as_u64()).sum::<u64>();
    let settled =
        sum(&["handed_off", "bounced", "removed", "withdrawn", "ceded", "discarded", "quarantined"]);
    let entered = sum(&["accepted", "adopted"]);
    let accounted = queue["messages"].as_u64()? + settled;
    queue["totals"].is_object().then(|| What::Balance { datacenter: datacenter.into(), entered, accounted })
}

/// One run: each nemesis strikes a random datacenter, until the time is over and each was there. Keeps
/// history, options and logs in `folder`.
pub fn run(options: &Options, nemeses: &[Nemesis], folder: &Path) -> History {
    let setup = Setup::new(&NAMES);
    let setup = if hosts::is_inside() { setup.apart(ROUND_TRIPS_MS) } else { setup };
    let rate = options.fleet_rate.unwrap_or(WORKLOAD.rate);
    let mut trial = Trial::start(Fleet::start_with(setup), rate, options.seed);
    let until = Instant::now() + Duration::from_secs(options.seconds);
    for (turn, nemesis) in nemeses.iter().cycle().enumerate() {
        let victim = *trial.random.pick(&NAMES);
        if (turn >= nemeses.len() && Instant::now() >= until) || !trial.inflict(nemesis, victim) {
            break;
        }
    }
    std::thread::sleep(until.saturating_duration_since(Instant::now()));
    let history = trial.finish();
    keep_history(folder, options, &history);
    trial.fleet.keep_logs(folder).expect("the files of the run");
    history
}
