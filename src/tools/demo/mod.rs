//! `holdfast demo`: three nodes relay mail on one machine while the leader is killed and restarted.
//!
//! The result is a table of accepted, handed off, lost, duplicated and erased messages. All parts
//! run through this program's own command line, on free loopback ports.
//!
//! | file | content |
//! | --- | --- |
//! | `fleet`, `fleet_summary` | `--datacenters`: a datacenter is destroyed with its disks; the result |
//! | `options`, `steps` | the arguments; what both demonstrations do |
//! | `processes` | starting and killing the nodes and the customer's server |
//! | `sender` | the SMTP clients |
//! | `customer` | the destination's SMTP server |
//! | `name_server` | the only name server that the nodes ask |
//! | `tour`, `login_links`, `panel_client` | `--keep-running`: customers, one-click logins, their client |
//! | `scanners`, `samples` | its rspamd and clamd; the mail that they judge |
//! | `sending`, `log_store` | its smarthost; its log store |
#![expect(
    clippy::disallowed_methods,
    reason = "the demonstration starts processes, binds free ports and reads files"
)]

pub mod customer;
mod fleet;
mod fleet_summary;
mod log_store;
mod login_links;
mod name_server;
mod options;
mod panel_client;
mod processes;
mod samples;
mod scanners;
mod sender;
mod sending;
mod steps;
mod tour;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures_util::future::LocalBoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::text::{Table, or_dash};
use log_store::LogStore;
use name_server::NameServer;
pub use options::Options;
use processes::{Customer, Nodes};
use scanners::Scanners;
use sender::{SendOutcome, SentMessage};
use serde::Serialize;
use serde_json::json;
use steps::{DELIVERY_TIMEOUT, ERASE_WITHIN, readable_bodies, say, until_stopped};
use tokio::signal::unix::{SignalKind, signal};
use tour::Tour;

use crate::drill::session::stop_signal;

/// Clients of each node.
const CLIENTS_PER_NODE: usize = 4;
/// Exit status if a signal comes before the result, as shells report Ctrl-C.
const EXIT_INTERRUPTED: u8 = 130;

/// Runs the demonstration. Exit status 1 if a property failed.
///
/// # Errors
/// If it could not be set up.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    if options.messages < 30 || options.rate == 0 || !(200..=10 << 20).contains(&options.size) {
        bail!("--messages must be at least 30, --rate at least 1, --size 200 to 10485760");
    }
    if ![1, 3].contains(&options.datacenters) {
        bail!("--datacenters must be 1 or 3");
    }
    if options.keep_running && options.datacenters > 1 {
        bail!("--keep-running shows the panel of one cluster: leave out --datacenters");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(Box::pin(demonstrate(options)))
}

async fn demonstrate(options: &Options) -> anyhow::Result<ExitCode> {
    let quiet = options.json;
    let temporary = std::env::temp_dir().join(format!("holdfast-demo-{}", std::process::id()));
    let dir = options.keep.clone().unwrap_or(temporary);
    std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    let stop = Box::pin(stop_or_hangup()?);
    let mut is_good = None;
    let outcome = match options.datacenters {
        1 => Box::pin(show_cluster(options, &dir, stop, &mut is_good)).await,
        _ => Box::pin(fleet::show(options, &dir, stop, &mut is_good)).await,
    };
    if options.keep.is_none() {
        if outcome.is_ok() && is_good != Some(false) {
            std::fs::remove_dir_all(&dir).with_context(|| format!("removing {}", dir.display()))?;
        } else {
            say(quiet, &format!("files and logs are kept in {}", dir.display()));
        }
    }
    outcome.map(|()| ExitCode::from(is_good.map_or(EXIT_INTERRUPTED, |good| u8::from(!good))))
}

/// Runs the demonstration of one cluster until `stop`. `is_good` gets its verdict.
async fn show_cluster(
    options: &Options,
    dir: &Path,
    stop: LocalBoxFuture<'_, ()>,
    is_good: &mut Option<bool>,
) -> anyhow::Result<()> {
    say(options.json, &format!("starting three nodes and a customer's server in {}", dir.display()));
    let mut nodes = Nodes::prepare(dir)?;
    let customer = Customer::start(dir).await?;
    let dns = NameServer::start()?;
    nodes.configure(ERASE_WITHIN, dns.address, Some(customer.address.port()))?;
    let mut store = None;
    let work = async {
        let mut scanners = Scanners::default();
        if options.keep_running {
            scanners = Box::pin(Scanners::start(&std::path::absolute(dir)?, options.json)).await;
            nodes.add_sections(&|_| scanners.section().unwrap_or_default())?;
            sending::offer(&nodes, &dns)?;
        }
        *is_good = Some(Box::pin(relay_and_judge(options, &mut nodes, &customer)).await?);
        if options.keep_running && *is_good == Some(true) {
            store = Box::pin(LogStore::start(&nodes)).await?;
            let nodes = &nodes;
            let store = store.as_ref();
            let json = options.json;
            let tour = Tour { nodes, dns: &dns, server: &customer, scanners: &scanners, store, json };
            return Box::pin(tour.run()).await.context("setting up the panel");
        }
        say(options.json, "to click through the panel, run `holdfast demo --keep-running`");
        Ok(())
    };
    let outcome = until_stopped(Box::pin(work), stop).await;
    if let Some(store) = store {
        store.stop().await;
    }
    nodes.stop().await;
    customer.stop().await;
    outcome
}

