//! The commands `trace` and `receipt verify`.
#![expect(clippy::disallowed_methods, reason = "this is the edge to receipt files")]

use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_base::clock;
use holdfast_base::config::{Config, Span};
use holdfast_base::tls::certificate;
use holdfast_base::tls::cluster_ca::RETIRED_FILE;
use holdfast_control::admin::trace_client::{Failure, Gathered, Search, gather};
use holdfast_core::text::Table;
use holdfast_events::maillog::diagnostics;
use holdfast_events::trace::receipt::{AbsenceCause, Receipt};
use holdfast_events::trace::refusal::Refusal;
use holdfast_events::trace::search::{MESSAGES_MAX, Query};
use holdfast_events::trace::statement::{Statement, Time};
use holdfast_events::trace::story::Story;
use holdfast_events::trace::verify::{Authority, Trust, Verified, verify};
use holdfast_events::trace::{page, stories, wording};
use serde_json::{Value, json};

use super::access::{Access, block_on};
use super::fleet_directory::{FleetAccess, FleetDirectory};
use super::fleet_reach::{Clients, note_outsider};
use super::print;

/// Largest file that `receipt verify` reads.
const RECEIPT_BYTES_MAX: u64 = 512 << 20;

#[derive(Subcommand)]
pub(super) enum TraceCommand {
    /// Tell what became of a message, from the records of all nodes.
    ///
    /// Exit with 1 if none is found
    Trace(TraceOptions),
    /// Check receipts that `trace --receipt` wrote
    #[command(subcommand)]
    Receipt(ReceiptCommand),
}

#[derive(Args)]
pub(super) struct TraceOptions {
    /// A queue id, a Message-ID, or the address or domain of a sender or recipient
    #[arg(value_name = "ID|MESSAGE-ID|ADDRESS|DOMAIN", value_parser = query)]
    query: String,
    /// Only messages that were active since then: an age such as 12h, a date (UTC) or an RFC 3339 time
    #[arg(long, value_parser = since)]
    since: Option<Time>,
    /// Show at most this many messages, the newest
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=MESSAGES_MAX as i64))]
    limit: u16,
    /// Write a receipt signed by the nodes: a page if FILE ends in .html, else JSON. May be repeated
    #[arg(long, value_name = "FILE")]
    receipt: Vec<PathBuf>,
    #[command(flatten)]
    access: FleetAccess,
}

#[derive(Subcommand)]
pub(super) enum ReceiptCommand {
    /// Verify a receipt offline and print its contents. Exit with 1 if it is not valid
    Verify(VerifyOptions),
}

#[derive(Args)]
pub(super) struct VerifyOptions {
    /// The receipt, as JSON or as a page
    file: PathBuf,
    /// Trust the authorities in this file, such as pki/ca.crt. May be repeated
    #[arg(long, value_name = "FILE")]
    ca: Vec<PathBuf>,
    /// Trust the authority whose certificate has this SHA-256. May be repeated
    #[arg(long, value_name = "SHA256", value_parser = fingerprint)]
    ca_fingerprint: Vec<[u8; 32]>,
    /// Without --ca and --ca-fingerprint, trust this configuration file's cluster authority and its retired ones,
    /// and those of each cluster in HOLDFAST_FLEET
    #[arg(long, env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn query(text: &str) -> Result<String, String> {
    // Older nodes know no id of a quarantined recipient.
    Query::parse(text)
        .map(|query| if let Query::Id(id) = query { id.to_string() } else { text.trim().into() })
}

pub(super) fn since(text: &str) -> Result<Time, &'static str> {
    if let Some(age) = Span::parse(text) {
        return Ok(Time(Time::from(clock::wall()).0.saturating_sub(age.ms())));
    }
    Time::try_from(text.to_string())
        .or_else(|_| Time::try_from(format!("{text}T00:00:00Z")))
        .map_err(|_| "expected an age such as 12h or 3d, a date such as 2026-05-31, or 2026-05-31T14:00:00Z")
}

