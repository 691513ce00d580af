//! Measures by turns what the filter costs, and what a flood for one domain costs the others.
//!
//! The load is that of `authentication`. The filtered rows include the checks of the sender, the
//! learned model and the other protections that come with the filter. The CPU time leaves out the
//! scanners. The flood, its scans and the nodes share the cores.

use std::path::PathBuf;
use std::time::Instant;

use super::load::Load;
use super::meter::{figure, median};
use super::turns::{CONNECTIONS, Case, SENDER, at_mx, plain_cluster, take_turns, with_default_storage};
use crate::panel::Panel;
use crate::panel::filter::{FEATURE_LEVEL, STRANGER, letter, section};
use crate::panel::smarthost::Submitter;
use crate::peers::postfix::Postfix;
use crate::peers::scanners::{Clamd, Rspamd};
use crate::run::nodes::binary;
use crate::run::sender::Client;
use crate::tools::free_port;

const POSTFIX: &str = "One Postfix with that rspamd as a milter";
const ALONE: &str = "That rspamd alone, without relaying";

/// The options of `filter`.
#[derive(clap::Args)]
pub struct Options {
    /// An earlier program, which also takes turns
    #[arg(long)]
    before: Option<PathBuf>,
    /// Turns of each case, after one that warms up
    #[arg(long, default_value_t = 9)]
    runs: usize,
    /// Messages of 4 KiB on each connection in a turn; a tenth of that if they get scanned
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(10..=1000))]
    messages: u64,
}

/// Starts a cluster whose node 1 also listens at `door`, and so has clients of two networks.
fn filtering(section: &str, door: &str, sink: Option<&str>) -> Panel {
    let panel = Panel::start_smarthost_with(&|id, text| {
        let listener = if id == 1 {
            format!("[[smtp.listener]]\nname = \"other\"\naddress = \"{door}\"\n")
        } else {
            String::new()
        };
        with_default_storage(id, text) + section + &listener
    });
    panel.dns.set_ttl(3600);
    // This name server's denials cannot be cached, so each lookup gets a record.
    panel.dns.set("acme.example", "TXT", &["v=spf1 ip4:127.0.0.0/8 -all"]);
    panel.dns.set("_dmarc.acme.example", "TXT", &["v=DMARC1; p=reject"]);
    panel.nodes.wait_level(FEATURE_LEVEL);
    // Learned points could take the flood below its threshold.
    for (domain, from, learned) in [("test.example", "50", "true"), ("flooded.example", "1", "false")] {
        let to = sink.unwrap_or(panel.server.address());
        panel.nodes.set_route(
            domain,
            &[
                "--to",
                to,
                "--filter",
                "true",
                "--learned",
                learned,
                "--quarantine-at",
                from,
                "--refuse-at",
                "50",
            ],
        );
    }
    panel
}

/// Returns the scans a second, if each client of a turn asks rspamd itself `count` times.
fn scan_rate(rspamd: &Rspamd, message: &str, count: u64) -> f64 {
    let facts = format!("From: <{SENDER}>\r\nRcpt: <bob@test.example>\r\nHelo: far.example\r\nIP: 127.0.0.9");
    let request =
        format!("POST /checkv2 HTTP/1.0\r\n{facts}\r\nContent-Length: {}\r\n\r\n{message}", message.len());
    let scan = |_| assert!(rspamd.ask(&request).is_ok_and(|it| it.contains("\"symbols\"")), "no score");
    let began = Instant::now();
    std::thread::scope(|scope| {
        (0..CONNECTIONS).for_each(|_| drop(scope.spawn(|| (0..count).for_each(scan))))
    });
    (CONNECTIONS * count) as f64 / began.elapsed().as_secs_f64()
}

