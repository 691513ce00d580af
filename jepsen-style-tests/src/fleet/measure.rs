//! Measures a fleet of nine nodes, and prints each figure beside its target.
//!
//! All rows but `rate` and `cells` need namespaces and tap devices.
//!
//! The command exits with 1 if a target is missed. Each row has a new fleet. All frames between
//! datacenters pass through the harness, on the same cores.
//!
//! | row | method |
//! | --- | --- |
//! | `destroy` | The nemesis `burn`, again and again in one fleet. A random cluster holds 10 MiB and is receiving 10 MiB more when its nodes are killed and its disks emptied. It is taken over, removed and added anew. The run is judged like any other. |
//! | `reply` | The median time from the final dot to the 250 in each datacenter, less that of one cluster under the same load. The first 2 s are left out. |
//! | `erasure` | From the destination's receipt of a message to the last `erased` line for it on any node. Mail that waited is left out. |
//! | `rate` | `holdfast bench send` relays 4 KiB over 180 connections on loopback, by turns through one cluster and through three. The best of three turns counts. |
//! | `take-over` | One cluster is filled with messages of 1 KiB, becomes a fleet, and is destroyed. The first time runs from the start of `fleet take-over`. The others run from the heir's line `fleet: closed epoch` to the first delivery, and to the end of the command. |
//! | `list` | A fleet of two is filled as for `take-over`. Under load, the keeper changes its leader; the time runs until the home's line `fleet: compared`. |
//! | `cells` | A fleet of two datacenters on loopback grows from one cell to three. A control group holds each node to `--cpu-percent` of a core. At each size, 96 connections for each cell relay `--messages` messages of 4 KiB for each cell, three times; the medians count. CPU is that of all nodes, and bytes are all that cross the loopback interface. Needs root. |
//! | `availability` | Random faults strike one datacenter at a time, with probes and automatic takeovers. The run is judged like any other, and `fleet availability` must show no gap. One disk that stalls stops all nine nodes, so set `TMPDIR` to a tmpfs on a busy machine. |

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use super::datacenters::{Fleet, polled};
use super::setup::Setup;
use super::trial::{NAMES, ROUND_TRIPS_MS, Trial};
use super::{nemesis, scaling};
use crate::bench::load::Load;
use crate::checkers::evidence::milliseconds;
use crate::checkers::fleet::datacenter_of;
use crate::checkers::history::{History, Outcome, What};
use crate::checkers::report::{part, summary};
use crate::checkers::verdict::{self, Answer, Judgement};
use crate::folder::{self, keep_history};
use crate::run::customer::Customer;
use crate::tools::{PATIENCE, free_port};

/// The longest wait for a long queue to be copied, listed or adopted.
const BULK_PATIENCE: Duration = Duration::from_secs(1_800);
/// The first milliseconds of a load, in which connections open.
const WARM_UP_MS: u64 = 2_000;
/// The silence after which `availability` lets a datacenter be taken over.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(20);

/// What is measured.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Row {
    /// A cluster is destroyed at a random moment, --rounds times
    Destroy,
    /// The final reply, above that of one cluster
    Reply,
    /// The time from settlement to erasure on all nodes
    Erasure,
    /// The highest rate without delays, against one cluster's
    Rate,
    /// The takeover of --waiting messages
    TakeOver,
    /// A full list of --copies copies, while mail flows
    List,
    /// --minutes of faults, one datacenter at a time, with nobody to take over by hand
    Availability,
    /// The highest rate of one, two and three cells, with --cpu-percent for each node
    Cells,
}

/// The options of `fleet`.
#[derive(clap::Args)]
pub struct Options {
    /// The rows to measure
    #[arg(long, value_delimiter = ',', default_value = "reply,erasure,rate,take-over,destroy,list")]
    rows: Vec<Row>,
    /// Clusters that `destroy` destroys
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=200))]
    rounds: u64,
    /// Messages a second over all nodes, in `destroy`, `reply`, `erasure`, `list` and `availability`
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Length of each load of `reply` and `erasure`
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(3..))]
    seconds: u64,
    /// Messages of each of the three turns of `rate`; in `cells`, for each cell
    #[arg(long, default_value_t = 10_000)]
    messages: u64,
    /// Messages that `take-over` adopts
    #[arg(long, default_value_t = 100_000)]
    waiting: u64,
    /// Copies that `list` lists
    #[arg(long, default_value_t = 1_000_000)]
    copies: u64,
    /// Length of `availability`
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    /// The part of a core that each node gets in `cells`
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(2..=400))]
    cpu_percent: u32,
    /// What chances are taken from
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Keeps the histories and logs of `destroy`, `reply` and `availability`
    #[arg(long, default_value = "target/runs")]
    dir: PathBuf,
}

