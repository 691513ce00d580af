//! What nodes cost while no mail comes. Counts, unlike times, hardly grow on a loaded machine.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;

const WINDOW: Duration = Duration::from_secs(2);
/// Polling shows in every window, while the work of a start or of an election shows only in some.
const WINDOWS: usize = 4;

/// What all nodes together use in a second.
#[derive(Debug)]
struct Cost {
    /// Voluntary context switches.
    sleeps: f64,
    read_kb: f64,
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

/// Returns the lowest cost of several windows.
fn idle_cost(pids: &[u32]) -> Cost {
    let mut lowest = Cost { sleeps: f64::MAX, read_kb: f64::MAX };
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
    println!("{lowest:.0?}");
    lowest
}

fn pids(nodes: &Nodes) -> [u32; 3] {
    [1, 2, 3].map(|id| nodes.pid(id).unwrap())
}

#[test]
fn an_idle_cluster_seldom_wakes_and_reads_little() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let cost = idle_cost(&pids(&nodes));
    assert!(cost.sleeps <= 600.0 && cost.read_kb <= 300.0, "{cost:?}");
}

#[test]
fn an_idle_fleet_seldom_wakes_and_reads_little() {
    let names = ["ams", "fra", "lon"];
    let fleet = Fleet::start_with(Setup::new(&names).without_relays());
    let cost = idle_cost(&names.map(|name| pids(fleet.nodes(name))).concat());
    assert!(cost.sleeps <= 2200.0 && cost.read_kb <= 900.0, "{cost:?}");
}
