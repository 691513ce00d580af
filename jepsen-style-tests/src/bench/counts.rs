//! Counts what nodes cost while no mail comes, and at 20 messages a second.
//!
//! Counts, unlike times, hardly grow on a loaded machine, so CI guards them too.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::meter::{figure, hardware};
use super::turns::with_default_storage;
use crate::fleet::{Fleet, Setup};
use crate::run::customer::Customer;
use crate::run::nodes::Nodes;
use crate::run::sender::{Client, message};
use crate::tools::{is_installed, wait_for};

const WINDOW: Duration = Duration::from_secs(2);
/// Polling shows in every window, while the work of a start or of an election shows only in some.
const WINDOWS: usize = 4;
const MESSAGES_A_SECOND: u32 = 20;
const MESSAGE_BYTES: usize = 75_000;

/// What all nodes together use.
#[derive(Debug)]
pub struct Cost {
    /// Syncs of the log.
    pub flushes: f64,
    /// Voluntary context switches.
    pub sleeps: f64,
    /// Kilobytes read from files.
    pub read_kb: f64,
}

/// The costs of a cluster or a fleet.
#[derive(Debug)]
pub struct Costs {
    /// For each second without mail.
    pub idle: Cost,
    /// For each message.
    pub mail: Cost,
}

/// Reads the number behind `name` in each of `files`. A thread may end meanwhile.
fn counts(files: impl Iterator<Item = PathBuf>, name: &str) -> BTreeMap<PathBuf, u64> {
    let count = |file: PathBuf| {
        let text = read_to_string(&file).ok()?;
        Some((file, text.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().unwrap()))
    };
    let counts = BTreeMap::from_iter(files.filter_map(count));
    assert!(!counts.is_empty(), "no process tells its {name}");
    counts
}

/// Returns the sleeps of each thread, and the bytes that each process has read.
fn sample(pids: &[u32]) -> [BTreeMap<PathBuf, u64>; 2] {
    let threads = pids.iter().flat_map(|pid| read_dir(format!("/proc/{pid}/task")).unwrap().flatten());
    [
        counts(threads.map(|thread| thread.path().join("status")), "voluntary_ctxt_switches:"),
        counts(pids.iter().map(|pid| format!("/proc/{pid}/io").into()), "rchar:"),
    ]
}

fn flushes(clusters: &[&Nodes]) -> f64 {
    let of_node = |nodes: &Nodes, id| {
        let metrics = nodes.metrics(id).unwrap();
        let count = metrics.lines().find_map(|it| it.strip_prefix("holdfast_sync_duration_seconds_count "));
        count.unwrap().parse::<f64>().unwrap()
    };
    clusters.iter().flat_map(|nodes| [1, 2, 3].map(|id| of_node(nodes, id))).sum()
}

/// Returns the lowest cost of several windows. The flushes are their mean, because asking for them wakes the nodes.
fn cost(clusters: &[&Nodes]) -> Cost {
    let pids = &Vec::from_iter(clusters.iter().flat_map(|nodes| [1, 2, 3].map(|id| nodes.pid(id).unwrap())));
    let mut lowest = Cost { flushes: 0.0, sleeps: f64::MAX, read_kb: f64::MAX };
    let first_asked = Instant::now();
    let flushes_before = flushes(clusters);
    for _ in 0..WINDOWS {
        let began = Instant::now();
        let before = sample(pids);
        std::thread::sleep(WINDOW);
        let after = sample(pids);
        let rate = |kind: usize| {
            let grown = after[kind].iter().map(|(file, count)| count - before[kind].get(file).unwrap_or(&0));
            grown.sum::<u64>() as f64 / began.elapsed().as_secs_f64()
        };
        lowest.sleeps = lowest.sleeps.min(rate(0));
        lowest.read_kb = lowest.read_kb.min(rate(1) / 1000.0);
    }
    let last_asked = Instant::now();
    lowest.flushes = (flushes(clusters) - flushes_before) / (last_asked - first_asked).as_secs_f64();
    lowest
}

/// Returns the cost of one message, while the nodes take turns in receiving them. Each has its own connection.
fn cost_of_mail(clusters: &[&Nodes], customer: &Customer) -> Cost {
    let addresses = Vec::from_iter((1..=3).flat_map(|id| clusters.iter().map(move |nodes| nodes.smtp(id))));
    let is_measured = AtomicBool::new(false);
    let send_all = || {
        let mut sent = 0;
        let mut due = Instant::now();
        for address in addresses.iter().cycle().take_while(|_| !is_measured.load(Ordering::Relaxed)) {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            // A sender that has fallen behind does not catch up.
            due = Instant::now() + Duration::from_secs(1) / MESSAGES_A_SECOND;
            let name = format!("m{sent}");
            let Ok(mut client) = Client::connect(1, address) else { continue };
            let id = client.transact(&name, &["ann"], &message(&name, MESSAGE_BYTES)).id;
            sent += usize::from(id.is_some());
        }
        sent
    };
    let (each_second, sent) = std::thread::scope(|scope| {
        let sender = scope.spawn(send_all);
        let each_second = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| cost(clusters)));
        is_measured.store(true, Ordering::Relaxed);
        (each_second.unwrap(), sender.join().unwrap())
    });
    assert!(sent > 0, "no message was accepted");
    wait_for("all mail", || customer.count() >= sent);
    let rate = f64::from(MESSAGES_A_SECOND);
    let Cost { flushes, sleeps, read_kb } = each_second;
    Cost { flushes: flushes / rate, sleeps: sleeps / rate, read_kb: read_kb / rate }
}

/// Measures a new cluster. It needs curl.
pub fn of_cluster() -> Costs {
    let customer = Customer::start();
    let nodes = Nodes::start_with(with_default_storage);
    nodes.route("test.example", customer.address());
    Costs { idle: cost(&[&nodes]), mail: cost_of_mail(&[&nodes], &customer) }
}

/// Measures a new fleet of three datacenters. It needs curl.
pub fn of_fleet() -> Costs {
    let names = ["ams", "fra", "lon"];
    let customer = Customer::start();
    let setup = Setup::new(&names).without_relays().with_edit(|_, id, text| with_default_storage(id, text));
    let fleet = Fleet::start_with(setup);
    fleet.route("test.example", customer.address());
    let clusters = names.map(|name| fleet.nodes(name));
    Costs { idle: cost(&clusters), mail: cost_of_mail(&clusters, &customer) }
}

/// Measures both, and prints the table.
///
/// # Errors
/// If curl is missing.
pub fn run() -> Result<(), String> {
    is_installed("curl").ok_or("it needs curl; install it with `apt install curl`")?;
    let row = |title: String, cost: Cost| {
        println!("| {title} | {} |", [cost.flushes, cost.sleeps, cost.read_kb].map(figure).join(" | "));
    };
    println!("| | Flushes | Sleeps | kB read |\n| --- | --- | --- | --- |");
    for (name, costs) in [("cluster", of_cluster()), ("fleet", of_fleet())] {
        row(format!("An idle {name}, each second"), costs.idle);
        row(format!("A {name}, each message"), costs.mail);
    }
    println!("\nOn {}.", hardware());
    Ok(())
}
