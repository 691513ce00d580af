//! Fills a new cluster for each number of customers, and measures what that number and their history cost.
//!
//! The customers get 400 days of history through a backup: daily counts, and twelve entries of
//! activity a year for each person. If a shared bound refuses a step, the command prints the
//! earlier steps, names the refusal, and exits with 2. `--log-store` also measures how long a new
//! log store takes to archive that history.

mod history;
mod population;

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use serde_json::Value;

pub use self::history::ENTRY_TEXT;
use self::population::{Customer, Directories, SYNCED, add_customers, fill_quarantine};
use super::load::Load;
use super::meter::{cpu_seconds, figure, hardware, median, peak_mib, wait_idle};
use super::turns::with_default_storage;
use crate::checkers::history::Outcome;
use crate::fleet::{Fleet, Setup};
use crate::panel::Panel;
use crate::peers::tls_server::with_port;
use crate::run::log_store::LogStore;
use crate::run::nodes::Nodes;
use crate::run::replacement::{lose_disk, replace_within};
use crate::run::sender::{Client, message};
use crate::tools::{PATIENCE, faketime, free_port, wait_within};

/// An idle leader is watched for this time, and longer for each customer, because its passes become rarer.
const IDLE: Duration = Duration::from_secs(10);
const IDLE_PER_CUSTOMER: Duration = Duration::from_millis(5);
/// Further time for a start or an election.
const SLACK: Duration = Duration::from_secs(300);
/// Most silent directories that are read beside the healthy one.
const SILENT_MAX: usize = 8;
/// The time in which their runs surely begin.
const HEAD_START: Duration = Duration::from_secs(2);
/// The hours by which the clocks are behind during the filling, so that the quarantined mail came before the hour of its digests.
const MAIL_AGE_H: i64 = 6;
/// Longest wait for work that grows with the customers.
const LONG: Duration = Duration::from_secs(3600);

/// The options of `tenants`.
#[derive(clap::Args)]
pub struct Options {
    /// The numbers of customers, from 10; each has 50 people on average
    #[arg(long, value_delimiter = ',', default_value = "100,1000,10000")]
    #[arg(value_parser = clap::value_parser!(u64).range(10..))]
    steps: Vec<u64>,
    /// Messages of 4 KiB in each of three turns of relaying
    #[arg(long, default_value_t = 10_000)]
    messages: u64,
    /// The days of activity and counts that each customer has
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(40..=400))]
    days: u64,
    /// Also has a new log store fetch and archive that history, which takes an archive for most customers and days
    #[arg(long)]
    log_store: bool,
}

