//! Simulation: whole nodes in one process, with simulated disks, links, clocks and peers. One seed
//! decides the run: load under faults, healing, then a verdict.
//!
//! | files | job |
//! | --- | --- |
//! | `host`, `world`, `chance` | machines, network, time and randomness |
//! | `relay`, `clients`, `customers`, `record_writers`, `submitters`, `judged_mail`, `sites` | the processes and their addresses |
//! | `nemesis`, `schedules`, `handoffs`, `outgoing`, `quarantine`, `models`, `hold` | random faults and fixed scenarios |
//! | `mail`, `watch`, `succession`, `judge` | the evidence and its checks |
//! | `fleet`, `datacenters` | three clusters under the faults of datacenters; their evidence |
//! | `cost` | the instructions and the traffic that a message takes |
#![expect(clippy::disallowed_methods, reason = "the test reads its environment and runs itself")]

mod chance;
mod clients;
mod cost;
mod customers;
mod datacenters;
mod fleet;
mod handoffs;
mod hold;
mod host;
mod judge;
mod judged_mail;
mod mail;
mod models;
mod nemesis;
mod outgoing;
mod quarantine;
mod record_writers;
mod relay;
mod schedules;
mod sites;
mod submitters;
mod succession;
mod watch;
mod world;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub(crate) use chance::Chance;
use world::World;

const TEST: &str = "testing::sim::p1_whatever_is_broken_no_mail_is_lost";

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
fn play(
    seed: u64,
    script: impl FnOnce(&mut World) -> Result<(), String> + Send + 'static,
) -> Result<judge::Summary, String> {
    seeded(seed, move || run(seed, Box::new(script)))
}

/// Runs `run` on a thread whose randomness follows from `seed`.
fn seeded(
    seed: u64,
    run: impl FnOnce() -> Result<judge::Summary, String> + Send + 'static,
) -> Result<judge::Summary, String> {
    if std::env::var_os("HOLDFAST_SIM_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_env("HOLDFAST_SIM_LOG");
        let log = tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false);
        // Another schedule of this process may have been first.
        drop(log.try_init());
    }
    let run = move || {
        holdfast_seeded::follow(seed);
        world::note_panics();
        run()
    };
    std::thread::spawn(run).join().unwrap_or_else(|_| Err("it panicked".into()))
}

/// From now on this thread and those that it starts run on one core: they take turns, and nobody is to be woken on another.
fn stay_on(core: usize) {
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(core);
    if let Err(e) = rustix::thread::sched_setaffinity(None, &cores) {
        eprintln!("core {core}: {e}; this takes longer");
    }
}

/// How cargo is told of the profile that this was built with: another one has other checks.
fn profile() -> &'static str {
    let own = std::env::current_exe().unwrap_or_default();
    let is_simulation = own.iter().any(|part| part == "simulation");
    if is_simulation { "--profile simulation " } else { "" }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// The seed of `cargo suite`, which only its `--seed` and `--explore` change.
fn suite_seed() -> u64 {
    number("HOLDFAST_SUITE_SEED").unwrap_or(1)
}

/// The seed of a test that runs only one: `HOLDFAST_SEED`, or else the suite's.
pub(crate) fn single_seed() -> u64 {
    number("HOLDFAST_SEED").unwrap_or_else(suite_seed)
}

/// The first of a million seeds that no other seed of the suite leads to.
fn first_seed() -> u64 {
    suite_seed() * 1_000_000
}

/// Runs a seed in a process of its own, on one core. Whether all was well, and what it said of the seed.
fn run_apart(test: &str, seed: u64, faults: Duration, core: usize) -> (bool, String) {
    let ran = std::process::Command::new(std::env::current_exe().expect("this is a program"))
        .args(["--nocapture", "--exact", test])
        .env("HOLDFAST_SEED", seed.to_string())
        .env("HOLDFAST_SECONDS", faults.as_secs().to_string())
        .env("HOLDFAST_CORE", core.to_string())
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
fn run_seeds(test: &str, seeds: std::ops::Range<u64>, faults: Duration) -> u64 {
    let began = Instant::now();
    let (next, bad) = (AtomicU64::new(seeds.start), AtomicU64::new(0));
    let totals = Mutex::new(BTreeMap::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for core in 0..cores {
            let (next, bad, totals) = (&next, &bad, &totals);
            scope.spawn(move || {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let (is_well, said) = run_apart(test, seed, faults, core);
                    said.lines()
                        .filter(|line| !line.starts_with("counts "))
                        .for_each(|line| println!("{line}"));
                    add_up(&mut holdfast_relay::sync::lock(totals), &said);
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

/// P1, P2, P3, P6 and P7 of whole nodes, whatever breaks. `HOLDFAST_SEEDS` is how many seeds are run, `HOLDFAST_SEED` is one alone,
/// `HOLDFAST_SECONDS` how long faults last in each.
#[test]
fn p1_whatever_is_broken_no_mail_is_lost() {
    let faults = Duration::from_secs(number("HOLDFAST_SECONDS").unwrap_or(60));
    let Some(seed) = number("HOLDFAST_SEED") else {
        let first = first_seed();
        let seeds = number("HOLDFAST_SEEDS").unwrap_or(2);
        assert_eq!(run_seeds(TEST, first..first + seeds, faults), 0, "seeds that were not well: see above");
        return;
    };
    if let Some(core) = number("HOLDFAST_CORE") {
        stay_on(core as usize);
    }
    let script = move |world: &mut World| {
        holdfast_relay::sync::lock(&world.ledger).writes_records = true;
        holdfast_relay::sync::lock(&world.ledger).judges_mail = true;
        nemesis::torment(world, faults)
    };
    match play(seed, script) {
        Ok(summary) => println!("seed {seed}: {summary}"),
        Err(why) => panic!(
            "seed {seed}: {why}\nagain: HOLDFAST_SEED={seed} HOLDFAST_SECONDS={} cargo suite {}--no-capture \
             p1_whatever_is_broken",
            faults.as_secs(),
            profile()
        ),
    }
}

/// What a seed does it does again: whoever looks for a failure's cause sees it as often as he likes.
#[test]
fn a_seed_is_a_schedule() {
    let run = || {
        let (is_well, said) = run_apart(TEST, 7, Duration::from_secs(15), 0);
        assert!(is_well, "{said}");
        let trace = said.split("trace ").nth(1).and_then(|rest| rest.get(..16)).map(str::to_owned);
        trace.expect("it tells its trace")
    };
    assert_eq!(run(), run());
}