fn flood(panel: &Panel, door: &str) -> Result<(), String> {
    let all = [1, 2, 3].map(|id| panel.nodes.smtp(id)).join(",");
    panel.nodes.route("through.example", panel.server.address());
    let floods = [
        ("None", "--messages 1"),
        ("100 messages/s", "--messages 500 --rate 100"),
        ("As fast as answered", "--messages 2500"),
    ];
    let mut found = floods.map(|_| [Vec::new(), Vec::new()]);
    for n in (0..3).flat_map(|_| 0..floods.len()) {
        let flood = Load::start(&all, &format!("--domain flooded.example --connections 48 {}", floods[n].1))?;
        let others = ["test", "through"].map(|it| {
            Load::start(door, &format!("--domain {it}.example --rate 20 --messages 100 --connections 8"))
        });
        for (found, other) in found[n].iter_mut().zip(others) {
            found.push(other?.report()?.number("accepted/latency_ms/p99"));
        }
        flood.report()?;
    }
    println!(
        "\n| Flood for one domain | Another filtered one, p99 ms to the 250 | A pass-through |\n| --- | --- | --- |"
    );
    floods.iter().zip(found).for_each(|((title, _), it)| {
        println!("| {title} | {} |", it.map(|it| figure(median(&it))).join(" | "))
    });
    Ok(())
}

/// Runs all turns, and prints the tables.
///
/// # Errors
/// If a program is missing.
pub fn run(options: &Options) -> Result<(), String> {
    let dir = tempfile::tempdir().map_err(|why| why.to_string())?;
    let milter = free_port();
    let (rspamd, clamd) =
        Rspamd::start_with_milter(dir.path(), milter).zip(Clamd::start(dir.path())).ok_or("no scanners")?;
    let doors = [(); 2].map(|()| format!("[::1]:{}", free_port()));
    let scoring = filtering(&section(rspamd.socket(), "".as_ref()), &doors[0], None);
    let sink = &scoring.server;
    let both = filtering(&section(rspamd.socket(), clamd.socket()), &doors[1], Some(sink.address()));
    let plain = plain_cluster(binary(), sink);
    let earlier = options.before.clone().map(|it| plain_cluster(it, sink));
    let settings = format!(
        "relayhost = [127.0.0.1]:{}\nin_flow_delay = 0\nsmtpd_milters = inet:127.0.0.1:{milter}\nmilter_default_action = tempfail\n",
        scoring.server_port()
    );
    let postfix = Postfix::start_with(free_port(), &settings).ok_or("no Postfix")?;
    let message = &letter(
        "bob@test.example",
        "Results",
        &"The values of this sample lie within their usual range.\r\n".repeat(68),
    )
    .replace(STRANGER, SENDER);
    let off = Case {
        title: "Filter off",
        connect: &|id| at_mx(&plain, id),
        nodes: Some(&plain),
        message,
        count: options.messages,
        rate: None,
        proof: "",
    };
    let on = Case {
        title: "With rspamd",
        connect: &|id| scoring.stranger(id),
        nodes: Some(&scoring.nodes),
        message,
        count: options.messages / 10,
        proof: "X-Holdfast-Filter: clean",
        ..off
    };
    let cases = [
        Case {
            title: "Filter off, earlier program",
            connect: &|id| at_mx(earlier.as_ref().unwrap_or(&plain), id),
            nodes: earlier.as_ref(),
            ..off
        },
        off,
        Case { title: "Filter off, held to 200 a second", count: on.count, rate: Some(200), ..off },
        on,
        Case {
            title: "With rspamd and clamd",
            connect: &|id| both.stranger(id),
            nodes: Some(&both.nodes),
            ..on
        },
        Case {
            title: POSTFIX,
            connect: &|id| Submitter(Client::connect(id, &postfix.address()).expect("Postfix")),
            nodes: None,
            proof: "",
            ..on
        },
    ];
    let mut rows = Vec::from_iter(cases[usize::from(earlier.is_none())..].iter().map(|case| case.row(sink)));
    rows.push((ALONE, Box::new(|| [scan_rate(&rspamd, message, on.count), f64::NAN])));
    take_turns(&rows, options.runs, &[[on.title, POSTFIX], [on.title, ALONE]]);
    flood(&scoring, &doors[0])
}