/// The table so far.
#[derive(Default)]
pub(super) struct Table {
    misses: usize,
}

impl Table {
    pub(super) fn row(&mut self, what: &str, measured: &str, target: &str, is_met: bool) {
        println!("| {what} | {measured} | {target} | {} |", if is_met { "yes" } else { "**no**" });
        self.misses += usize::from(!is_met);
    }

    /// Adds a time that may be `target_ms` at most.
    fn time(&mut self, what: &str, ms: Option<u64>, target_ms: u64) {
        let measured = ms.map_or("not seen".into(), |ms| format!("{:.2} s", ms as f64 / 1000.0));
        self.row(what, &measured, &format!("{} s", target_ms / 1000), ms.is_some_and(|ms| ms <= target_ms));
    }
}

/// Measures the chosen rows. Returns true if all met their targets.
///
/// # Errors
/// If a load did not get through.
pub fn run(options: &Options) -> Result<bool, String> {
    crate::machines::hosts::run("ip link set lo up").map_err(|why| format!("no loopback: {why}"))?;
    let mut table = Table::default();
    println!("| Test | Measured | Target | Met |\n| --- | --- | --- | --- |");
    let mut steady = None;
    for row in &options.rows {
        match row {
            Row::Destroy => destroy(options, &mut table),
            Row::Reply => reply(options, steady.get_or_insert_with(|| steady_load(options)), &mut table),
            Row::Erasure => erasure(options, steady.get_or_insert_with(|| steady_load(options)), &mut table),
            Row::Rate => rate(options, &mut table)?,
            Row::TakeOver => take_over(options, &mut table)?,
            Row::List => list(options, &mut table)?,
            Row::Availability => availability(options, &mut table)?,
            Row::Cells => scaling::measure(options.cpu_percent, options.messages, &mut table)?,
        }
    }
    Ok(table.misses == 0)
}

/// Datacenters with the default settings of queue and storage. Only retries are quicker.
fn setup(names: &[&str]) -> Setup {
    with_defaults(Setup::new(names))
}

pub(super) fn with_defaults(setup: Setup) -> Setup {
    setup.with_edit(|_, _, text| {
        let is_kept = |line: &&str| {
            !["young_horizon", "segment_bytes", "accept_timeout"].iter().any(|key| line.starts_with(key))
        };
        text.split_inclusive('\n').filter(is_kept).collect()
    })
}

/// Ends a trial, and keeps it in a folder that `judge` reads.
fn keep(options: &Options, name: &str, nemeses: &[String], mut trial: Trial) -> History {
    let history = trial.finish();
    let folder = options.dir.join(format!("fleet-{name}"));
    let workload = "fleet".into();
    let nemeses = nemeses.into();
    let fleet_rate = Some(options.rate);
    let seconds = history.events.last().map_or(0, |event| event.at / 1000);
    let run = folder::Options { workload, nemeses, seconds, seed: options.seed, loopback: false, fleet_rate };
    keep_history(&folder, &run, &history);
    trial.fleet.keep_logs(&folder).expect("the files of the run");
    history
}

/// Judges a history, and prints what is wrong with it.
fn judge(history: &History, nemeses: &[String]) -> Judgement {
    let judgement = verdict::judge(history, nemeses);
    eprintln!("{}", summary(&judgement));
    for offence in judgement.offences.iter().take(20) {
        eprintln!("{} {} ms {} {}", offence.promise, offence.at, offence.whom, offence.what);
    }
    judgement.conditions.iter().filter(|it| !it.is_met).for_each(|it| eprintln!("not seen: {}", it.what));
    judgement
}

