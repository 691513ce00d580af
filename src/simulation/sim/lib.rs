//! Simulation: whole nodes in one process, with simulated disks, links, clocks and peers. One seed
//! decides the run: load under faults, healing, then a verdict.
//!
//! | files | job |
//! | --- | --- |
//! | `host`, `world`, `chance` | machines, network, time and randomness |
//! | `relay`, `clients`, `customers`, `services`, `sites` | the processes and their addresses |
//! | `record_writers`, `submitters`, `judged_mail`, `operator` | those who act on a node |
//! | `nemesis`, `hold`, `restores` | random faults; faults at a chosen moment; disks that go back in time |
//! | `mail`, `watch`, `succession`, `judge` | the evidence and its checks |
//! | `fleet`, `datacenters` | three clusters under the faults of datacenters; their evidence |
//! | `matrix` | parts that half work: each part, each way to fail, each place |
//!
//! The scenarios lie beside this folder, in `quick`, `long` and `release`.
#![cfg(feature = "sim")]
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]
#![allow(missing_docs, reason = "only this package's tests use it")]
#![expect(clippy::disallowed_methods, reason = "the test reads its environment and runs itself")]

pub mod chance;
pub mod clients;
pub mod customers;
pub mod datacenters;
pub mod fleet;
pub mod hold;
pub mod host;
pub mod judge;
pub mod judged_mail;
pub mod mail;
pub mod matrix;
pub mod nemesis;
pub mod operator;
pub mod record_writers;
pub mod relay;
pub mod restores;
pub mod services;
pub mod sites;
pub mod submitters;
pub mod succession;
pub mod watch;
pub mod world;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub use chance::Chance;
use world::World;

/// What happens to a world under load.
type Script = Box<dyn FnOnce(&mut World) -> Result<(), String> + Send>;

/// Runs to the end: load, whatever the script says, healing, judgement.
fn run(seed: u64, script: Script) -> Result<judge::Summary, String> {
    let began = Instant::now();
    let mut world = World::new(seed);
    world.boot_all();
    world.wait_until(Duration::from_secs(60), "a leader and routes", judge::is_ready)?;
    clients::start(&mut world);
    script(&mut world)?;
    clients::stop(&world);
    world.heal();
    world.wait_until(Duration::from_secs(300), "an empty queue everywhere", judge::is_settled)?;
    clients::probe(&mut world)?;
    world.wait_until(Duration::from_secs(30), "an empty queue everywhere", judge::is_settled)?;
    // What was settled last is erased.
    world.go_on(Duration::from_secs(15))?;
    Ok(judge::judge(&world)?.took(world.now(), began.elapsed(), world.trace()).printed(&world))
}

/// The same on a thread of its own: all that is random there follows from the seed.
pub fn play(
    seed: u64,
    script: impl FnOnce(&mut World) -> Result<(), String> + Send + 'static,
) -> Result<judge::Summary, String> {
    seeded(seed, move || run(seed, Box::new(script)))
}

/// Runs `run` on a thread whose randomness follows from `seed`.
pub fn seeded<T: Send + 'static>(
    seed: u64,
    run: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    if std::env::var_os("HOLDFAST_SIM_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_env("HOLDFAST_SIM_LOG");
        let log = tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false);
        // Another schedule of this process may have been first.
        drop(log.try_init());
    }
    let run = move || {
        stay_on_this_core();
        holdfast_seeded::follow(seed);
        world::note_panics();
        run()
    };
    std::thread::spawn(run).join().unwrap_or_else(|_| Err("it panicked".into()))
}

/// Keeps this thread and those that it starts on one core. They take turns, and waking another core is slow.
fn stay_on_this_core() {
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(rustix::thread::sched_getcpu());
    if let Err(e) = rustix::thread::sched_setaffinity(None, &cores) {
        eprintln!("staying on one core: {e}; this takes longer");
    }
}

/// How cargo is told of the profile that this was built with: another one has other checks.
pub fn profile() -> &'static str {
    let own = std::env::current_exe().unwrap_or_default();
    let is_simulation = own.iter().any(|part| part == "simulation");
    if is_simulation { "--profile simulation " } else { "" }
}

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// The seed of `cargo suite`, which only its `--seed` and `--explore` change.
fn suite_seed() -> u64 {
    number("HOLDFAST_SUITE_SEED").unwrap_or(1)
}

/// The seed of a test that runs only one: `HOLDFAST_SEED`, or else the suite's.
pub fn single_seed() -> u64 {
    number("HOLDFAST_SEED").unwrap_or_else(suite_seed)
}

/// The first of a million seeds that no other seed of the suite leads to.
pub fn first_seed() -> u64 {
    suite_seed() * 1_000_000
}

/// Runs a seed in a process of its own. Whether all was well, and what it said of the seed.
pub fn run_apart(test: &str, seed: u64, faults: Duration) -> (bool, String) {
    let ran = std::process::Command::new(std::env::current_exe().expect("this is a program"))
        .args(["--nocapture", "--exact", test])
        .env("HOLDFAST_SEED", seed.to_string())
        .env("HOLDFAST_SECONDS", faults.as_secs().to_string())
        .output()
        .expect("it starts once more");
    let text = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    let own = ["counts ", "seed "].iter().filter_map(|word| text.find(word)).min().unwrap_or(0);
    let lines: Vec<&str> = text[own..].lines().take(if ran.status.success() { 2 } else { 6 }).collect();
    (ran.status.success(), lines.join("\n"))
}

/// What counts of several seeds are together: a line of `what=count` of each.
fn add_up(totals: &mut BTreeMap<String, u64>, said: &str) {
    let lines = said.lines().filter_map(|line| line.strip_prefix("counts "));
    for (what, count) in lines.flat_map(|line| line.split(' ')).filter_map(|word| word.split_once('=')) {
        *totals.entry(what.to_string()).or_default() += count.parse::<u64>().unwrap_or(0);
    }
}

/// Runs seeds on all cores. How many of them were not well.
pub fn run_seeds(test: &str, seeds: std::ops::Range<u64>, faults: Duration) -> u64 {
    let began = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let bad = AtomicU64::new(0);
    let totals = Mutex::new(BTreeMap::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            let next = &next;
            let bad = &bad;
            let totals = &totals;
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let (is_well, said) = run_apart(test, seed, faults);
                    said.lines()
                        .filter(|line| !line.starts_with("counts "))
                        .for_each(|line| println!("{line}"));
                    add_up(&mut holdfast_base::sync::lock(totals), &said);
                    bad.fetch_add(u64::from(!is_well), Ordering::Relaxed);
                }
            });
        }
    });
    let totals = totals.into_inner().unwrap_or_default();
    let simulated_s = totals.get("simulated_ms").copied().unwrap_or(0) / 1000;
    let speed = simulated_s as f64 / began.elapsed().as_secs_f64() / cores as f64;
    println!(
        "all of them: {totals:?}; {simulated_s} simulated seconds, {speed:.0} for each second of a core"
    );
    bad.into_inner()
}
