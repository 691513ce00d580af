//! Fills the quarantine of one customer with ten domains, without a real scan, and measures its cost.
//!
//! Page times are medians of nine. The time of a start includes rebuilding the quarantine's index.

use std::time::Instant;

use super::meter::{figure, hardware, median, peak_mib, wait_idle};
use super::turns::with_default_storage;
use crate::panel::Panel;
use crate::panel::filter::{STRANGER, letter};
use crate::peers::odd_scanner::SUSPICIOUS;
use crate::run::sender::Client;
use crate::tools::{PATIENCE, wait_within};

const CONNECTIONS: u64 = 100;
const DOMAINS: u64 = 10;
const MAILBOXES: u64 = 1000;

/// The options of `quarantine`.
#[derive(clap::Args)]
pub struct Options {
    /// The sizes of the quarantine; a million need 25 GB of free disk
    #[arg(long, value_delimiter = ',', default_value = "10000,1000000")]
    steps: Vec<u64>,
}

fn send(client: &mut Client, number: u64) -> std::io::Result<bool> {
    let to = format!("m{}@d{}.example", number / DOMAINS % MAILBOXES, number % DOMAINS);
    client.send(format!("RSET\r\nMAIL FROM:<{STRANGER}>\r\nRCPT TO:<{to}>\r\nDATA\r\n").as_bytes())?;
    let is_open = [client.reply()?, client.reply()?, client.reply()?, client.reply()?][3] == 354;
    Ok(is_open && client.say(&(letter(&to, &format!("Offer {number}"), SUSPICIOUS) + ".\r\n"))? == 250)
}

fn send_all(address: &str, numbers: impl Iterator<Item = u64>) {
    let mut open = None;
    for number in numbers {
        wait_within("a 250", 5 * PATIENCE, || {
            open = open.take().or_else(|| Client::connect(0, address).ok());
            open.take_if(|client| !send(client, number).unwrap_or(false));
            open.is_some()
        });
    }
}

fn seconds(work: impl FnOnce()) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

fn measure(panel: &mut Panel, list: &str) -> Vec<f64> {
    let pids = Vec::from_iter((1..=3).filter_map(|id| panel.nodes.pid(id)));
    wait_idle(&pids);
    let open =
        |query: &str| seconds(|| drop(panel.superuser().browser.open(&format!("{list}{query}")).assert_ok()));
    let pages = ["", "?to=m7@d3.example", "?class=virus", "?q=nowhere"]
        .map(|query| 1000.0 * median(&[query; 9].map(open)));
    let memory = peak_mib(&pids);
    let leader = panel.nodes.wait_leader();
    panel.nodes.kill(leader);
    let failover = seconds(|| send_all(&panel.nodes.smtp(leader % 3 + 1), 0..1));
    panel.nodes.start(leader);
    let start = seconds(|| send_all(&panel.nodes.smtp(leader), 0..1));
    [&[memory][..], &pages, &[failover, start]].concat()
}

/// Runs the steps, and prints the table.
pub fn run(options: &Options) {
    let mut panel = Panel::start_with_every_feature(&|id, text| {
        with_default_storage(id, text).replace(&format!("node-{id}.maillog"), "/dev/null")
            + "[trace]\nkeep = \"0s\"\n"
    });
    panel.dns.set_ttl(3600);
    let acme = panel.customer("Acme", "acme.example");
    let names = Vec::from_iter((0..MAILBOXES).map(|n| format!("m{n}")));
    for domain in (0..DOMAINS).map(|n| format!("d{n}.example")) {
        let mut tenant = acme.clone();
        tenant.domain_path = panel.domain(&acme, &domain);
        panel.relay_mailboxes(&tenant, &Vec::from_iter(names.iter().map(String::as_str)));
        panel.turn_filter_on(&tenant);
    }
    println!(
        "| Quarantined | Peak MiB of a node | First page, ms | One mailbox, ms | A class that none has, ms \
         | A search without a match, ms | Failover, s | Start, s |"
    );
    println!("|{}", " --- |".repeat(8));
    for (from, to) in [0].iter().chain(&options.steps).zip(&options.steps) {
        std::thread::scope(|scope| {
            for (n, address) in (0..CONNECTIONS).map(|n| (n, panel.nodes.smtp(1 + n % 3))) {
                scope.spawn(move || send_all(&address, (from + n..*to).step_by(CONNECTIONS as usize)));
            }
        });
        let figures =
            Vec::from_iter(measure(&mut panel, &format!("{}/quarantine", acme.path)).into_iter().map(figure));
        let count = panel.nodes.wait_healthy()["nodes"][0]["filter"]["quarantined"].as_f64();
        println!("| {} | {} |", count.map(figure).unwrap_or_default(), figures.join(" | "));
    }
    println!("\nOn {}.", hardware());
}
