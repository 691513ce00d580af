//! Fills the journals with mail and refusals, and measures what a customer's search then takes.
//!
//! One node first refuses a million recipients, which must evict no message. Then 300,000 messages
//! with ten recipients fill the leader's journal.
//!
//! The deliveries lag far behind the arrivals, as after an outage, so the latest records are mostly
//! about old mail. A search passes over their files, unless the node has restarted since.

use std::time::Instant;

use super::load::Load;
use super::meter::{figure, hardware, median, wait_idle};
use super::turns::with_default_storage;
use crate::panel::Panel;
use crate::panel::filter::{STRANGER, without_rate_limit};
use crate::tools::{free_port, wait_for};

/// The options of `log`.
#[derive(clap::Args)]
pub struct Options {
    /// Messages with ten recipients at one customer; the default fills the leader's journal
    #[arg(long, default_value_t = 300_000)]
    messages: u64,
    /// Refusals, all at one node
    #[arg(long, default_value_t = 1_000_000)]
    refusals: u64,
}

/// Follows a search to its first item or its end. Returns the seconds, and whether it has found any.
fn search(panel: &Panel, customer: &str, query: &str) -> (f64, bool) {
    let began = Instant::now();
    let mut after = String::new();
    loop {
        let page = panel.api().get(&format!("{customer}/logs?limit=50&q={query}{after}")).assert_ok().json();
        match page["next"].as_str().filter(|_| page["items"][0].is_null()) {
            Some(next) => after = format!("&after={next}"),
            None => return (began.elapsed().as_secs_f64(), !page["items"][0].is_null()),
        }
    }
}

/// Runs the load, and prints the table.
///
/// # Errors
/// If the load did not get through.
pub fn run(options: &Options) -> Result<(), String> {
    let panel = Panel::start_with(&|id, text| {
        with_default_storage(id, without_rate_limit(&text))
            .replace(&format!("node-{id}.maillog"), "/dev/null")
    });
    panel.dns.set_ttl(3600);
    let quiet = panel.relayed_customer("Quiet", "quiet.example", &["ann", "new0", "new1", "new2"]);
    let busy = panel.relayed_customer("Busy", "busy.example", &["ann"]);
    panel.api().delete(&format!("{}/mailboxes", busy.domain_path)).assert_ok();
    let id = panel.stranger(1).send_as(STRANGER, "ann@quiet.example")?;
    std::thread::scope(|scope| {
        for n in 0..4 {
            let panel = &panel;
            let part = options.refusals / 4;
            scope.spawn(move || panel.refuse(1, "quiet.example", n * part..(n + 1) * part));
        }
    });
    panel.api().get(&format!("{}/logs/{id}", quiet.path)).assert_text("\"received\"");
    println!("The first message has outlasted {} refusals.\n", options.refusals);

    let all = [1, 2, 3].map(|id| panel.nodes.smtp(id)).join(",");
    let sink = format!("127.0.0.1:{}", free_port());
    let messages = options.messages;
    panel.nodes.route("busy.example", &sink);
    let load =
        format!("--domain busy.example --connections 96 --recipients 10 --messages {messages} --sink {sink}");
    Load::start(&all, &load)?.report()?;
    wait_idle(&Vec::from_iter((1..=3).filter_map(|id| panel.nodes.pid(id))));
    println!("| A customer's search | Seconds |\n| --- | --- |");
    for (title, customer, query) in [
        ("The newest 50 lines, for the customer with all the mail", &busy, ""),
        ("Without a match, for the customer with all the mail", &busy, "nobody@far.example"),
        ("Without a match, for another customer", &quiet, "nobody@far.example"),
    ] {
        println!(
            "| {title} | {} |",
            figure(median(&[query; 3].map(|it| search(&panel, &customer.path, it).0)))
        );
    }
    for (title, local) in
        [("From sending a message until it is found", "new"), ("From a refusal until it is found", "typo")]
    {
        let seconds = [0, 1, 2].map(|n| {
            let to = format!("{local}{n}@quiet.example");
            let began = Instant::now();
            drop(panel.stranger(n + 1).send_as(STRANGER, &to));
            wait_for(title, || search(&panel, &quiet.path, &to).1);
            began.elapsed().as_secs_f64()
        });
        println!("| {title} | {} |", figure(median(&seconds)));
    }
    let sizes = [1, 2, 3].map(|id| {
        let files = ["trace", "refusals"].into_iter().flat_map(|it| panel.nodes.data(id).join(it).read_dir());
        let bytes: u64 = files.flatten().flatten().flat_map(|file| file.metadata()).map(|it| it.len()).sum();
        (bytes >> 20).to_string()
    });
    println!("\nMedians of 3, with journals of {} MiB, on {}.", sizes.join(", "), hardware());
    Ok(())
}