fn availability(options: &Options, table: &mut Table) -> Result<(), String> {
    let setup = setup(&NAMES).apart(ROUND_TRIPS_MS).with_public_addresses();
    let fleet = Fleet::start_with(setup.with_take_over_after(TAKE_OVER_AFTER));
    if !NAMES.iter().all(|name| fleet.becomes_listed(name)) {
        return Err("the new fleet does not list all datacenters".into());
    }
    let mut trial = Trial::start(fleet, options.rate, options.seed);
    let began = Instant::now();
    let mut unused = Vec::new();
    let mut nemeses = Vec::new();
    let mut is_well = true;
    while is_well && began.elapsed() < Duration::from_mins(options.minutes) {
        // Each fault has a turn before any has its next.
        if unused.is_empty() {
            unused = nemesis::unattended();
        }
        let nemesis = unused.swap_remove(trial.random.within(0, unused.len() as u64) as usize);
        let victim = *trial.random.pick(&NAMES);
        is_well = trial.inflict(&nemesis, victim) && trial.fleet.becomes_listed(victim);
        nemeses.push(nemesis.name.to_string());
        if is_well {
            eprintln!("{:>12}{:?}", "", trial.fleet.availability(victim, began));
        }
    }
    let faults = nemeses.len();
    let minutes = began.elapsed().as_secs() / 60;
    let views = NAMES.map(|at| trial.fleet.availability_until_now(at, began));
    let worst = views.iter().max_by_key(|view| view.unavailable_s).expect("three datacenters");
    nemeses.sort();
    nemeses.dedup();
    let judgement = judge(&keep(options, "availability", &nemeses, trial), &nemeses);
    let lost = judgement.offences.iter().filter(|offence| offence.promise == "P1").count();
    table.row(
        &format!("{faults} faults of {} kinds in {minutes} minutes, one datacenter at a time", nemeses.len()),
        &format!("{lost} of {} lost{}", judgement.acknowledged, if is_well { "" } else { "; ended unwell" }),
        "0 lost",
        lost == 0 && is_well,
    );
    let measured = format!("{} of {} s, in {} gaps", worst.unavailable_s, worst.measured_s, worst.gaps.len());
    table.row("Unavailable in that run, by `fleet availability`", &measured, "0 s", worst.unavailable_s == 0);
    let others = judgement.offences.len() - lost;
    table.row(
        "Duplicates and all other promises in that run",
        &format!("{} duplicates; {others} violations", judgement.repeated),
        "0 violations",
        others == 0 && judgement.answer != Answer::Unknown,
    );
    Ok(())
}

fn destroy(options: &Options, table: &mut Table) {
    let fleet = Fleet::start_with(setup(&NAMES).apart(ROUND_TRIPS_MS));
    let mut trial = Trial::start(fleet, options.rate, options.seed);
    let burn = nemesis::named("burn").expect("it is one");
    let rounds = (0..options.rounds).take_while(|_| {
        let victim = *trial.random.pick(&NAMES);
        trial.inflict(&burn, victim)
    });
    let rounds = rounds.count() as u64;
    let nemeses = [burn.name.to_string()];
    let history = keep(options, "destroy", &nemeses, trial);
    let judgement = judge(&history, &nemeses);
    let missing = judgement.offences.iter().filter(|offence| offence.promise == "P1");
    let (untold, lost): (Vec<_>, Vec<_>) = missing.partition(|offence| offence.whom.contains("/bounce"));
    let acknowledged = judgement.acknowledged;
    let notices = judgement.notices;
    table.row(
        &format!("A cluster is destroyed at a random moment, {rounds} times"),
        &format!("{} of {acknowledged} lost; {} DSNs missing, {notices} arrived", lost.len(), untold.len()),
        "0 lost; 0 DSNs missing",
        lost.is_empty() && untold.is_empty() && rounds == options.rounds,
    );
    let others = judgement.offences.len() - lost.len() - untold.len();
    table.row(
        "Duplicates and all other promises in that run",
        &format!(
            "{} duplicates, first delivered at most {} ms before the fire; {others} violations",
            judgement.repeated,
            oldest_duplicate_ms(&history)
        ),
        "0 violations",
        others == 0 && judgement.answer != Answer::Unknown,
    );
}

/// The longest time from a hand-off that was repeated to the next fault.
fn oldest_duplicate_ms(history: &History) -> u64 {
    let windows = history.windows();
    let mut first = BTreeMap::new();
    let repeated =
        history.taken().filter_map(|(at, taken)| first.insert((&taken.name, &taken.recipient), at));
    let age = |at: u64| Some(windows.iter().find(|window| window.to >= at)?.from.saturating_sub(at));
    repeated.filter_map(age).max().unwrap_or(0)
}

