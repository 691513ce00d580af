//! Measures Holdfast and the installed Postfix, NATS and etcd by turns, on one file system.
//!
//! Each turn starts its system afresh and warms it up. Postfix has its own spool, no
//! `in_flow_delay`, X25519 as its key exchange, and otherwise its defaults.
//!
//! Postfix is Debian's package, without replication. It gets an eighth of the messages, except in
//! the backlog, so that the turns take about as long. Both systems store their mail on one ext4
//! file system with a journal, on a loop device.
//!
//! Holdfast's key exchange is ML-KEM, which Postfix's OpenSSL lacks. Postfix is held to its own
//! first choice, because the load generator would otherwise make it use P-384 and halve its rate.
//! Asking for X25519 costs it a second ClientHello on each incoming connection.
//!
//! CPU time includes the two seconds after the load, in which bodies are erased and the index
//! catches up. Bytes written are counted by the device, for all three nodes. `--before PROGRAM`
//! lets an earlier Holdfast take turns too.
//!
//! With real mail, no function takes a tenth of the processor. Each of the three nodes receives a
//! body over TLS, writes it and overwrites it. The cores are idle for a part of the time, because
//! 50 clients wait for the syncs of three nodes on one disk. That wait also sets the time to the
//! final reply.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::cases::{ACCEPT, AT_REST, CASES, Case, DEAD, FAR, MANY, REAL, REAL_BYTES, RELAY, SERVICE};
use super::cluster::{Cluster, NOWHERE, version};
use super::disk::{JournaledDisk, bytes_written};
use super::distance::away_from;
use super::load::Load;
use super::meter::{cpu_seconds, hardware, peak_mib};
use super::results::{HOLDFAST, Results};
use super::stores::{self, Kind, Store};
use super::turns::with_default_storage;
use crate::fleet::Setup;
use crate::fleet::trial::NAMES;
use crate::peers::postfix::{Postfix, USUAL_KEY_EXCHANGE};
use crate::run::nodes::binary;
use crate::service::site::Site;
use crate::tools::{is_installed, program, secret};

const PLOT_LEGEND: &str = "Messages a second, relayed to the end. Lines span the turns. \
    TLS: X25519MLKEM768 for Holdfast, X25519 for Postfix.";
const FLEET: &str = "Holdfast, nine nodes";
/// The other systems get this many times fewer messages, so that turns take about as long.
const FEWER: u64 = 8;

/// The options of `compare`.
#[derive(clap::Args)]
pub struct Options {
    /// An earlier program, which also takes turns; may be repeated
    #[arg(long)]
    before: Vec<PathBuf>,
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

struct Bench<'a> {
    options: &'a Options,
    disk: &'a Path,
    sink: String,
    /// The same sink, 70 ms away.
    far_sink: String,
    results: Results,
}

/// Writes a key for encryption at rest into `dir`, and returns the setting that names it.
fn at_rest_key(dir: &Path) -> String {
    let key = dir.join("at-rest.key");
    secret(&key, &"5a".repeat(32));
    format!("key_file = \"{}\"", key.display())
}

