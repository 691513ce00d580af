//! Relays a customer's mail, and measures how fast a new log store then fetches its records.
//!
//! The time can be up to 3 s too long, because the store reports every 2 s.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::load::Load;
use super::meter::{cpu_seconds, figure, hardware, peak_mib, wait_idle};
use super::turns::with_default_storage;
use crate::panel::Panel;
use crate::panel::filter::without_rate_limit;
use crate::run::log_store::LogStore;
use crate::tools::{free_port, wait_within};

/// The options of `log-store`.
#[derive(clap::Args)]
pub struct Options {
    /// Messages with one recipient
    #[arg(long, default_value_t = 200_000)]
    messages: u64,
}

/// Runs the load and the store, and prints the table.
///
/// # Errors
/// If a program is missing, or the load did not get through.
pub fn run(&Options { messages }: &Options) -> Result<(), String> {
    let panel = Panel::start_with(&|id, text| {
        with_default_storage(id, without_rate_limit(&text))
            .replace(&format!("node-{id}.maillog"), "/dev/null")
    });
    let mut store = LogStore::prepare("vault", &[&panel.nodes], "").ok_or("it needs age, zstd and tar")?;
    panel.dns.set_ttl(3600);
    let busy = panel.relayed_customer("Busy", "busy.example", &["user1"]);
    let all = [1, 2, 3].map(|id| panel.nodes.smtp(id));
    let sink = format!("127.0.0.1:{}", free_port());
    panel.api().delete(&format!("{}/mailboxes", busy.domain_path)).assert_ok();
    panel.nodes.route("busy.example", &sink);
    Load::run(&all.join(","), &format!("--domain busy.example --messages {messages} --sink {sink}"))?;
    wait_idle(&Vec::from_iter((1..=3).filter_map(|id| panel.nodes.pid(id))));
    // A store that lacks the last records is then more than 3 s behind.
    std::thread::sleep(Duration::from_secs(3));
    let began = Instant::now();
    store.start();
    wait_within("the store to catch up", Duration::from_secs(3600), || {
        std::thread::sleep(Duration::from_millis(500));
        let status = serde_json::from_slice::<Value>(&panel.nodes.ask(&["logs", "status", "--json"]).stdout);
        let report = &status.unwrap_or_default()["stores"][0];
        // A store that has fetched nothing is not behind, but reports that as a problem.
        report["problems"][0].is_null() && report["behind_s"].as_u64().is_some_and(|s| s < 3)
    });
    let seconds = began.elapsed().as_secs_f64();
    let pids = Vec::from_iter(store.pid());
    let messages = messages as f64;
    println!("| A new log store | Measured |\n| --- | --- |");
    for (title, value) in [
        ("Messages whose records it fetches in a second", messages / seconds),
        ("CPU µs for one", cpu_seconds(&pids) * 1e6 / messages),
        ("Peak memory, MiB", peak_mib(&pids)),
    ] {
        println!("| {title} | {} |", figure(value));
    }
    println!("\nOn {}.", hardware());
    Ok(())
}
