//! Measures by turns what checking and signing cost. Every relayed message must show their result.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;

use super::meter::{cpu_seconds, figure, hardware, median};
use crate::panel::smarthost::{Submitter, letter};
use crate::panel::{PATIENCE, Panel};
use crate::peers::milter::Milter;
use crate::peers::postfix::Postfix;
use crate::run::customer::Customer;
use crate::run::nodes::{Nodes, binary};
use crate::run::sender::Client;
use crate::tools::{free_port, programs, wait_for};

const CONNECTIONS: u64 = 48;
const SENDER: &str = "ann@acme.example";

/// The options of `authentication`.
#[derive(clap::Args)]
pub struct Options {
    /// An earlier program, which also takes turns
    #[arg(long)]
    before: Option<PathBuf>,
    /// Turns of each case, after one that warms up
    #[arg(long, default_value_t = 9)]
    runs: usize,
    /// Messages of 4 KiB on each connection in a turn; a quarter of that if they get signed
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(4..=1000))]
    messages: u64,
}

/// One system under one load.
#[derive(Clone, Copy)]
struct Case<'a> {
    title: &'static str,
    /// Opens a connection to the node with this id.
    connect: &'a dyn Fn(u64) -> Submitter,
    nodes: Option<&'a Nodes>,
    message: &'a str,
    count: u64,
    /// Text that each relayed message must contain.
    proof: &'static str,
}

impl Case<'_> {
    /// Returns the messages in a second, and the nodes' microseconds of CPU for one.
    fn turn(self, sink: &Customer) -> [f64; 2] {
        let Case { message, count, .. } = self;
        let pids = Vec::from_iter((1..=3).filter_map(|id| self.nodes?.pid(id)));
        let clients = Vec::from_iter((0..CONNECTIONS).map(|n| (self.connect)(1 + n % 3)));
        let (began, cpu, all) = (Instant::now(), cpu_seconds(&pids), (count * CONNECTIONS) as usize);
        std::thread::scope(|scope| {
            for mut client in clients {
                scope.spawn(move || {
                    (0..count)
                        .for_each(|_| drop(client.send(SENDER, "bob@test.example", message).expect("a 250")))
                });
            }
        });
        wait_for("the deliveries", PATIENCE, || sink.count() >= all);
        // Erasing and indexing count too.
        std::thread::sleep(Duration::from_secs(2));
        let (cpu, taken) = (self.nodes.map_or(f64::NAN, |_| cpu_seconds(&pids) - cpu), sink.drain());
        assert!(
            taken.iter().all(|(_, it)| String::from_utf8_lossy(&it.octets).contains(self.proof)),
            "{}",
            self.title
        );
        [all as f64 / (taken[all - 1].0 - began).as_secs_f64(), cpu * 1e6 / all as f64]
    }
}

fn at_mx(nodes: &Nodes, id: u64) -> Submitter {
    Submitter(Client::connect(id, &nodes.smtp(id)).expect("a running node"))
}

fn with_default_storage(_: u64, text: String) -> String {
    text.replace(
        "young_horizon = \"500ms\"\nsegment_bytes = \"8MiB\"\nreserve_bytes = \"16MiB\"",
        "reserve_bytes = \"256MiB\"",
    )
}

fn plain_cluster(program: PathBuf, sink: &Customer) -> Nodes {
    let mut nodes = Nodes::prepare(with_default_storage);
    nodes.use_program(program);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_healthy();
    nodes.route("test.example", sink.address());
    nodes
}