/// Lets a steady load flow through a fleet, without faults.
fn steady_load(options: &Options) -> History {
    let trial =
        Trial::start(Fleet::start_with(setup(&NAMES).apart(ROUND_TRIPS_MS)), options.rate, options.seed);
    std::thread::sleep(Duration::from_secs(options.seconds));
    keep(options, "steady", &[], trial)
}

/// The median time from the final dot to the 250 in one datacenter, in milliseconds.
fn median_reply_ms(history: &History, datacenter: usize) -> Option<u64> {
    let times = history.events.iter().filter_map(|event| match &event.what {
        What::Sent { dot: Some(dot), sent, .. } if sent.outcome == Outcome::Ok && *dot > WARM_UP_MS => {
            (datacenter_of(sent.node) == datacenter).then(|| event.at - dot)
        }
        _ => None,
    });
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    part(&times, 50)
}

fn reply(options: &Options, fleet: &History, table: &mut Table) {
    let one = Fleet::unformed(setup(&NAMES[..1]).apart(ROUND_TRIPS_MS));
    let mut trial = Trial::start(one, options.rate, options.seed);
    std::thread::sleep(Duration::from_secs(options.seconds));
    let alone = median_reply_ms(&trial.finish(), 0);
    let [la_lv, la_ny, lv_ny] = ROUND_TRIPS_MS;
    for (index, nearest) in [la_lv.min(la_ny), la_lv.min(lv_ny), la_ny.min(lv_ny)].into_iter().enumerate() {
        let both = median_reply_ms(fleet, index).zip(alone);
        let above = |(own, alone): (u64, u64)| own.saturating_sub(alone);
        table.row(
            &format!("Median final reply in `{}`, {nearest} ms from the nearest datacenter", NAMES[index]),
            &both.map_or("not seen".into(), |both| {
                format!("{} ms more than one cluster's {} ms", above(both), both.1)
            }),
            &format!("{nearest} + 10 ms"),
            both.is_some_and(|both| above(both) <= nearest + 10),
        );
    }
}

fn erasure(options: &Options, history: &History, table: &mut Table) {
    let mut erased: BTreeMap<&str, u64> = BTreeMap::new();
    for event in &history.events {
        if let What::Erased { id, .. } = &event.what {
            erased.insert(id, event.at);
        }
    }
    let taken =
        BTreeMap::from_iter(history.taken().filter_map(|(at, taken)| Some((taken.name.as_deref()?, at))));
    // Mail that waited is settled all at once, after the load.
    let flowing =
        history.sent().filter(|(at, sent)| *at < options.seconds * 1000 && sent.recipients == ["r"]);
    let mut lags = Vec::from_iter(flowing.filter_map(|(_, sent)| {
        let last = erased.get(sent.id.as_deref()?).copied().unwrap_or(u64::MAX);
        Some(last.saturating_sub(*taken.get(sent.name.as_str())?))
    }));
    lags.sort_unstable();
    let is_clean = verdict::judge(history, &[]).offences.iter().all(|offence| offence.promise != "P3");
    table.time(
        "From delivery to erasure on all nine nodes (p99)",
        part(&lags, 99).filter(|_| is_clean),
        3_000,
    );
}

/// The SMTP addresses of all nodes, separated by commas.
pub(super) fn servers(fleet: &Fleet, count: usize) -> String {
    Vec::from_iter(fleet.addresses().into_iter().take(count).map(|(_, address)| address)).join(",")
}

fn rate(options: &Options, table: &mut Table) -> Result<(), String> {
    let one = Fleet::unformed(setup(&NAMES[..1]).without_relays());
    let all = Fleet::start_with(setup(&NAMES).without_relays());
    let sinks = [&one, &all].map(|fleet| {
        let sink = format!("127.0.0.1:{}", free_port());
        fleet.route("bench.test", &sink);
        (fleet, sink)
    });
    let mut rates = [Vec::new(), Vec::new()];
    for turn in 0..6 {
        let (fleet, sink) = &sinks[turn % 2];
        let load = format!("--sink {sink} --connections 180 --messages {}", options.messages);
        rates[turn % 2].push(Load::run(&servers(fleet, 9), &load)?.number("delivered/per_second"));
        all.wait_drained();
    }
    let [one, all] = rates.map(|rates| rates.into_iter().fold(0.0, f64::max));
    let measured = format!("{:.0} %: {all:.0} against {one:.0} a second", 100.0 * all / one);
    table.row(
        "Highest rate without distance, as a share of one cluster's",
        &measured,
        "30 %",
        all >= 0.3 * one,
    );
    Ok(())
}

