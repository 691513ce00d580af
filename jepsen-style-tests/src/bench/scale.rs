//! Fills a queue step by step, and measures at each step what its length costs.
//!
//! The mail waits for two domains that are down; a tenth of it for `doomed.test`. Rates and
//! latencies are measured by turns with a second cluster whose queue is empty.
//!
//! A start loads the segments' summaries, and replays the removal of each row that is not yet
//! compacted away. A removal by domain first scans the whole queue, and then keeps pace with the
//! erasure of the bodies.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use super::cluster::{Cluster, NOWHERE};
use super::load::Load;
use super::meter::{figure, hardware, median, peak_mib, wait_idle};

const ALL: &[usize] = &[1, 2, 3];
/// A mail log of ten million messages would take more disk than they do.
const SETTINGS: &str =
    "[log]\noutput = \"/dev/null\"\n[trace]\nkeep = \"0s\"\n[queue]\nmessages_max = 1000000000\n";

/// The options of `scale`.
#[derive(clap::Args)]
pub struct Options {
    /// Keeps the cluster, and `scale.md` and `scale.json`. A second run goes on with its queue
    #[arg(long, default_value = "target/scale")]
    dir: PathBuf,
    /// The lengths of the queue; ten million take 30 GB of disk
    #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000,10000000")]
    steps: Vec<u64>,
    /// Turns of each comparison with the empty queue; many short ones even out a noisy machine
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// Messages of each turn
    #[arg(long, default_value_t = 5000)]
    messages: u64,
    /// The first of the ports, of which 100 are used
    #[arg(long, default_value_t = 4600)]
    base_port: u16,
}

/// The name of each measure with its value, in the order of the table.
type Column = Vec<(&'static str, f64)>;

struct Bench<'a> {
    options: &'a Options,
    full: Cluster,
    empty: Cluster,
    sink: String,
}

fn seconds(work: impl FnOnce() -> Result<(), String>) -> Result<f64, String> {
    let began = Instant::now();
    work().map(|()| began.elapsed().as_secs_f64())
}

impl Bench<'_> {
    /// Tops up both domains to their share of `messages`.
    fn fill(&self, messages: u64) -> Result<(), String> {
        let shape = self.full.ask("queue shape --json")?;
        let shape: serde_json::Value = serde_json::from_str(&shape).map_err(|e| format!("shape: {e}"))?;
        let mut loads = Vec::new();
        for (domain, tenths) in [("down.test", 9), ("doomed.test", 1)] {
            let mut domains = shape["domains"].as_array().into_iter().flatten();
            let waiting = domains.find(|it| it["domain"] == domain).and_then(|it| it["recipients"].as_u64());
            if let missing @ 1.. = (messages / 10 * tenths).saturating_sub(waiting.unwrap_or(0)) {
                let load = format!(
                    "--domain {domain} --messages {missing} --size 300 --connections {}",
                    20 * tenths
                );
                loads.push(Load::start(&self.full.smtp(ALL), &load)?);
            }
        }
        loads.into_iter().try_for_each(|load| load.report().map(drop))
    }

    /// Returns the medians of `measure` for the full and for the empty queue.
    fn by_turns(&self, load: &str, measure: &str) -> Result<(f64, f64), String> {
        let mut found = [Vec::new(), Vec::new()];
        for turn in 0..2 * self.options.runs {
            let n = turn.div_ceil(2) % 2;
            let servers = [&self.full, &self.empty][n].smtp(ALL);
            found[n].push(Load::run(&servers, &format!("--sink {} {load}", self.sink))?.number(measure));
        }
        Ok((median(&found[0]), median(&found[1])))
    }

    /// Kills the nodes `killed`, starts the nodes `started`, and times the next 250 from `asked`.
    fn next_250(&mut self, killed: &[usize], started: &[usize], asked: &[usize]) -> Result<f64, String> {
        killed.iter().for_each(|id| self.full.kill(*id));
        let took = seconds(|| {
            started.iter().try_for_each(|id| self.full.start(*id))?;
            let one =
                || Load::start(&self.full.smtp(asked), "--domain down.test --messages 1 --connections 1");
            while one()?.report()?.number("accepted/messages") < 1.0 {}
            Ok(())
        })?;
        killed.iter().filter(|id| !started.contains(id)).try_for_each(|id| self.full.start(*id))?;
        self.full.wait_healthy()?;
        wait_idle(&self.full.pids());
        Ok(took)
    }

    fn first_lines(&self) -> Result<(), String> {
        let list = self.full.command("queue list").stdout(Stdio::piped()).spawn();
        let mut list = list.map_err(|e| format!("queue list: {e}"))?;
        let lines = list.stdout.take().map_or(0, |out| BufReader::new(out).lines().take(10).count());
        drop(list.wait());
        if lines == 10 { Ok(()) } else { Err("`queue list` printed fewer than ten lines".into()) }
    }

    /// Removes `doomed.test` while other mail flows. Returns the time, and the longest gap in ms.
    fn remove(&self) -> Result<(f64, f64), String> {
        let load = format!("--sink {} --rate 200 --messages 200", self.sink);
        let mut gap = 0.0f64;
        std::thread::scope(|scope| {
            let removal = scope
                .spawn(|| seconds(|| self.full.ask("queue remove --to-domain doomed.test --yes").map(drop)));
            while gap == 0.0 || !removal.is_finished() {
                gap = gap.max(Load::run(&self.full.smtp(ALL), &load)?.number("accepted/longest_gap_ms"));
            }
            Ok((removal.join().map_err(|_| "the removal panicked")??, gap))
        })
    }

    /// Starts a follower without summaries. Returns the time to its first 250, and its peak memory.
    fn full_read(&mut self) -> Result<(f64, f64), String> {
        let follower = [self.full.leader()? % 3 + 1];
        self.full.kill(follower[0]);
        self.full.delete_summaries(follower[0])?;
        let seconds = self.next_250(&[], &follower, &follower)?;
        let found = (seconds, peak_mib(&self.full.pids()[follower[0] - 1..][..1]));
        // That peak must not count for the next step.
        self.next_250(&follower, &follower, &follower).map(|_| found)
    }

    fn measure(&mut self) -> Result<Column, String> {
        wait_idle(&self.full.pids());
        let mut memory = peak_mib(&self.full.pids());
        let whole = self.next_250(ALL, ALL, ALL)?;
        let leader = self.full.leader()?;
        let follower = leader % 3 + 1;
        let third = (leader + 1) % 3 + 1;
        let one = self.next_250(&[follower], &[follower], &[follower])?;
        memory = memory.max(peak_mib(&self.full.pids()));
        let failover = self.next_250(&[leader], &[], &[follower, third])?;
        let messages = self.options.messages;
        let (rate, empty_rate) = self.by_turns(&format!("--messages {messages}"), "accepted/per_second")?;
        let trickle = format!("--rate 500 --messages {}", messages / 20);
        let (latency, empty_latency) = self.by_turns(&trickle, "delivered/latency_ms/p50")?;
        let list = seconds(|| self.first_lines())?;
        let shape = seconds(|| self.full.ask("queue shape").map(drop))?;
        let (removal, gap) = self.remove()?;
        memory = memory.max(peak_mib(&self.full.pids()));
        let (full_read, full_read_mib) = self.full_read()?;
        Ok(vec![
            ("Peak memory of any node, MiB", memory),
            ("Accepting while relaying, messages/s", rate),
            ("The same with an empty queue", empty_rate),
            ("Another customer's mail, client to destination, p50 ms", latency),
            ("The same with an empty queue, ms", empty_latency),
            ("One node's start to its first 250, s", one),
            ("All three nodes' start to the first 250, s", whole),
            ("Leader killed to the next 250, s", failover),
            ("`queue list \\| head`, s", list),
            ("`queue shape`, s", shape),
            ("Removing a tenth by domain, s", removal),
            ("Longest gap between 250s meanwhile, ms", gap),
            ("A start that reads the whole log after that, s", full_read),
            ("Peak memory of that start, MiB", full_read_mib),
        ])
    }
}