fn fingerprint(text: &str) -> Result<[u8; 32], &'static str> {
    certificate::parse_key_digest(text).map_err(|_| "expected 64 hexadecimal digits, with or without colons")
}

pub(super) fn run(command: TraceCommand) -> anyhow::Result<ExitCode> {
    match command {
        TraceCommand::Trace(options) => trace(options)?,
        TraceCommand::Receipt(ReceiptCommand::Verify(options)) => verify_file(&options)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn trace(options: TraceOptions) -> anyhow::Result<()> {
    let TraceOptions { query, since, limit, receipt: files, access } = options;
    if let Some(file) = files.iter().find(|file| file.exists()) {
        bail!("{} exists, and a receipt is never overwritten: choose another name", file.display());
    }
    if let Some(file) =
        files.iter().find(|file| file.extension().is_some_and(|end| end.eq_ignore_ascii_case("pdf")))
    {
        bail!("{}: a receipt is .json or .html; for a PDF, print the page from a browser", file.display());
    }
    let search = Search { query, since, limit: limit.into(), sign: !files.is_empty() };
    let clients = Clients::open(&access)?;
    let others = Vec::from_iter(&clients.others);
    let Gathered { receipt, refusals, failures, fleet } =
        block_on(Box::pin(gather(&clients.own, &others, search)))?;
    for Failure { datacenter, absent, error } in failures {
        let place = datacenter.map(|name| format!("{name}: ")).unwrap_or_default();
        match absent.cause {
            AbsenceCause::Unreachable => diagnostics::line(&format!("holdfast: {place}{error:#}")),
            AbsenceCause::Failed => {
                diagnostics::line(&format!("holdfast: {place}node {}: {error:#}", absent.node))
            }
            AbsenceCause::OldVersion => {}
        }
    }
    match fleet {
        Some(fleet) => clients.note_unasked(&fleet),
        None => note_outsider(clients.own.cluster_id(), others.len()),
    }
    present(&receipt, &refusals, &files, access.json)
}

/// Prints a trace and writes its receipts.
fn present(receipt: &Receipt, refusals: &[Refusal], files: &[PathBuf], json: bool) -> anyhow::Result<()> {
    let inquiry = &receipt.inquiry;
    let stories = stories::of(receipt);
    if json {
        let mut trace = to_json(receipt, &stories);
        print::add_keys(&mut trace, json!({ "refusals": refusals }));
        println!("{trace}");
    } else {
        print_refusals(refusals, !stories.is_empty());
        print_stories(receipt, &stories);
    }
    if stories.is_empty() && !refusals.is_empty() {
        ensure!(files.is_empty(), "no message was accepted, and a refusal has no receipt");
    } else if stories.is_empty() {
        let since = inquiry.since.map(|time| format!(" since {time}")).unwrap_or_default();
        let absent = if inquiry.absent.is_empty() && inquiry.clusters.iter().all(|it| it.absent.is_empty()) {
            ""
        } else {
            "; only the node that received a message knows its Message-ID, so try its recipient"
        };
        bail!("no record of {}{since} on {}{absent}", inquiry.query, wording::answering(inquiry));
    }
    for path in files {
        let is_page = path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("html") || end.eq_ignore_ascii_case("htm"));
        let text = if is_page { page::render(receipt) } else { receipt.to_json() };
        write_new(path, &text).with_context(|| format!("writing {}", path.display()))?;
        if !json {
            println!("wrote {}, signed by {}", path.display(), wording::answering(inquiry));
        }
    }
    Ok(())
}

/// Writes a private file whole, or leaves none.
fn write_new(path: &Path, text: &str) -> std::io::Result<()> {
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(std::fs::remove_file(path)))
}