/// The rows of one step.
type Figures = Vec<(&'static str, f64)>;

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

fn pids(panel: &Panel) -> Vec<u32> {
    (1..=3).filter_map(|id| panel.nodes.pid(id)).collect()
}

fn size(panel: &Panel) -> Figures {
    let status = panel.nodes.wait_healthy();
    let used = |name| panel.nodes.used(name).map_or(f64::NAN, |it| it as f64);
    vec![
        ("Addresses", used("addresses")),
        ("Quarantined", status["nodes"][0]["filter"]["quarantined"].as_f64().unwrap_or(f64::NAN)),
        ("Panel records, MiB", used("panel_records_bytes") / f64::from(1 << 20)),
        ("History, MiB", used("history_bytes") / f64::from(1 << 20)),
    ]
}

fn relaying(panel: &Panel, sink: &str, messages: u64) -> Result<Figures, String> {
    let servers = [1, 2, 3].map(|id| panel.nodes.smtp(id)).join(",");
    let mut turns = Vec::new();
    for _ in 0..3 {
        turns.push(Load::run(&servers, &format!("--sink {sink} --messages {messages}"))?);
    }
    let middle = |path| median(&Vec::from_iter(turns.iter().map(|it| it.number(path))));
    Ok(vec![
        ("Relayed, messages/s", middle("delivered/per_second")),
        ("Final reply p99, ms", middle("accepted/latency_ms/p99")),
    ])
}

fn pages(panel: &Panel, customers: &[Customer]) -> Figures {
    let browser = &panel.superuser().browser;
    let largest = &customers[0];
    let last = &customers[customers.len() - 1];
    let open = |path: &String| seconds(|| drop(browser.open(path).assert_ok()));
    let search = format!("/customers?q={}", last.domain());
    assert!(browser.open(&search).body.contains(&last.path), "the search misses the last customer");
    browser.open(&format!("{}/activity?q=released", last.path)).assert_text("Released the message");
    let pages = [
        ("Largest customer's page, ms", largest.path.clone()),
        ("Its mailboxes, ms", format!("{}/mailboxes", largest.domain_path())),
        ("Its quarantine, ms", format!("{}/quarantine", largest.path)),
        ("Its activity, ms", format!("{}/activity", largest.path)),
        ("Staff's list of customers, ms", "/customers".into()),
        ("The month's usage, ms", "/usage".into()),
        ("Staff's search, ms", search),
    ];
    pages.map(|(title, path)| (title, 1000.0 * median(&[&path; 9].map(open)))).into()
}

fn directories(panel: &Panel, customers: &[Customer]) -> Figures {
    let begin =
        |path: &String| drop(panel.api().post(&format!("{path}/sync?wait=0"), Value::Null).assert_ok());
    let finish = |path: &String| {
        wait_within("a run's end", 10 * PATIENCE, || panel.api().get(path).json()["running"] == false);
    };
    let healthy = customers.iter().find(|it| it.number == SYNCED).and_then(|it| it.directory.as_ref());
    let timed = || healthy.map_or(f64::NAN, |path| seconds(|| begin(path)) + seconds(|| finish(path)));
    let silent =
        customers.iter().filter(|it| it.has_silent_directory()).filter_map(|it| it.directory.as_ref());
    let silent = Vec::from_iter(silent.take(SILENT_MAX));
    let alone = timed();
    silent.iter().copied().for_each(begin);
    std::thread::sleep(HEAD_START);
    let beside = timed();
    if let Some(directory) = healthy.map(|path| panel.api().get(path)) {
        assert_eq!(directory.json()["last_run"]["read"]["addresses"], 10, "{directory}");
    }
    silent.into_iter().for_each(finish);
    vec![("A directory's sync, s", alone), ("The same beside up to eight silent ones, s", beside)]
}

fn restart(nodes: &mut Nodes) {
    nodes.kill_all();
    (1..=3).for_each(|id| nodes.start(id));
    wait_within("the start", LONG, || nodes.status().is_some_and(|it| it["stale"] == false));
    nodes.wait_healthy();
}

/// Adds the history to a backup, and restores that onto empty disks.
fn restore_older(panel: &mut Panel, customers: &[Customer], days: u64) -> Result<Figures, String> {
    let file = panel.nodes.dir().join("older.backup").display().to_string();
    assert!(panel.nodes.insist(&["backup", &file, "--unencrypted"]).status.success());
    history::add(file.as_ref(), customers, days).map_err(|why| format!("{file}: {why}"))?;
    let level = panel.nodes.wait_healthy()["feature_level"].as_u64().unwrap_or_default();
    panel.nodes.kill_all();
    (1..=3).try_for_each(|id| lose_disk(&panel.nodes.data(id))).map_err(|why| why.to_string())?;
    restart(&mut panel.nodes);
    panel.nodes.wait_level(level);
    let began = Instant::now();
    let restored = panel.nodes.insist(&["restore", &file, "--yes", "--unencrypted"]);
    if !restored.status.success() {
        return Err(String::from_utf8_lossy(&restored.stderr).into());
    }
    let restore_s = began.elapsed().as_secs_f64();
    panel.nodes.insist(&["restore", "--finish"]);
    Ok(vec![("Restore, s", restore_s), ("Its peak memory, MiB", peak_mib(&pids(panel)))])
}

/// Gives each of two customers, `/customers/ID`, 400 days with 5,793 entries of activity. It needs empty disks for that.
///
/// # Errors
/// If the restore is refused.
pub fn give_history(panel: &mut Panel, paths: [&str; 2]) -> Result<(), String> {
    let customer = |(number, path): (u64, &str)| Customer { number, path: path.into(), directory: None };
    restore_older(panel, &Vec::from_iter([0, 100].into_iter().zip(paths).map(customer)), 400).map(drop)
}

/// Fills the quarantine, and sets the clocks right. Then all digests but the first customer's are due.
fn digests(panel: &mut Panel, customers: &[Customer]) -> Result<Figures, String> {
    fill_quarantine(panel, customers)?;
    wait_idle(&pids(panel));
    panel.nodes.without_clocks();
    panel.server.drain();
    restart(&mut panel.nodes);
    let began = Instant::now();
    let order = format!("{}/filter/digests", customers[0].domain_path());
    wait_within("the first digest", LONG, || panel.server.count() > 0);
    let answer = seconds(|| drop(panel.api().post(&order, Value::Null).assert_ok()));
    let all = customers.iter().map(|it| it.people().div_ceil(2)).sum::<u64>();
    let mut count = 0;
    wait_within("the digests", LONG, || {
        count += panel.server.drain().len() as u64;
        count >= all
    });
    Ok(vec![
        ("A digest for each quarantined message, s", began.elapsed().as_secs_f64()),
        ("Answer to *Send digests now* meanwhile, ms", 1000.0 * answer),
    ])
}

fn seconds_to_250(address: &str) -> f64 {
    let send =
        |mut client: Client| client.transact("probe", &["r"], &message("probe", 500)).outcome == Outcome::Ok;
    seconds(|| wait_within("a 250", 5 * PATIENCE, || Client::connect(0, address).is_ok_and(send)))
}

fn upkeep(panel: &mut Panel, customers: u64) -> Figures {
    let watched = IDLE + IDLE_PER_CUSTOMER * customers as u32;
    wait_idle(&pids(panel));
    let leader = panel.nodes.wait_leader();
    let own = Vec::from_iter(panel.nodes.pid(leader));
    let before = cpu_seconds(&own);
    std::thread::sleep(watched);
    let idle = 100.0 * (cpu_seconds(&own) - before) / watched.as_secs_f64();
    let folder = tempfile::tempdir().expect("a scratch folder");
    let file = folder.path().join("all.backup").display().to_string();
    let backup = seconds(|| assert!(panel.nodes.insist(&["backup", &file]).status.success()));
    let memory = peak_mib(&pids(panel));
    panel.nodes.kill(leader);
    let failover = seconds_to_250(&panel.nodes.smtp(leader % 3 + 1));
    let start = seconds(|| panel.nodes.start(leader)) + seconds_to_250(&panel.nodes.smtp(leader));
    vec![
        ("Peak memory of a node, MiB", memory),
        ("CPU of an idle leader, %", idle),
        ("Backup, s", backup),
        ("Leader killed to the next 250, s", failover),
        ("A node's start, s", start),
    ]
}

/// Has a new log store fetch and archive the history, while mail is sent.
fn log_store(nodes: &Nodes, last: &Customer) -> Result<Figures, String> {
    nodes.wait_healthy();
    let mut store = LogStore::prepare("vault", &[nodes], "").ok_or("it needs age, zstd and tar")?;
    let began = Instant::now();
    let mut slowest = 0.0_f64;
    store.start();
    wait_within("the old activity", 6 * LONG, || {
        std::thread::sleep(Duration::from_secs(5));
        slowest = slowest.max(seconds_to_250(&nodes.smtp(1)));
        let status = serde_json::from_slice::<Value>(&nodes.ask(&["logs", "status", "--json"]).stdout);
        status.is_ok_and(|it| it["stores"][0]["behind_s"].as_u64().is_some_and(|s| s < 3))
    });
    let fetched = began.elapsed().as_secs_f64();
    let id = last.path.rsplit('/').next().unwrap_or_default();
    let is_old = |row: &Value| row.to_string().contains(ENTRY_TEXT);
    // An export first archives the finished days of all customers.
    let export = || seconds(|| assert!(store.export(nodes, id).iter().any(is_old)));
    let figures = vec![
        ("A new log store fetches the activity, s", fetched),
        ("Slowest 250 meanwhile, ms", 1000.0 * slowest),
        ("It archives the rest, s", export()),
        ("An export, s", export()),
        ("`logs verify`, s", seconds(|| assert!(nodes.ask(&["logs", "verify"]).status.success()))),
        ("The store's inodes", store.shell("find store | wc -l").trim().parse().unwrap_or(f64::NAN)),
    ];
    store.kill();
    wait_within("its removal", 10 * PATIENCE, || nodes.ask(&["logs", "forget", "vault"]).status.success());
    Ok(figures)
}

/// Adds a second datacenter, and then replaces a node of the first.
fn growth(nodes: Nodes) -> Result<Figures, String> {
    const NAMES: [&str; 2] = ["old", "new"];
    nodes.wait_healthy();
    let setup = Setup::new(&NAMES).without_relays().with_edit(|_, id, text| with_default_storage(id, text));
    let mut fleet = Fleet::around(nodes, setup);
    let memory = |fleet: &Fleet| {
        peak_mib(&Vec::from_iter(
            NAMES.iter().flat_map(|it| (1..=3).filter_map(|id| fleet.nodes(it).pid(id))),
        ))
    };
    fleet.run("old", "fleet init old");
    let added = seconds(|| {
        // The new cluster has no panel, and so its node files differ.
        fleet.run("old", "fleet add new --force");
        wait_within("the settings", LONG, || fleet.status("new", "new")["settings"] == "current");
    });
    let added_mib = memory(&fleet);
    let nodes = fleet.nodes_mut("old");
    nodes.kill(3);
    lose_disk(&nodes.data(3)).map_err(|why| why.to_string())?;
    let began = Instant::now();
    replace_within(nodes, 3, LONG)?;
    Ok(vec![
        ("`fleet add`, s", added),
        ("Peak memory with it, MiB", added_mib),
        ("A new node, s", began.elapsed().as_secs_f64()),
        ("Peak memory with that, MiB", memory(&fleet)),
    ])
}

/// Measures a new cluster with `count` customers.
fn step(count: u64, options: &Options, faketime: &Path) -> Result<Figures, String> {
    let servers = Directories::start();
    let sink = format!("127.0.0.1:{}", free_port());
    let mut panel = Panel::start_with_every_feature(&|id, text| {
        let text = servers.ports().iter().fold(text, |text, port| with_port(&text, *port));
        with_default_storage(id, text).replace(&format!("node-{id}.maillog"), "/dev/null")
    });
    panel.nodes.set_slack(SLACK);
    panel.dns.set_ttl(3600);
    panel.nodes.route("bench.test", &sink);
    panel.nodes.route("test.example", panel.server.address());
    // The second factor needs the right time.
    panel.api();
    panel.nodes.with_clocks(faketime.into());
    (1..=3).for_each(|id| panel.nodes.set_clock(id, -MAIL_AGE_H));
    restart(&mut panel.nodes);
    let began = Instant::now();
    let mut figures = Figures::new();
    let mut note = |more: Figures| {
        eprintln!("after {:.0?}: {more:.2?}", began.elapsed());
        figures.extend(more);
    };
    let hour = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 3600 % 24;
    let customers = add_customers(&panel, &servers, count, hour)?;
    note(vec![("Customers", count as f64)]);
    // The leader packs the activity of the filling.
    wait_idle(&pids(&panel));
    note(restore_older(&mut panel, &customers, options.days)?);
    note(digests(&mut panel, &customers)?);
    panel.superuser().log_in(&panel.superuser().browser).assert_ok();
    wait_idle(&pids(&panel));
    note(size(&panel));
    note(relaying(&panel, &sink, options.messages)?);
    note(pages(&panel, &customers));
    note(directories(&panel, &customers));
    note(upkeep(&mut panel, count));
    if options.log_store {
        note(log_store(&panel.nodes, &customers[customers.len() - 1])?);
    }
    note(growth(panel.nodes)?);
    Ok(figures)
}

/// Runs the steps, and prints the table of those that have ended.
///
/// # Errors
/// A refusal by the cluster, or a load that did not get through.
pub fn run(options: &Options) -> Result<(), String> {
    let faketime = faketime().ok_or("it needs libfaketime; install it with `apt install libfaketime`")?;
    let mut columns = Vec::new();
    let result = options
        .steps
        .iter()
        .try_for_each(|count| step(*count, options, &faketime).map(|it| columns.push(it)));
    for (row, (title, _)) in columns.first().into_iter().flatten().enumerate() {
        println!("| {title} | {} |", Vec::from_iter(columns.iter().map(|it| figure(it[row].1))).join(" | "));
        if row == 0 {
            println!("|{}", " --- |".repeat(1 + columns.len()));
        }
    }
    println!("\nOn {}.", hardware());
    result
}
