//! `holdfast bench`: its options and its report.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand, value_parser};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tools::bench::latency::Latency;
use holdfast_tools::bench::load::{self, Acceptance, Load, PATIENCE, Run};
use holdfast_tools::bench::sink::{Delivery, MESSAGE_BYTES_MAX, Sink};
use serde::Serialize;

use super::parse;

/// Characters of the histogram's longest bar.
const BAR_WIDTH: u64 = 40;
/// Most bytes that the clients hold in all.
const MEMORY_MAX: u64 = 2 << 30;

#[derive(Subcommand)]
pub(super) enum BenchCommand {
    /// Send mail, and report the rate and the time to the final reply. Exit with 1 unless all of it
    /// is accepted, and with --sink also delivered
    Send {
        /// The SMTP servers, which share the connections
        #[arg(long, required = true, value_name = "HOST:PORT", value_delimiter = ',')]
        to: Vec<String>,
        /// The sender
        #[arg(long, default_value = "sender@bench.test")]
        from: String,
        /// The recipients' domain. Route it to the sink
        #[arg(long, default_value = "bench.test")]
        domain: String,
        /// Also run a sink here, and report how fast the mail arrives
        #[arg(long, value_name = "ADDRESS:PORT")]
        sink: Option<SocketAddr>,
        #[command(flatten)]
        shape: LoadOptions,
    },
    /// Send straight to the sink, which shows the most that this machine can measure
    Ceiling(LoadOptions),
    /// Take and discard all mail, and print its rate each second
    Sink {
        /// The address to listen at
        #[arg(long, default_value = "127.0.0.1:2626")]
        listen: SocketAddr,
        /// Offer STARTTLS with a self-signed certificate
        #[arg(long)]
        starttls: bool,
        /// Also print each message
        #[arg(long)]
        print: bool,
    },
}

#[derive(Args)]
pub(super) struct LoadOptions {
    /// Messages in all
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    messages: u64,
    /// Connections at a time
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u16).range(1..=4000))]
    connections: u16,
    /// Size of each message
    #[arg(long, default_value = "4KiB", value_parser = parse::size_bytes)]
    size: u64,
    /// Recipients of each message
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=100))]
    recipients: u16,
    /// Spread the messages over this many subdomains of the recipients' domain: d1, d2 and so on
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    subdomains: Option<u32>,
    /// Close each connection after this many messages; most senders bring one
    #[arg(long, value_parser = value_parser!(u64).range(1..=1_000_000))]
    per_connection: Option<u64>,
    /// Milliseconds that the sink takes for each message, up to 10000
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=10_000))]
    sink_delay_ms: u64,
    /// Start this many messages per second, and count latency from the time at which each is due
    /// [default: as fast as they are answered]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Use STARTTLS, without checking certificates; the sink offers it too
    #[arg(long)]
    starttls: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    accepted: Acceptance,
    /// Set if a sink ran.
    delivered: Option<Delivery>,
}

pub(super) fn run(command: BenchCommand) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match command {
        BenchCommand::Sink { listen, starttls, print } => {
            runtime.block_on(Box::pin(watch_sink(listen, starttls, print)))
        }
        BenchCommand::Send { to, from, domain, sink, shape } => {
            runtime.block_on(Box::pin(measure(to, from, domain, sink, shape)))
        }
        BenchCommand::Ceiling(shape) => {
            let from = "sender@bench.test".into();
            let sink = Some((Ipv4Addr::LOCALHOST, 0).into());
            runtime.block_on(Box::pin(measure(Vec::new(), from, "bench.test".into(), sink, shape)))
        }
    }
}

async fn watch_sink(listen: SocketAddr, starttls: bool, print: bool) -> anyhow::Result<ExitCode> {
    let sink = Sink::start(listen, starttls, Duration::ZERO, Run::begin(0)).await?;
    sink.prints.store(print, Ordering::Relaxed);
    println!("discarding all mail at {}; Ctrl-C ends", sink.address);
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    let mut before = 0;
    loop {
        seconds.tick().await;
        let messages = sink.messages();
        if messages > before {
            println!("{:>8}/s {messages:>12} in all", messages - before);
        }
        before = messages;
    }
}