fn table(columns: &BTreeMap<u64, Column>) -> String {
    let mut rows = vec![String::from("| Messages waiting |"), String::from("| --- |")];
    rows.extend(columns.values().take(1).flatten().map(|(name, _)| format!("| {name} |")));
    for (messages, column) in columns {
        let head =
            [if *messages < 1000 { messages.to_string() } else { figure(*messages as f64) }, "---".into()];
        let cells = head.into_iter().chain(column.iter().map(|(_, value)| figure(*value)));
        rows.iter_mut().zip(cells).for_each(|(row, cell)| *row += &format!(" {cell} |"));
    }
    format!("{}\n\nOn {}.\n", rows.join("\n"), hardware())
}

/// Runs the steps, and prints the table.
///
/// # Errors
/// The reason, if a node, a load or a command fails.
pub fn run(options: &Options) -> Result<(), String> {
    let Options { dir, base_port, .. } = options;
    let mut bench = Bench {
        options,
        full: Cluster::open(dir, *base_port, SETTINGS)?,
        empty: Cluster::open(&dir.join("empty"), base_port + 50, SETTINGS)?,
        sink: format!("127.0.0.1:{}", base_port + 99),
    };
    for cluster in [&bench.full, &bench.empty] {
        for (domain, to) in [("down.test", NOWHERE), ("doomed.test", NOWHERE), ("bench.test", &bench.sink)] {
            cluster.ask(&format!("route set {domain} --to {to}"))?;
        }
    }
    let mut columns = BTreeMap::new();
    for &messages in &options.steps {
        let waiting = bench.full.status()?["queue"]["messages"].as_u64().unwrap_or(0);
        if waiting > messages + messages / 10 {
            eprintln!("{messages} is left out, because {waiting} wait already");
            continue;
        }
        eprintln!("filling from {waiting} to {messages}");
        bench.fill(messages)?;
        columns.insert(messages, bench.measure()?);
        let json = serde_json::to_string_pretty(&columns).map_err(|e| e.to_string())?;
        let written = std::fs::write(dir.join("scale.json"), json);
        written
            .and_then(|()| std::fs::write(dir.join("scale.md"), table(&columns)))
            .map_err(|e| e.to_string())?;
    }
    print!("{}", table(&columns));
    Ok(())
}
