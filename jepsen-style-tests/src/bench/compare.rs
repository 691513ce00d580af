//! Measures Holdfast and the installed Postfix, NATS and etcd by turns, on one file system.
//!
//! Each turn starts its system afresh and warms it up. Postfix has its own spool, no
//! `in_flow_delay`, and otherwise its defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::cluster::{Cluster, NOWHERE};
use super::disk::JournaledDisk;
use super::load::{Load, Report};
use super::meter::{cpu_seconds, figure, hardware, median, peak_mib};
use super::plot;
use super::stores::{self, Kind, Store};
use crate::peers::postfix::Postfix;
use crate::tools::{is_installed, program};

const HOLDFAST: &str = "Holdfast, three nodes";
/// The other systems get this many times fewer messages, so that turns take about as long.
const FEWER: u64 = 8;

/// The options of `compare`.
#[derive(clap::Args)]
pub struct Options {
    /// Gets `compare.md`, `compare.json` and `compare.svg`
    #[arg(long, default_value = "target/compare")]
    dir: PathBuf,
    /// Holds the file system of 3 GiB meanwhile; Postfix's user must be able to enter it
    #[arg(long, default_value = "/var/tmp")]
    scratch: PathBuf,
    /// Turns of each system and case
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Messages of 4 KiB in one of Holdfast's turns
    #[arg(long, default_value_t = 40_000, value_parser = clap::value_parser!(u64).range(200..=100_000))]
    messages: u64,
    /// Run only these cases
    #[arg(long, value_delimiter = ',', value_parser = CASES.map(|case| case.name))]
    only: Vec<String>,
    /// The first of the ports, of which 100 are used
    #[arg(long, default_value_t = 4500)]
    base_port: u16,
}

/// One kind of load.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    title: &'static str,
    /// Further options of `holdfast bench send`.
    load: &'static str,
    /// Divides the number of messages.
    fewer: u64,
    relays: bool,
    /// Set for the cases that only Holdfast runs: its settings of `[storage]`.
    storage: Option<&'static str>,
}

const ACCEPT: Case =
    Case { name: "accept", title: "Accepted", load: "", fewer: 1, relays: false, storage: None };
const RELAY: Case = Case { name: "relay", title: "Relayed to the end", relays: true, ..ACCEPT };
const WIDE: Case = Case {
    name: "wide",
    title: "Accepted over 200 connections",
    load: "--connections 200",
    storage: Some(""),
    ..ACCEPT
};
const CASES: [Case; 7] = [
    ACCEPT,
    RELAY,
    Case { name: "starttls", title: "Relayed, STARTTLS in and out", load: "--starttls", fewer: 2, ..RELAY },
    Case { name: "large", title: "Relayed, 64 KiB", load: "--size 64KiB", fewer: 8, ..RELAY },
    WIDE,
    Case {
        name: "slow-disk",
        title: "The same, 5 ms added to each sync",
        storage: Some("sync_delay = \"5ms\""),
        ..WIDE
    },
    Case { name: "failover", title: "Leader killed", load: "--rate 500", fewer: 20, ..WIDE },
];

/// The runs of each system, by the name of what was measured.
#[derive(Default)]
struct Results {
    systems: Vec<String>,
    rows: Vec<(String, BTreeMap<String, Vec<f64>>)>,
}