fn verify_file(options: &VerifyOptions) -> anyhow::Result<()> {
    let (trust, source) = trust(options)?;
    let name = options.file.display();
    let mut bytes = Vec::new();
    std::fs::File::open(&options.file)
        .and_then(|file| file.take(RECEIPT_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| format!("reading {name}"))?;
    ensure!(bytes.len() as u64 <= RECEIPT_BYTES_MAX, "{name} is too large for a receipt");
    if holdfast_events::trace::evidence::signed::is_evidence(&bytes) {
        return super::evidence::verify(&options.file, &bytes, (&trust, &source), options.json);
    }
    let verified = verify(&bytes, &trust);
    if let (Err(e), true) = (&verified, options.json) {
        println!("{}", json!({"valid": false, "error": format!("{e:#}"), "trusted_from": source}));
    }
    let Verified { receipt, authorities } = verified.with_context(|| format!("{name} is NOT valid"))?;
    let stories = stories::of(&receipt);
    let first = &receipt.answers[0].statement;
    if options.json {
        let trace = to_json(&receipt, &stories);
        let cluster = &first.cluster;
        let time = first.made_at;
        println!(
            "{}",
            json!({"valid": true, "cluster": cluster, "signed_at": time, "authorities": authorities,
                "trusted_from": source, "trace": trace})
        );
        return Ok(());
    }
    println!("{name} is valid");
    let cluster =
        if receipt.inquiry.is_of_fleet() { String::new() } else { format!(" of cluster {}", first.cluster) };
    println!("  signed by   {}{cluster}, {}", wording::answering(&receipt.inquiry), first.made_at);
    for Authority { certificate, datacenter } in authorities {
        let datacenter = datacenter.map(|name| format!(", for {name}")).unwrap_or_default();
        println!(
            "  authority   {}{datacenter}\n              SHA-256 {}",
            certificate.name, certificate.sha256
        );
    }
    println!("  trust from  {source}\n");
    print_stories(&receipt, &stories);
    Ok(())
}

/// Loads the authorities that the user named. Also returns where they came from, in words.
fn trust(options: &VerifyOptions) -> anyhow::Result<(Trust, String)> {
    let mut trust = Trust { certificates: Vec::new(), fingerprints: options.ca_fingerprint.clone() };
    let mut sources = Vec::new();
    for path in &options.ca {
        trust.certificates.extend(certificate::chain("--ca", path)?);
        sources.push(path.display().to_string());
    }
    if !trust.fingerprints.is_empty() {
        sources.push("--ca-fingerprint".into());
    }
    let mut node_files = Vec::new();
    if sources.is_empty() {
        let fleet =
            FleetDirectory::from_env(&Access { config: PathBuf::new(), identity: None, json: false })?;
        node_files.extend(options.config.clone());
        node_files
            .extend(fleet.into_iter().flat_map(|fleet| fleet.clusters.into_values()).map(|it| it.config));
        ensure!(
            !node_files.is_empty(),
            "no authority to trust, and a receipt cannot vouch for itself: give the cluster's ca.crt with \
             --ca, or its SHA-256 with --ca-fingerprint"
        );
    }
    for file in &node_files {
        let config = Config::load(file)?;
        let mut paths = vec![config.cluster.ca.clone()];
        // Only the node's own user can read an authority that was installed in its data directory.
        paths.extend(config.with_installed_certificates().map(|installed| installed.cluster.ca));
        paths.dedup();
        paths.extend(Some(paths[0].with_file_name(RETIRED_FILE)).filter(|retired| retired.exists()));
        paths.retain(|path| !sources.contains(&path.display().to_string()));
        for path in paths {
            trust.certificates.extend(certificate::chain("[cluster] ca", &path)?);
            sources.push(path.display().to_string());
        }
    }
    Ok((trust, sources.join(", ")))
}

fn to_json(receipt: &Receipt, stories: &[Story]) -> Value {
    let inquiry = &receipt.inquiry;
    let node = |each: &Statement| {
        let mut node = json!({"node": each.node, "journal": each.coverage});
        if let Some(name) = inquiry.datacenter_of(each) {
            print::add_keys(&mut node, json!({"datacenter": name}));
        }
        node
    };
    let mut trace = json!({
        "query": inquiry.query,
        "since": inquiry.since,
        "messages": stories,
        "more": inquiry.more,
        "nodes": Vec::from_iter(receipt.statements().map(node)),
        "absent": inquiry.absent,
    });
    if inquiry.is_of_fleet() {
        let absent = inquiry.clusters.iter().flat_map(|asked| {
            asked
                .absent
                .iter()
                .map(|it| json!({"datacenter": asked.name, "node": it.node, "cause": it.cause}))
        });
        let absent = Vec::from_iter(absent);
        let limits = stories::search_limits(receipt);
        print::add_keys(&mut trace, json!({"absent": absent, "limits": limits}));
    }
    trace
}

fn print_stories(receipt: &Receipt, stories: &[Story]) {
    for (number, story) in stories.iter().enumerate() {
        if number > 0 {
            println!("\n{}", "-".repeat(80));
        }
        print_story(story);
    }
    let is_search = matches!(Query::parse(&receipt.inquiry.query), Ok(Query::Names(_) | Query::Domain(_)));
    let mut limits = stories::search_limits(receipt);
    limits.retain(|limit| stories.last().is_none_or(|last| is_search && !last.missing.contains(limit)));
    if receipt.inquiry.more {
        limits.push("More messages may match: raise --limit, or narrow the search with --since.".into());
    }
    print_list(if stories.is_empty() { "Limits of the search" } else { "\nLimits of the search" }, &limits);
}

fn print_refusals(refusals: &[Refusal], more_follows: bool) {
    for Refusal { time, client, sender, recipient, reply, .. } in refusals {
        println!("refused {time}  from <{sender}> to <{recipient}>, client {client}\n  \"{reply}\"");
    }
    if more_follows && !refusals.is_empty() {
        println!("\n{}", "-".repeat(80));
    }
}

fn print_story(story: &Story) {
    println!("message {}", story.id);
    println!("  from        {}", wording::sender(story));
    for recipient in &story.recipients {
        println!("  to          {}: {}", recipient.address, wording::recipient(recipient));
    }
    story.message_id.iter().for_each(|id| println!("  message-id  {id}"));
    story.size.iter().for_each(|size| println!("  size        {size} bytes"));
    let width = story.datacenters.iter().map(|each| each.name.len() + 1).max().unwrap_or(0);
    let timeline = wording::timeline(story).into_iter();
    let timeline = Vec::from_iter(timeline.map(|(each, phrase)| (each, phrase.plain(&each.event.step))));
    for day in timeline.chunk_by(|(a, _), (b, _)| a.event.time.date() == b.event.time.date()) {
        println!("\n  {} (UTC)", day[0].0.event.time.date());
        for (each, phrase) in day {
            let place = each.datacenter.as_deref().unwrap_or_default();
            let mut margin = format!(
                "  {}  {place:width$}node {:<2} {:<12}",
                each.event.time.time_of_day(),
                each.node,
                phrase.title
            );
            for line in phrase.lines.iter().cloned().chain(phrase.quote.map(|quote| format!("\"{quote}\""))) {
                println!("{margin}  {line}");
                margin = " ".repeat(margin.len());
            }
        }
    }
    if !story.datacenters.is_empty() {
        let table = Table::new(2)
            .left("datacenter", width.max(10))
            .left("had the message (UTC)", 28)
            .left("now (UTC)", 0);
        println!("\n  {}", table.heading());
        for datacenter in &story.datacenters {
            let [had, now] = wording::datacenter(story, datacenter);
            println!("  {}", table.row(&[&datacenter.name, &had, &now]));
        }
    }
    println!("\n{} {}", wording::delivery(story), wording::copies(story));
    print_list("This story may be incomplete", &story.missing);
}

fn print_list(heading: &str, lines: &[String]) {
    if !lines.is_empty() {
        println!("{heading}:\n  {}", lines.join("\n  "));
    }
}