/// Waits for Ctrl-C, SIGTERM or the closing of the terminal, which the nodes alone would survive.
fn stop_or_hangup() -> std::io::Result<impl Future<Output = ()>> {
    let stop = stop_signal()?;
    let mut hangup = std::io::stdout().is_terminal().then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        tokio::select! {
            () = stop => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
    })
}

/// Starts the nodes, relays the mail and prints the result. Returns true if every property held.
async fn relay_and_judge(options: &Options, nodes: &mut Nodes, customer: &Customer) -> anyhow::Result<bool> {
    let quiet = options.json;
    let dir = nodes.dir.clone();
    let began = clock::now();
    for id in 1..=3 {
        nodes.start(id)?;
    }
    let leader = nodes.wait_for_leader(Duration::from_secs(20)).await?;
    nodes.route("demo.example", &customer.address.to_string())?;
    say(quiet, &format!("  formed in {:.1} s; node {leader} leads", began.elapsed().as_secs_f64()));
    if !quiet && !options.keep_running {
        println!("  the panel, while this runs: https://{}", nodes.panel(1));
        println!("  your link to log in: {}", nodes.invite_superuser()?);
    }

    let (history, victim, killed_at) = send_and_kill_leader(options, nodes, customer).await?;
    say(quiet, "draining");
    let accepted: BTreeSet<String> = history
        .iter()
        .filter(|s| s.outcome == SendOutcome::Accepted)
        .flat_map(|s| s.copies.iter().cloned())
        .collect();
    let deadline = clock::after(DELIVERY_TIMEOUT);
    while clock::now() < deadline && !accepted.iter().all(|copy| customer.has(copy)) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    while clock::now() < deadline && nodes.queued()? > 0 {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    say(quiet, &format!("waiting for erasure (at most {} s)", ERASE_WITHIN.as_secs()));
    let deadline = clock::after(ERASE_WITHIN + Duration::from_secs(3));
    let mut readable = readable_bodies(&dir)?;
    while readable > 0 && clock::now() < deadline {
        tokio::time::sleep(Duration::from_millis(500)).await;
        readable = readable_bodies(&dir)?;
    }
    let got = customer.received();
    let result = summarize(&history, &accepted, &got, readable, victim, killed_at);
    let good = result.lost == 0 && result.bodies_readable_after_erasure == 0 && result.altered == 0;
    if options.json {
        println!("{}", json!(result))
    } else {
        print_table(&result, good, began.elapsed())
    }
    Ok(good)
}

/// Spreads the messages over the clients of all nodes, and starts the clients.
fn start_clients(
    options: &Options,
    nodes: &Nodes,
    history: &Arc<Mutex<Vec<SentMessage>>>,
) -> Vec<tokio::task::JoinHandle<()>> {
    let plan = sender::plan(options.messages, options.size);
    say(options.json, &format!("sending {} messages at {}/s to all three nodes", plan.len(), options.rate));
    let mut clients = Vec::new();
    let mut shares: Vec<Vec<sender::Mail>> = vec![Vec::new(); 3 * CLIENTS_PER_NODE];
    for (n, mail) in plan.into_iter().enumerate() {
        let count = shares.len();
        shares[n % count].push(mail);
    }
    for (n, share) in shares.into_iter().enumerate() {
        let address = nodes.smtp(1 + n as u64 % 3);
        let history = history.clone();
        let node = 1 + n as u64 % 3;
        let starttls = n % 2 == 1;
        let interval = Duration::from_secs_f64(3.0 * CLIENTS_PER_NODE as f64 / options.rate as f64);
        let offset = interval.mul_f64(n as f64 / (3.0 * CLIENTS_PER_NODE as f64));
        clients.push(tokio::spawn(async move {
            tokio::time::sleep(offset).await;
            sender::run(node, address, starttls, share, interval, history).await;
        }));
    }
    clients
}

/// Sends all messages, killing the leader half way and restarting it.
///
/// Returns the transactions, the killed node, and the time of the kill.
async fn send_and_kill_leader(
    options: &Options,
    nodes: &mut Nodes,
    customer: &Customer,
) -> anyhow::Result<(Vec<SentMessage>, u64, Instant)> {
    let quiet = options.json;
    let history = Arc::default();
    let clients = start_clients(options, nodes, &history);
    let start = clock::now();
    let taken = || lock(&history).iter().filter(|s| s.outcome == SendOutcome::Accepted).count();
    let mut killed: Option<(u64, Instant)> = None;
    let mut restarted = false;
    let mut next_report = Duration::ZERO;
    while clients.iter().any(|c| !c.is_finished()) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if killed.is_none() && lock(&history).len() * 2 >= options.messages {
            let victim = nodes.wait_for_leader(Duration::from_secs(5)).await?;
            nodes.kill(victim).await?;
            killed = Some((victim, clock::now()));
            say(quiet, &format!("  SIGKILL to node {victim}, the leader"));
        }
        if let Some((victim, at)) = killed
            && !restarted
            && at.elapsed() > Duration::from_secs(3)
        {
            nodes.start(victim)?;
            restarted = true;
            say(quiet, &format!("  node {victim} restarted"));
        }
        if start.elapsed() > next_report {
            next_report += Duration::from_secs(2);
            say(
                quiet,
                &format!(
                    "  {:>3} s  accepted {}, delivered {}",
                    start.elapsed().as_secs(),
                    taken(),
                    customer.count()
                ),
            );
        }
        if start.elapsed() > Duration::from_secs(300) {
            bail!("the clients did not finish in five minutes");
        }
    }
    let Some((victim, killed_at)) = killed else { bail!("too few messages to kill a leader half way") };
    if !restarted {
        nodes.start(victim)?;
    }
    let history = std::mem::take(&mut *lock(&history));
    Ok((history, victim, killed_at))
}