impl Results {
    fn add(&mut self, system: &str, case: Case, measure: &str, value: f64) {
        let name = format!("{}, {measure}", case.title);
        eprintln!("{system}: {name}: {}", figure(value));
        if !self.systems.iter().any(|known| known == system) {
            self.systems.push(system.into());
        }
        let row = self.rows.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            self.rows.push((name, BTreeMap::new()));
            self.rows.len() - 1
        });
        self.rows[row].1.entry(system.into()).or_default().push(value);
    }

    /// Adds the measures of an SMTP load that cost `cpu` seconds.
    fn add_load(&mut self, system: &str, case: Case, report: &Report, cpu: f64) {
        let rate = report.number(if case.relays { "delivered/per_second" } else { "accepted/per_second" });
        self.add(system, case, "messages/s", rate);
        if [ACCEPT.name, RELAY.name].contains(&case.name) {
            self.add(system, case, "CPU s per 1,000", 1000.0 * cpu / report.number("accepted/messages"));
            self.add(system, case, "final reply p99 ms", report.number("accepted/latency_ms/p99"));
        }
    }

    fn table(&self) -> String {
        let postfix = self.systems.iter().find(|name| name.starts_with("Postfix"));
        let ratio = if postfix.is_some() { " Holdfast / Postfix |" } else { "" };
        let columns = 1 + self.systems.len() + usize::from(postfix.is_some());
        let mut table = format!("| | {} |{ratio}\n|{}\n", self.systems.join(" | "), " --- |".repeat(columns));
        for (name, runs) in &self.rows {
            let of = |system: &str| runs.get(system).map_or(f64::NAN, |runs| median(runs));
            let values = self.systems.iter().map(|system| of(system));
            let cells = values.chain(postfix.map(|postfix| of(HOLDFAST) / of(postfix))).map(figure);
            table += &format!("| {name} | {} |\n", Vec::from_iter(cells).join(" | "));
        }
        table
    }

    fn plot(&self, caption: &str) -> String {
        let rates = self.rows.iter().filter(|(name, runs)| name.ends_with("messages/s") && runs.len() > 1);
        let groups = rates.map(|(name, runs)| {
            let systems = self.systems.iter().filter_map(|system| Some((&**system, &**runs.get(system)?)));
            (&**name, systems.collect())
        });
        plot::bars(&Vec::from_iter(groups), caption)
    }
}

struct Bench<'a> {
    options: &'a Options,
    disk: &'a Path,
    sink: String,
    results: Results,
}