/// A fleet whose first datacenter has `count` waiting messages, all copied, and their server, which is down.
fn filled(names: &[&str], count: u64) -> Result<(Fleet, Customer), String> {
    let fleet = Fleet::unformed(setup(names).apart(ROUND_TRIPS_MS));
    let server = Customer::start_at(&format!("{}:0", fleet.outside()));
    server.set_down(true);
    let home = names[0];
    let began = Instant::now();
    fleet.nodes(home).route("bench.test", server.address());
    Load::run(&servers(&fleet, 3), &format!("--connections 240 --size 1KiB --messages {count}"))?;
    eprintln!("{count} messages wait in {home} after {:.0?}", began.elapsed());
    fleet.form();
    let has_all = |name: &&str| fleet.status(name, name)["copies"].as_u64() >= Some(count);
    if !polled(BULK_PATIENCE, || names[1..].iter().all(has_all)) {
        return Err(format!("{count} messages were not copied within {BULK_PATIENCE:?}"));
    }
    eprintln!("all are copied after {:.0?}", began.elapsed());
    Ok((fleet, server))
}

fn wall_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

/// The time of the first line after `since` in a datacenter's diagnostics that contains `text`.
fn logged_at(fleet: &Fleet, name: &str, text: &str, since: i64) -> Option<i64> {
    let lines = String::from_iter((1..=3).map(|id| fleet.nodes(name).stderr(id)));
    let times = lines
        .lines()
        .filter(|line| line.contains(text))
        .filter_map(|line| milliseconds(line.split(' ').next()?));
    times.filter(|at| *at >= since).min()
}

fn take_over(options: &Options, table: &mut Table) -> Result<(), String> {
    let (mut fleet, server) = filled(&NAMES, options.waiting)?;
    let [lost, heir, _] = NAMES;
    fleet.burn(lost);
    server.set_down(false);
    let burnt = Instant::now();
    let burnt_ms = wall_ms();
    let nodes = fleet.nodes(heir);
    let adopted = || nodes.status()?["queue"]["totals"]["adopted"].as_u64();
    // The command returns only once the witness knows of each adoption too.
    let (adopted_ms, returned_ms) = std::thread::scope(|scope| {
        let heirs_end =
            scope.spawn(|| polled(BULK_PATIENCE, || adopted() == Some(options.waiting)).then(wall_ms));
        fleet.take_over(heir, lost);
        let returned_ms = wall_ms();
        (heirs_end.join().expect("it does not panic"), returned_ms)
    });
    polled(PATIENCE, || server.count() > 0);
    let first_ms =
        server.drain().first().map(|(at, _)| burnt_ms + at.duration_since(burnt).as_millis() as i64);
    let closed_ms = logged_at(&fleet, heir, "fleet: closed epoch", burnt_ms);
    let since_closing = |at: Option<i64>| Some((at? - closed_ms?).max(0) as u64);
    let count = options.waiting;
    let title = format!("Takeover of {count} messages: from `fleet take-over` to the first delivery");
    let whole = first_ms.map_or("not seen".into(), |at| format!("{:.0} s", (at - burnt_ms) as f64 / 1000.0));
    table.row(&title, &whole, "none", first_ms.is_some());
    table.time("From the end of the old leases to the first delivery", since_closing(first_ms), 2_000);
    table.time("From then until all are adopted", since_closing(adopted_ms), 15_000);
    table.time("From then until the third datacenter knows that", since_closing(Some(returned_ms)), 30_000);
    Ok(())
}

fn list(options: &Options, table: &mut Table) -> Result<(), String> {
    let [home, keeper, _] = NAMES;
    let (fleet, _server) = filled(&[home, keeper], options.copies)?;
    let trial = Trial::start(fleet, options.rate, options.seed);
    std::thread::sleep(Duration::from_millis(WARM_UP_MS));
    let began_ms = wall_ms();
    trial.fleet.run(keeper, "cluster transfer");
    let compared = || logged_at(&trial.fleet, home, "fleet: compared", began_ms);
    polled(PATIENCE * 4, || compared().is_some());
    let took = compared().map(|at| (at - began_ms) as u64);
    table.time(&format!("A full list of {} copies, while mail flows", options.copies), took, 30_000);
    Ok(())
}