fn percentile(sorted: &[u64], percent: usize) -> u64 {
    sorted.get((sorted.len() * percent / 100).min(sorted.len().saturating_sub(1))).copied().unwrap_or(0)
}

/// The result of the demonstration. Scripts depend on the serialized names.
#[derive(Serialize)]
struct Summary {
    sent: usize,
    accepted: usize,
    copies_accepted: usize,
    copies_handed_off: usize,
    lost: usize,
    duplicated: u64,
    altered: usize,
    nodes: Vec<NodeCounts>,
    killed: u64,
    kill_to_next_250_ms: Option<u64>,
    reply_p50_us: u64,
    reply_p99_us: u64,
    bodies_readable_after_erasure: usize,
}

/// The outcomes of the messages sent to one node.
#[derive(Serialize)]
struct NodeCounts {
    node: u64,
    accepted: usize,
    refused: usize,
    failed: usize,
    killed: bool,
}

fn summarize(
    history: &[SentMessage],
    accepted: &BTreeSet<String>,
    got: &BTreeMap<String, customer::ReceivedCopy>,
    readable: usize,
    victim: u64,
    killed_at: Instant,
) -> Summary {
    let lost = accepted.iter().filter(|copy| !got.contains_key(*copy)).count();
    let duplicated: u64 = got.values().map(|c| c.times - 1).sum();
    let altered = got.values().filter(|c| !c.intact).count();
    let mut latency: Vec<u64> =
        history.iter().filter(|s| s.outcome == SendOutcome::Accepted).map(|s| s.reply_us).collect();
    latency.sort_unstable();
    let next_250 = history
        .iter()
        .filter(|s| s.outcome == SendOutcome::Accepted && s.node != victim && s.begun > killed_at)
        .map(|s| s.ended)
        .min()
        .map(|at| at.duration_since(killed_at).as_millis() as u64);
    let nodes = (1..=3)
        .map(|node| {
            let count = |outcome| history.iter().filter(|s| s.node == node && s.outcome == outcome).count();
            NodeCounts {
                node,
                accepted: count(SendOutcome::Accepted),
                refused: count(SendOutcome::Refused),
                failed: count(SendOutcome::Failed),
                killed: node == victim,
            }
        })
        .collect();
    Summary {
        sent: history.len(),
        accepted: history.iter().filter(|s| s.outcome == SendOutcome::Accepted).count(),
        copies_accepted: accepted.len(),
        copies_handed_off: got.len(),
        lost,
        duplicated,
        altered,
        nodes,
        killed: victim,
        kill_to_next_250_ms: next_250,
        reply_p50_us: percentile(&latency, 50),
        reply_p99_us: percentile(&latency, 99),
        bodies_readable_after_erasure: readable,
    }
}

fn print_table(result: &Summary, good: bool, took: Duration) {
    let table = Table::new(0).left("", 44).right("", 10);
    let row = |label: &str, value: &dyn Display| println!("{}", table.row(&[&label, value]));
    let ms = |us: u64| format!("{:.1} ms", us as f64 / 1000.0);
    println!();
    row("messages accepted (250)", &result.accepted);
    row("  their copies, one a recipient", &result.copies_accepted);
    row("copies delivered to the customer", &result.copies_handed_off);
    row("lost", &result.lost);
    row("altered", &result.altered);
    row("duplicated", &result.duplicated);
    for NodeCounts { node, accepted, refused, failed, killed } in &result.nodes {
        let label =
            format!("node {node}{}: accepted / refused / failed", if *killed { ", killed" } else { "" });
        row(&label, &format!("{accepted} / {refused} / {failed}"));
    }
    row("from the kill to the next 250 elsewhere", &(or_dash(result.kill_to_next_250_ms) + " ms"));
    row("final reply, p50", &ms(result.reply_p50_us));
    row("final reply, p99", &ms(result.reply_p99_us));
    row("bodies readable in any data directory", &result.bodies_readable_after_erasure);
    println!();
    println!(
        "{} in {:.0} s",
        if good { "nothing lost, everything erased" } else { "FAILED" },
        took.as_secs_f64()
    );
}