impl Bench<'_> {
    fn load_of(&self, case: Case, messages: u64) -> String {
        let sink = if case.relays { format!("--sink {}", self.sink) } else { String::new() };
        format!("--messages {} {} {sink}", (messages / case.fewer).max(1), case.load)
    }

    /// Warms up the processes `pids`, then measures them.
    fn smtp(
        &mut self,
        system: &str,
        case: Case,
        servers: &str,
        pids: &[u32],
        messages: u64,
    ) -> Result<(), String> {
        Load::run(servers, &self.load_of(case, messages / 10))?;
        let before = cpu_seconds(pids);
        let report = Load::run(servers, &self.load_of(case, messages))?;
        // Erasing, indexing and unlinking count too.
        std::thread::sleep(Duration::from_secs(2));
        self.results.add_load(system, case, &report, cpu_seconds(pids) - before);
        Ok(())
    }

    fn holdfast(&mut self, case: Case) -> Result<(), String> {
        let dir = tempfile::tempdir_in(self.disk).map_err(|e| e.to_string())?;
        let storage = case.storage.unwrap_or_default();
        let settings = format!(
            "[log]\noutput = \"mail-{{id}}.log\"\n[storage]\nreserve_bytes = \"128MiB\"\n{storage}\n"
        );
        let mut cluster = Cluster::open(&dir.path().join("cluster"), self.options.base_port, &settings)?;
        cluster
            .ask(&format!("route set bench.test --to {}", if case.relays { &self.sink } else { NOWHERE }))?;
        let servers = cluster.smtp(&[1, 2, 3]);
        if case.name == "failover" {
            let (leader, messages) = (cluster.leader()?, self.options.messages.max(20_000));
            let load = Load::start(&servers, &self.load_of(case, messages))?;
            std::thread::sleep(Duration::from_millis(1000));
            cluster.kill(leader);
            let gap = load.report()?.number("accepted/longest_gap_ms");
            self.results.add(HOLDFAST, case, "seconds to the next 250", gap / 1000.0);
            return Ok(());
        }
        self.smtp(HOLDFAST, case, &servers, &cluster.pids(), self.options.messages)?;
        if case.name == RELAY.name {
            self.results.add(HOLDFAST, case, "peak MiB of a node", peak_mib(&cluster.pids()));
        }
        Ok(())
    }

    fn postfix(&mut self, case: Case) -> Result<(), String> {
        let (host, port) = self.sink.split_once(':').unwrap_or_default();
        let mut settings = format!("relayhost = [{host}]:{port}\nin_flow_delay = 0\n");
        if !case.relays {
            settings += "smtpd_client_restrictions = check_client_access static:HOLD\n";
        }
        if case.load == "--starttls" {
            let pem = self.disk.join("postfix.pem");
            let mut openssl = Command::new(program("openssl").ok_or("no OpenSSL")?);
            openssl.args(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=postfix".split(' '),
            );
            openssl
                .arg("-keyout")
                .arg(&pem)
                .arg("-out")
                .arg(&pem)
                .output()
                .map_err(|e| format!("openssl: {e}"))?;
            settings += &format!(
                "smtpd_tls_security_level = may\nsmtp_tls_security_level = may\nsmtpd_tls_chain_files = {}\n",
                pem.display()
            );
        }
        let postfix =
            Postfix::start_within(self.disk, self.options.base_port + 98, &settings).ok_or("no Postfix")?;
        let version = Command::new(program("postconf").ok_or("no Postfix")?)
            .args(["-d", "-h", "mail_version"])
            .output();
        let name = format!(
            "Postfix {}, one node",
            String::from_utf8_lossy(&version.map_err(|e| e.to_string())?.stdout).trim()
        );
        self.smtp(
            &name,
            case,
            &postfix.address(),
            &Vec::from_iter(postfix.pid()),
            self.options.messages / FEWER,
        )
    }

    fn store(&mut self, kind: Kind, version: &str) -> std::io::Result<()> {
        let name = match kind {
            Kind::Nats if stores::nats_syncs(version) => format!("NATS {version}, three nodes"),
            Kind::Nats => format!("NATS {version}, three nodes, no sync"),
            Kind::Etcd => format!("etcd {version}, three nodes, by JSON"),
        };
        let dir = tempfile::tempdir_in(self.disk)?;
        let (store, count) = (Store::start(kind, dir.path())?, self.options.messages / FEWER * 2);
        store.load(50, count / 10)?;
        let before = cpu_seconds(&store.pids());
        let (rate, p99) = store.load(50, count)?;
        self.results.add(&name, ACCEPT, "messages/s", rate);
        self.results.add(
            &name,
            ACCEPT,
            "CPU s per 1,000",
            (cpu_seconds(&store.pids()) - before) * 1000.0 / count as f64,
        );
        self.results.add(&name, ACCEPT, "final reply p99 ms", p99);
        Ok(())
    }

    fn turn(&mut self, case: Case) -> Result<(), String> {
        self.holdfast(case)?;
        if case.storage.is_none() && is_installed("postfix") {
            self.postfix(case)?;
        }
        for (kind, program) in [(Kind::Nats, "nats-server"), (Kind::Etcd, "etcd")] {
            let version = (case.name == ACCEPT.name && is_installed(program)).then(|| stores::version(kind));
            if let Some(version) = version.flatten() {
                self.store(kind, &version).map_err(|e| format!("{program}: {e}"))?;
            }
        }
        Ok(())
    }
}

/// Runs all turns, prints the table, and writes it with the runs and a plot.
///
/// # Errors
/// The reason, if a system or a load fails.
pub fn run(options: &Options) -> Result<(), String> {
    let disk = JournaledDisk::within(&options.scratch)?;
    let sink = format!("127.0.0.1:{}", options.base_port + 99);
    let mut bench = Bench { options, disk: &disk.mount, sink, results: Results::default() };
    let is_wanted =
        |case: &Case| options.only.is_empty() || options.only.iter().any(|name| name == case.name);
    for _ in 0..options.runs {
        CASES.into_iter().filter(is_wanted).try_for_each(|case| bench.turn(case))?;
    }
    let caption = format!("Medians of {} turns on {}, which all processes share.", options.runs, hardware());
    let (results, dir) = (bench.results, &options.dir);
    let table = format!("{}\n{caption}\n", results.table());
    let json =
        serde_json::json!({ "hardware": hardware(), "runs": BTreeMap::from_iter(results.rows.clone()) });
    let files = [
        ("md", table.clone()),
        ("json", format!("{json:#}\n")),
        ("svg", results.plot(&format!("{caption} Lines span the turns."))),
    ];
    let write = |(end, text): (&str, String)| std::fs::write(dir.join("compare").with_extension(end), text);
    let written = std::fs::create_dir_all(dir).and_then(|()| files.into_iter().try_for_each(write));
    print!("{table}");
    written.map_err(|e| format!("{}: {e}", dir.display()))
}