/// Runs a load against `servers`, or against the sink if there are none.
async fn measure(
    servers: Vec<String>,
    from: String,
    domain: String,
    sink: Option<SocketAddr>,
    shape: LoadOptions,
) -> anyhow::Result<ExitCode> {
    let LoadOptions {
        messages,
        connections,
        size,
        recipients,
        subdomains,
        per_connection,
        sink_delay_ms,
        rate,
        starttls,
        json,
    } = shape;
    ensure!(sink_delay_ms == 0 || sink.is_some(), "--sink-delay-ms needs --sink");
    ensure!(size <= MESSAGE_BYTES_MAX as u64, "--size: at most {}MiB", MESSAGE_BYTES_MAX >> 20);
    ensure!(
        size * u64::from(connections) <= MEMORY_MAX,
        "--size times --connections is above 2GiB; lower one"
    );
    ensure!(Mailbox::parse(&from).is_ok(), "--from: `{from}` is no address; write it like name@bench.test");
    ensure!(Mailbox::parse(&format!("user@{domain}")).is_ok(), "--domain: `{domain}` is no ASCII domain");
    for server in &servers {
        ensure!(parse::route_host(server)?.1.is_some(), "--to: `{server}` has no port; write {server}:25");
    }
    let mut servers =
        servers.iter().map(|server| parse::socket_text(server)).collect::<Result<Vec<_>, _>>()?;
    let run = Run::begin(messages);
    let sink = match sink {
        Some(address) => {
            Some(Sink::start(address, starttls, Duration::from_millis(sink_delay_ms), run).await?)
        }
        None => None,
    };
    if servers.is_empty() {
        servers.extend(sink.as_ref().map(|sink| sink.address.to_string()));
    }
    let connections = connections.into();
    let message_bytes = size as usize;
    let recipients = recipients.into();
    let load = Load {
        servers,
        connections,
        message_bytes,
        from,
        domain,
        subdomains,
        per_connection,
        recipients,
        rate,
        starttls,
    };
    let mut report = Report { accepted: load::send(&load, run).await?, delivered: None };
    if let Some(sink) = sink {
        report.delivered = Some(sink.delivery(report.accepted.messages, PATIENCE).await);
    }
    if json {
        println!("{}", serde_json::to_string(&report)?)
    } else {
        print(&report, messages, rate.is_some())
    }
    let arrived = report.delivered.as_ref().map_or(report.accepted.messages, |delivery| delivery.messages);
    Ok(ExitCode::from(u8::from(arrived.min(report.accepted.messages) < messages)))
}

fn percentiles(Latency { p50, p90, p99, p999, max, .. }: &Latency) -> String {
    format!("p50 {p50:.1}  p90 {p90:.1}  p99 {p99:.1}  p99.9 {p999:.1}  max {max:.1} ms")
}

fn print(Report { accepted, delivered }: &Report, messages: u64, is_open_loop: bool) {
    let Acceptance { messages: count, seconds, per_second, longest_gap_ms, .. } = accepted;
    println!("accepted     {count} of {messages} in {seconds:.2} s: {per_second:.0}/s");
    if let Some(Delivery { messages: arrived, repeated, seconds, per_second, latency_ms }) = delivered {
        let twice = if *repeated > 0 { format!(", {repeated} again") } else { String::new() };
        println!("delivered    {arrived} of {count} in {seconds:.2} s: {per_second:.0}/s{twice}");
        match latency_ms {
            Some(latency) => println!("to the sink  {}", percentiles(latency)),
            None if *count > 0 => println!("Nothing arrived. Does the server route --domain to --sink?"),
            None => {}
        }
    }
    for (reason, count) in &accepted.reasons {
        println!("{count:>10} × {reason}");
    }
    let Some(latency) = &accepted.latency_ms else { return };
    println!("longest gap  {longest_gap_ms:.1} ms");
    println!("{}  {}", if is_open_loop { "due to 250 " } else { "final reply" }, percentiles(latency));
    let most = latency.histogram.iter().map(|class| class.count).max().unwrap_or(1);
    for class in &latency.histogram {
        let bar = "█".repeat((class.count * BAR_WIDTH).div_ceil(most) as usize);
        println!("  < {:>7.1} ms {:>9} {bar}", class.below_ms, class.count);
    }
}
