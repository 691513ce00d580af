//! Adds customers step by step, and measures at each step what their number costs.

mod population;

use std::time::{Duration, Instant};

use serde_json::Value;

use self::population::{Customer, Directories, SYNCED, grow};
use super::load::Load;
use super::meter::{cpu_seconds, figure, hardware, median, peak_mib, wait_idle};
use super::turns::with_default_storage;
use crate::checkers::history::Outcome;
use crate::panel::{PATIENCE, Panel};
use crate::peers::tls_server::with_port;
use crate::run::sender::{Client, message};
use crate::tools::{free_port, wait_for};

/// The time over which an idle leader is watched.
const IDLE: Duration = Duration::from_secs(10);
/// Most silent directories that are read beside the healthy one.
const SILENT_MAX: usize = 8;
/// The time in which their runs surely begin.
const HEAD_START: Duration = Duration::from_secs(2);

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

fn size(panel: &Panel, customers: &[Customer]) -> Figures {
    let status = panel.nodes.wait_healthy();
    let used = |name: &str| {
        let mut bounds = status["capacity"].as_array().into_iter().flatten();
        bounds.find(|it| it["name"] == name).and_then(|it| it["used"].as_f64()).unwrap_or(f64::NAN)
    };
    vec![
        ("Customers", customers.len() as f64),
        ("Addresses", used("addresses")),
        ("Quarantined", status["nodes"][0]["filter"]["quarantined"].as_f64().unwrap_or(f64::NAN)),
        ("Panel records, MiB", used("panel_records_bytes") / f64::from(1 << 20)),
    ]
}

fn relaying(panel: &Panel, sink: &str, messages: u64) -> Result<Figures, String> {
    let (servers, mut turns) = ([1, 2, 3].map(|id| panel.nodes.smtp(id)).join(","), Vec::new());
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
    let (browser, largest, last) =
        (&panel.superuser().browser, &customers[0], &customers[customers.len() - 1]);
    let open = |path: &String| seconds(|| drop(browser.open(path).assert_ok()));
    let search = format!("/customers?q={}", last.domain());
    let is_found = browser.open(&search).body.contains(&last.path);
    let pages = [
        ("Largest customer's page, ms", largest.path.clone()),
        ("Its mailboxes, ms", format!("{}/mailboxes", largest.domain_path())),
        ("Its quarantine, ms", format!("{}/quarantine", largest.path)),
        ("Staff's list, ms", "/customers".into()),
        ("The month's usage, ms", "/usage".into()),
        ("Staff's search, ms", search),
    ];
    let times = pages.map(|(title, path)| (title, 1000.0 * median(&[&path; 9].map(open))));
    [&times[..], &[("1 if that finds the last customer at once", is_found.into())]].concat()
}

fn directories(panel: &Panel, customers: &[Customer]) -> Figures {
    let begin =
        |path: &String| drop(panel.api().post(&format!("{path}/sync?wait=0"), Value::Null).assert_ok());
    let finish = |path: &String| {
        wait_for("a run's end", 10 * PATIENCE, || panel.api().get(path).json()["running"] == false);
    };
    let healthy = customers.iter().find(|it| it.number == SYNCED).and_then(|it| it.directory.as_ref());
    let timed = || healthy.map_or(f64::NAN, |path| seconds(|| begin(path)) + seconds(|| finish(path)));
    let silent =
        customers.iter().filter(|it| it.has_silent_directory()).filter_map(|it| it.directory.as_ref());
    let (silent, alone) = (Vec::from_iter(silent.take(SILENT_MAX)), timed());
    silent.iter().copied().for_each(begin);
    std::thread::sleep(HEAD_START);
    let beside = timed();
    if let Some(directory) = healthy.map(|path| panel.api().get(path)) {
        assert_eq!(directory.json()["last_run"]["read"]["addresses"], 10, "{directory}");
    }
    silent.into_iter().for_each(finish);
    vec![("A directory's sync, s", alone), ("The same beside up to eight silent ones, s", beside)]
}

/// Orders the digests of a customer who has had none, because a digest lists only new mail.
fn digests(panel: &Panel, newcomer: &Customer) -> Figures {
    let order = format!("{}/filter/digests", newcomer.domain_path());
    panel.server.drain();
    let answer = seconds(|| drop(panel.api().post(&order, Value::Null).assert_ok()));
    let all = newcomer.people().div_ceil(2) as usize;
    let arrival = seconds(|| wait_for("the digests", 10 * PATIENCE, || panel.server.count() >= all));
    vec![
        ("Answer to *Send digests now*, ms", 1000.0 * answer),
        ("Digests a second", all as f64 / (answer + arrival)),
    ]
}

fn seconds_to_250(address: &str) -> f64 {
    let send =
        |mut client: Client| client.transact("probe", &["r"], &message("probe", 500)).outcome == Outcome::Ok;
    seconds(|| wait_for("a 250", 5 * PATIENCE, || Client::connect(0, address).is_ok_and(send)))
}

fn upkeep(panel: &mut Panel) -> Figures {
    wait_idle(&pids(panel));
    let leader = panel.nodes.wait_leader();
    let own = Vec::from_iter(panel.nodes.pid(leader));
    let before = cpu_seconds(&own);
    std::thread::sleep(IDLE);
    let idle = 100.0 * (cpu_seconds(&own) - before) / IDLE.as_secs_f64();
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

/// Runs the steps, and prints the table. A step that the cluster refuses is measured as far as it came.
///
/// # Errors
/// That refusal, or a load that did not get through.
pub fn run(options: &Options) -> Result<(), String> {
    let (servers, sink) = (Directories::start(), format!("127.0.0.1:{}", free_port()));
    let mut panel = Panel::start_with_every_feature(&|id, text| {
        let text = servers.ports().iter().fold(text, |text, port| with_port(&text, *port));
        with_default_storage(id, text).replace(&format!("node-{id}.maillog"), "/dev/null")
    });
    panel.dns.set_ttl(3600);
    panel.nodes.route("bench.test", &sink);
    panel.nodes.route("test.example", panel.server.address());
    let (mut customers, mut columns, mut result) = (Vec::new(), Vec::new(), Ok(()));
    for (from, to) in [0].iter().chain(&options.steps).zip(&options.steps) {
        let filling = seconds(|| result = grow(&panel, &servers, *from..*to, &mut customers));
        eprintln!("{} customers after {filling:.0} s", customers.len());
        let Some(newcomer) = customers.iter().find(|it| it.number >= *from) else { break };
        wait_idle(&pids(&panel));
        let column = [
            size(&panel, &customers),
            relaying(&panel, &sink, options.messages)?,
            pages(&panel, &customers),
            directories(&panel, &customers),
            digests(&panel, newcomer),
            upkeep(&mut panel),
        ];
        eprintln!("{:.2?}", column.concat());
        columns.push(column.concat());
        panel.nodes.wait_healthy();
        if result.is_err() {
            break;
        }
    }
    for (row, (title, _)) in columns.first().into_iter().flatten().enumerate() {
        println!("| {title} | {} |", Vec::from_iter(columns.iter().map(|it| figure(it[row].1))).join(" | "));
        if row == 0 {
            println!("|{}", " --- |".repeat(1 + columns.len()));
        }
    }
    println!("\nOn {}.", hardware());
    result.map_err(|why| format!("the cluster took no more: {why}"))
}