impl Bench<'_> {
    fn load_of(&self, case: Case, messages: u64) -> String {
        let sink = if case.relays { format!("--sink {}", self.sink) } else { String::new() };
        format!("--messages {} {} {sink}", (messages / case.fewer).max(1), case.load)
    }

    fn destination(&self, case: Case) -> &str {
        if case.name == FAR.name { &self.far_sink } else { &self.sink }
    }

    /// Gives each subdomain a destination of its own: a first host, and a second that is never up.
    fn many(&mut self, system: &str, case: Case, cluster: &Cluster, dir: &Path) -> Result<(), String> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").map_err(|e| e.to_string())?;
        let silent = listener.local_addr().map_err(|e| e.to_string())?.to_string();
        let route = |n: u32, domain: &str, to: &str| {
            format!("[routes.\"d{n}.{domain}\"]\nto = [\"{to}\", \"127.1.{}.{}:1\"]\n", n / 256, n % 256)
        };
        let dead = (1..=100).map(|n| route(n, "dead.test", if n % 5 == 0 { NOWHERE } else { &silent }));
        let routes = String::from_iter((1..=900).map(|n| route(n, "bench.test", &self.sink)).chain(dead));
        std::fs::write(dir.join("routes.toml"), routes).map_err(|e| e.to_string())?;
        cluster.ask(&format!("apply {}/routes.toml --yes", dir.display()))?;
        let servers = cluster.smtp(&[1, 2, 3]);
        let messages = self.options.messages;
        if case.name == DEAD.name {
            Load::run(&servers, "--domain dead.test --subdomains 100 --messages 3000")?;
        }
        self.smtp(system, case, &servers, &cluster.pids(), messages)?;
        let report = Load::run(&servers, &(self.load_of(case, messages / 20) + " --rate 500"))?;
        self.results.add(
            system,
            case,
            "p99 ms to the server at 500/s",
            report.number("delivered/latency_ms/p99"),
        );
        Ok(())
    }

    /// Sends to all nodes of a fleet, for a customer whose mail is checked, scanned and encrypted.
    fn service(&mut self) -> Result<(), String> {
        let port = self.options.base_port + 99;
        let Some(site) = Site::start() else {
            let is_named = !self.options.only.is_empty();
            return if is_named { Err("no scanners; `.ci/install` unpacks them".into()) } else { Ok(()) };
        };
        let dir = tempfile::tempdir().map_err(|e| e.to_string())?;
        let storage = format!("[storage]\n{}", at_rest_key(dir.path()));
        let edit = move |id, text| with_default_storage(id, text).replace("[storage]", &storage);
        let fleet = site.fleet(Setup::new(&NAMES).without_relays(), port, edit);
        let panel = fleet.panel();
        let domain = "clinic.example";
        panel.dns.set_ttl(3600);
        let clinic = panel.relayed_customer("Clinic", domain, &["user1"]);
        // The load must be delivered, whatever points the model gives it.
        panel.set_filter(&clinic, serde_json::json!({ "on": true, "quarantine_at": 50, "refuse_at": 50 }));
        let route = serde_json::json!({ "hosts": [format!("relay.example:{port}")], "tls": "opportunistic" });
        panel.api().put(&format!("{}/route?force=true", clinic.domain_path), route).assert_ok();
        let servers = Vec::from_iter(fleet.addresses().into_iter().map(|it| it.1)).join(",");
        let send = |messages| {
            Load::run(
                &servers,
                &format!("{} --domain {domain} --from lab@far.example", self.load_of(SERVICE, messages)),
            )
        };
        send(self.options.messages / 10)?;
        let nodes = NAMES.iter().flat_map(|name| (1..=3).filter_map(|id| fleet.nodes(name).pid(id)));
        let processes = [Vec::from_iter(nodes), site.scanner_pids()];
        let before = processes.each_ref().map(|pids| cpu_seconds(pids));
        let report = send(self.options.messages)?;
        std::thread::sleep(Duration::from_secs(2));
        let after = processes.each_ref().map(|pids| cpu_seconds(pids));
        let log = NAMES.map(|name| fleet.maillog(name)).concat();
        for proof in ["dmarc=pass", "score="] {
            if (log.matches(proof).count() as f64) < report.number("accepted/messages") {
                return Err(format!("the fleet has relayed mail without `{proof}` in its log"));
            }
        }
        self.results.add_load(FLEET, SERVICE, &report, f64::NAN);
        for (n, whose) in ["the nodes", "rspamd and clamd"].into_iter().enumerate() {
            let cpu_us = (after[n] - before[n]) * 1e6 / report.number("accepted/messages");
            self.results.add(FLEET, SERVICE, &format!("CPU µs for one in {whose}"), cpu_us);
        }
        Ok(())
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
        if [REAL.name, AT_REST.name].contains(&case.name) {
            std::thread::sleep(Duration::from_secs(2));
        }
        let written = bytes_written(self.disk);
        let before = cpu_seconds(pids);
        let report = Load::run(servers, &self.load_of(case, messages))?;
        // Erasing, indexing and unlinking count too.
        std::thread::sleep(Duration::from_secs(2));
        self.results.add_load(system, case, &report, cpu_seconds(pids) - before);
        if case.name == REAL.name {
            // Segments are recycled after the next checkpoints.
            std::thread::sleep(Duration::from_secs(if system.starts_with("Postfix") { 0 } else { 10 }));
            let mail = REAL_BYTES * report.number("accepted/messages");
            self.results.add(
                system,
                case,
                "bytes written for each byte",
                (bytes_written(self.disk) - written) / mail,
            );
        }
        Ok(())
    }

    fn holdfast(&mut self, system: &str, program: &Path, case: Case) -> Result<(), String> {
        let dir = tempfile::tempdir_in(self.disk).map_err(|e| e.to_string())?;
        let storage = match case.name == AT_REST.name {
            true => at_rest_key(dir.path()),
            false => case.storage.unwrap_or_default().into(),
        };
        let settings = format!(
            "[log]\noutput = \"mail-{{id}}.log\"\n[storage]\nreserve_bytes = \"128MiB\"\n{storage}\n"
        );
        let mut cluster =
            Cluster::of(program, &dir.path().join("cluster"), self.options.base_port, &settings)?;
        if case.load == MANY.load {
            return self.many(system, case, &cluster, dir.path());
        }
        cluster.ask(&format!(
            "route set bench.test --to {}",
            if case.relays { self.destination(case) } else { NOWHERE }
        ))?;
        let servers = cluster.smtp(&[1, 2, 3]);
        if case.name == "failover" {
            let leader = cluster.leader()?;
            let messages = self.options.messages.max(20_000);
            let load = Load::start(&servers, &self.load_of(case, messages))?;
            std::thread::sleep(Duration::from_millis(1000));
            cluster.kill(leader);
            let gap = load.report()?.number("accepted/longest_gap_ms");
            self.results.add(system, case, "seconds to the next 250", gap / 1000.0);
            return Ok(());
        }
        self.smtp(system, case, &servers, &cluster.pids(), self.options.messages)?;
        if case.name == RELAY.name {
            self.results.add(system, case, "peak MiB of a node", peak_mib(&cluster.pids()));
        }
        Ok(())
    }

    fn postfix(&mut self, case: Case) -> Result<(), String> {
        let (host, port) = self.destination(case).split_once(':').unwrap_or_default();
        let mut settings = format!("relayhost = [{host}]:{port}\nin_flow_delay = 0\n");
        if !case.relays {
            settings += "smtpd_client_restrictions = check_client_access static:HOLD\n";
        }
        if case.name == FAR.name {
            settings += "smtp_tls_connection_reuse = yes\n";
        }
        if case.load.contains("--starttls") {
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
            settings += USUAL_KEY_EXCHANGE;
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
            // Both get the same backlog, so that opening the connections weighs the same.
            self.options.messages / if case.name == FAR.name { 1 } else { FEWER },
        )
    }

    fn store(&mut self, kind: Kind, version: &str) -> std::io::Result<()> {
        let name = match kind {
            Kind::Nats if stores::nats_syncs(version) => format!("NATS {version}, three nodes"),
            Kind::Nats => format!("NATS {version}, three nodes, no sync"),
            Kind::Etcd => format!("etcd {version}, three nodes, by JSON"),
        };
        let dir = tempfile::tempdir_in(self.disk)?;
        let store = Store::start(kind, dir.path())?;
        let count = self.options.messages / FEWER * 2;
        store.load(50, count / 10)?;
        let before = cpu_seconds(&store.pids());
        let (rate, p99) = store.load(50, count)?;
        self.results.add(&name, ACCEPT, "messages/s", rate);
        self.results.add(
            &name,
            ACCEPT,
            "CPU µs for one",
            (cpu_seconds(&store.pids()) - before) * 1e6 / count as f64,
        );
        self.results.add(&name, ACCEPT, "final reply p99 ms", p99);
        Ok(())
    }

    fn turn(&mut self, case: Case) -> Result<(), String> {
        if case.name == SERVICE.name {
            return self.service();
        }
        self.holdfast(HOLDFAST, &binary(), case)?;
        for program in &self.options.before {
            self.holdfast(&version(program)?, program, case)?;
        }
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
    let disk = JournaledDisk::within(&options.scratch, 3)?;
    let sink = format!("127.0.0.1:{}", options.base_port + 99);
    let far_sink = away_from(sink.clone(), Duration::from_millis(70)).map_err(|e| e.to_string())?;
    let mut bench = Bench { options, disk: &disk.mount, sink, far_sink, results: Results::default() };
    let is_wanted =
        |case: &Case| options.only.is_empty() || options.only.iter().any(|name| name == case.name);
    for _ in 0..options.runs {
        CASES.into_iter().filter(is_wanted).try_for_each(|case| bench.turn(case))?;
    }
    let caption = format!("Medians of {} turns on {}, which all processes share.", options.runs, hardware());
    let results = bench.results;
    let dir = &options.dir;
    let table = format!("{}\n{caption}\n", results.table());
    let files = [
        ("md", table.clone()),
        ("json", format!("{:#}\n", results.json())),
        ("svg", results.plot(&format!("{PLOT_LEGEND}\n{caption}"))),
    ];
    let write = |(end, text): (&str, String)| std::fs::write(dir.join("compare").with_extension(end), text);
    let written = std::fs::create_dir_all(dir).and_then(|()| files.into_iter().try_for_each(write));
    print!("{table}");
    written.map_err(|e| format!("{}: {e}", dir.display()))
}