fn signing_postfix(dir: &Path, sink_port: u16) -> Option<(Postfix, Milter)> {
    programs(&["openssl"])?;
    Command::new("openssl").args(["genrsa", "-out", "dkim.key", "2048"]).current_dir(dir).output().ok()?;
    let dir = dir.display();
    let settings = format!(
        "Mode s\nDomain acme.example\nSelector s\nKeyFile {dir}/dkim.key\nRequireSafeKeys no\nCanonicalization relaxed/relaxed\n"
    );
    let milter = Milter::start("opendkim", "-x", &settings)?;
    let settings = format!(
        "relayhost = [127.0.0.1]:{sink_port}\nin_flow_delay = 0\nsmtpd_milters = inet:127.0.0.1:{}\n\
         smtpd_tls_security_level = encrypt\nsmtpd_tls_chain_files = {dir}/pki/node-1.key, {dir}/pki/node-1.crt\n",
        milter.port
    );
    Some((Postfix::start_with(free_port(), &settings)?, milter))
}

/// Runs all turns, and prints the table.
///
/// # Errors
/// If a program is missing, or the first message is refused.
pub fn run(options: &Options) -> Result<(), String> {
    let panel = Panel::start_smarthost_with(&with_default_storage);
    let (acme, sink, most) = (panel.customer("Acme", "acme.example"), &panel.server, 100_000_000);
    panel.dns.set_ttl(3600);
    panel.dns.set("acme.example", "TXT", &["v=spf1 ip4:127.0.0.1 -all"]);
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=reject"]);
    panel.dkim_key(&acme.domain_path);
    panel.limit(&acme, json!({ "sender_per_hour": most, "credential_per_hour": most, "credential_per_day": most, "customer_per_day": most }));
    panel.nodes.set_route("test.example", &["--to", sink.address(), "--dmarc", "follow"]);
    let login = panel.credential(&acme, json!({}));
    let message = &(letter(SENDER) + &format!("{}.\r\n", "Some words ".repeat(6)).repeat(58));
    login.connect(&panel.nodes, 1).send(SENDER, "bob@test.example", message)?;
    let signed = panel.wait_mail("bob", 0);
    sink.drain();
    let (plain, earlier) =
        (plain_cluster(binary(), sink), options.before.clone().map(|it| plain_cluster(it, sink)));
    let (postfix, _milter) =
        signing_postfix(panel.nodes.dir(), panel.server_port()).ok_or("no Postfix or OpenDKIM")?;

    let off = Case {
        title: "Checks off",
        connect: &|id| at_mx(&plain, id),
        nodes: Some(&plain),
        message: &format!("{}\r\n\r\n{}", signed.header, signed.body),
        count: options.messages,
        proof: "",
    };
    let signing = Case {
        title: "Signed",
        connect: &|id| login.connect(&panel.nodes, id),
        nodes: Some(&panel.nodes),
        message,
        count: options.messages / 4,
        proof: "d=acme.example",
    };
    let cases = [
        Case {
            title: "Checks off, earlier program",
            connect: &|id| at_mx(earlier.as_ref().unwrap_or(&plain), id),
            nodes: earlier.as_ref(),
            ..off
        },
        off,
        Case {
            title: "Checks on",
            connect: &|id| at_mx(&panel.nodes, id),
            nodes: signing.nodes,
            proof: "dkim=pass",
            ..off
        },
        signing,
        Case {
            title: "Signed by Postfix and OpenDKIM",
            connect: &|id| Submitter(Client::connect_encrypted(id, &postfix.address()).expect("Postfix")),
            nodes: None,
            ..signing
        },
    ];
    let mut turns = BTreeMap::<_, Vec<_>>::new();
    for case in (0..=options.runs).flat_map(|_| &cases[usize::from(earlier.is_none())..]) {
        let figures = case.turn(sink);
        eprintln!("{}: {}", case.title, figures.map(figure).join(" "));
        turns.entry(case.title).or_default().push(figures);
    }
    println!("| | Messages/s | CPU µs for one |\n| --- | --- | --- |");
    for (title, turns) in turns {
        let medians =
            [0, 1].map(|column| figure(median(&Vec::from_iter(turns[1..].iter().map(|it| it[column])))));
        println!("| {title} | {} |", medians.join(" | "));
    }
    println!("\nMedians of {} turns on {}, which all processes share.", options.runs, hardware());
    Ok(())
}
