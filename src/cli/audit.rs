//! `holdfast audit`. Each cluster of a fleet has its own chain.

use std::process::ExitCode;

use anyhow::Context;
use chrono::DateTime;
use clap::Subcommand;
use holdfast_control::admin::answers::audit::{AuditEnd, AuditItem, AuditedAct};
use holdfast_control::admin::calls::{self, Call, Item};
use holdfast_control::admin::client::{Target, reason_of};
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::operations::audit_chain::{ChainVerifier, Head};
use holdfast_control::operations::audit_recorder::unix_ms;
use holdfast_control::operations::error::OperationError;
use holdfast_core::text::{Table, or_dash};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::access::Access;
use super::fleet_directory::FleetAccess;
use super::fleet_reach::{Reach, Silent, Site};
use super::parse::span_ms;
use super::print;

#[derive(Subcommand)]
pub(super) enum AuditCommand {
    /// Show what operators have changed, or verify the hash chain of that log
    Audit {
        /// Begin at this age or time: 12h, 2026-12-01 (UTC) or 2026-12-01T08:00:00+01:00
        #[arg(long, value_parser = parse_since)]
        since: Option<u64>,
        /// Check each node's whole chain and compare the nodes. Exit with 1 on a fault, or if no
        /// majority answers
        #[arg(long)]
        verify: bool,
        /// Also check that the chain continues this head, noted earlier; in a fleet, the chain of --config
        #[arg(long, requires = "verify", value_name = "NUMBER:HASH")]
        head: Option<Head>,
        /// Print the chain's records with their hashes, as JSON, for an archive
        #[arg(long, conflicts_with = "verify")]
        records: bool,
        #[command(flatten)]
        access: FleetAccess,
    },
}

/// The result of `audit --verify`. Scripts depend on the serialized names.
#[derive(Serialize)]
struct Verification {
    verified: bool,
    faults: Vec<String>,
    /// The number of nodes whose chain was read.
    checked: usize,
    nodes: Vec<NodeChain>,
    head: Option<String>,
    noted: Option<String>,
}

/// One node's part in a [`Verification`].
#[derive(Serialize)]
#[serde(untagged)]
enum NodeChain {
    Read { id: u64, intact: bool, first: Option<u64>, last: Option<u64>, spooled: usize },
    Failed { id: u64, error: String },
}

pub(super) fn run(command: AuditCommand) -> anyhow::Result<ExitCode> {
    let AuditCommand::Audit { since, verify, head, records, access } = command;
    let reach = Reach::open(&access)?;
    if !verify || since.is_some() {
        list(&reach, &access, since.unwrap_or(0), records)?;
    }
    let is_verified = !verify || verify_clusters(&reach, &access, head.as_ref())?;
    reach.note_unasked();
    Ok(ExitCode::from(u8::from(!is_verified)))
}

/// Verifies each cluster's chain and prints the results. A silent cluster's chain is not verified.
fn verify_clusters(reach: &Reach, access: &Access, noted: Option<&Head>) -> anyhow::Result<bool> {
    let reports = reach.each(&|_, site| verify_nodes(site, noted.filter(|_| site.is_given)));
    let reports = reports.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let is_verified = reach.silent.is_empty() && reports.iter().all(|report| report.verified);
    let silent = reach.silent.iter().map(|Silent { name, why, .. }| format!("{name} {why}"));
    let reports = reach.sites.iter().zip(&reports);
    if access.json {
        let item = |(site, report)| with_datacenter(site, Item { typed: (), json: json!(report) }).json;
        let faults = reports
            .clone()
            .flat_map(|(site, it)| it.faults.iter().map(|fault| format!("{}: {fault}", site.name())));
        let faults = Vec::from_iter(faults.chain(silent));
        let mut clusters = Vec::from_iter(reports.map(item));
        if reach.is_fleet() {
            println!("{}", json!({ "verified": is_verified, "faults": faults, "clusters": clusters }))
        } else {
            println!("{}", clusters.remove(0))
        }
        return Ok(is_verified);
    }
    for (site, report) in reports {
        site.name.iter().for_each(|name| println!("{name}:"));
        print_verification(report, if reach.is_fleet() { "  " } else { "" });
    }
    silent.for_each(|fault| println!("NOT verified: {fault}"));
    Ok(is_verified)
}

/// Adds the cluster's name to an item's JSON, if the command asks a fleet.
pub(super) fn with_datacenter<T>(site: &Site, mut item: Item<T>) -> Item<T> {
    site.name.iter().for_each(|name| print::add_keys(&mut item.json, json!({"datacenter": name})));
    item
}

pub(super) fn explain_older_version(error: anyhow::Error) -> anyhow::Error {
    if reason_of(&error).lacks("audit") {
        OperationError::LevelTooLow("the audit log and revocations").into()
    } else {
        error
    }
}

fn parse_since(text: &str) -> Result<u64, &'static str> {
    if let Ok(age_ms) = span_ms(text) {
        return Ok(unix_ms().saturating_sub(age_ms));
    }
    let time = DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z")));
    let time =
        time.map_err(|_| "write an age such as 12h, a date such as 2026-12-01, or 2026-12-01T08:00:00Z")?;
    Ok(time.timestamp_millis().max(0) as u64)
}

/// Passes each entry of a node's audit log to `each`, also as the node sent it. Returns the log's end.
fn read_log<T: DeserializeOwned>(
    site: &Site,
    from: Target<'_>,
    call: &Call<AuditItem<T>>,
    each: &mut dyn FnMut(Item<T>),
) -> anyhow::Result<AuditEnd> {
    let mut last = None;
    let mut take = |Item { typed, json }| match typed {
        AuditItem::End(end) => last = Some(end),
        AuditItem::Entry(typed) => each(with_datacenter(site, Item { typed, json })),
    };
    site.call_each_at(from, call, &mut take).map_err(explain_older_version)?;
    last.context("the node's audit log has no readable end; use the version of Holdfast that the nodes run")
}

fn list(reach: &Reach, access: &Access, since_unix_ms: u64, records: bool) -> anyhow::Result<()> {
    let archive = calls::audit_archive(since_unix_ms);
    let call = calls::audit_acts(since_unix_ms);
    let mut acts = Vec::new();
    let mut ends = Vec::new();
    for site in &reach.sites {
        ends.push(if records {
            read_log(site, Target::Leader, &archive, &mut |record| println!("{}", record.json))?
        } else {
            read_log(site, Target::Leader, &call, &mut |act| acts.push((site.name.as_deref(), act)))?
        });
    }
    if reach.is_fleet() {
        acts.sort_by(|(_, a), (_, b)| a.time.cmp(&b.time));
    }
    let is_table = !records && !access.json;
    if is_table {
        print_acts(reach, &acts)
    } else {
        acts.iter().for_each(|(_, act)| println!("{}", act.json))
    }
    for (site, AuditEnd { head, spooled, node }) in reach.sites.iter().zip(ends) {
        let of = site.name.as_ref().map(|name| format!(" of {name}")).unwrap_or_default();
        if is_table {
            println!("head{of} {}", or_dash(head));
        }
        if spooled != 0 {
            eprintln!(
                "note: records that wait on node {node}{of} for a quorum or the end of an upgrade: {spooled}"
            );
        }
    }
    Ok(())
}

fn print_acts(reach: &Reach, acts: &[(Option<&str>, Item<AuditedAct>)]) {
    let width = acts.iter().map(|(_, act)| act.operator.len()).fold("operator".len(), usize::max);
    let heading = reach.is_fleet().then_some("datacenter");
    let margin = reach
        .sites
        .iter()
        .filter_map(|site| site.name.as_deref())
        .chain(heading)
        .map(|name| name.len() + 2)
        .max();
    let margin = |name: Option<&str>| format!("{:1$}", name.unwrap_or_default(), margin.unwrap_or(0));
    let table = Table::new(2)
        .right("record", 6)
        .left("time", 20)
        .left("operator", width)
        .left("role", 5)
        .right("node", 4)
        .left("outcome", 11)
        .right("messages", 8)
        .left("action", 0);
    println!("{}{}", margin(heading), table.heading());
    for (name, act) in acts {
        let AuditedAct { record, time, operator, role, node, action, changes, outcome, messages } =
            &act.typed;
        let action = &changes.as_ref().map_or(action.clone(), |changes| format!("{action} => {changes}"));
        println!(
            "{}{}",
            margin(*name),
            table.row(&[&or_dash(*record), time, operator, role, node, outcome, messages, action])
        );
    }
}

/// Recomputes the hashes here, so that no node vouches for itself.
fn verify_nodes(site: &Site, noted: Option<&Head>) -> anyhow::Result<Verification> {
    let status = site.call_at(Target::Any, ShowStatus {})?;
    let mut verifier = ChainVerifier::default();
    let mut nodes = Vec::new();
    let mut faults = Vec::new();
    for id in status.nodes.iter().map(|node| node.id) {
        let mut records = Vec::new();
        let end = read_log(site, Target::Member(id), &calls::audit_chain(), &mut |it| records.push(it.typed));
        nodes.push(match end {
            Ok(AuditEnd { spooled, .. }) => {
                let fault = verifier.add(id, &records).err();
                faults.extend(fault.iter().map(|fault| format!("node {id}: {fault}")));
                let [first, last] = [records.first(), records.last()].map(|record| Some(record?.number));
                NodeChain::Read { id, intact: fault.is_none(), first, last, spooled }
            }
            Err(error) => NodeChain::Failed { id, error: format!("{error:#}") },
        });
    }
    let checked = nodes.iter().filter(|node| matches!(node, NodeChain::Read { .. })).count();
    if 2 * checked <= nodes.len() {
        faults.push(format!(
            "only {checked} of {} nodes answered, so the newest records may be missing",
            nodes.len()
        ));
    }
    faults.extend(noted.and_then(|noted| verifier.check_noted(noted).err()));
    let head = verifier.head().map(|head| head.to_string());
    let noted = noted.map(Head::to_string);
    Ok(Verification { verified: faults.is_empty(), faults, checked, nodes, head, noted })
}

fn print_verification(report: &Verification, indent: &str) {
    let mut firsts = Vec::new();
    for node in &report.nodes {
        match node {
            NodeChain::Failed { id, error } => println!("{indent}node {id}: NOT checked: {error}"),
            NodeChain::Read { id, intact, first, last, spooled } => {
                firsts.extend(*first);
                let state = first.zip(*last).map_or("no records".into(), |(first, last)| {
                    format!("records {first} to {last}, {}", if *intact { "intact" } else { "FAULTY" })
                });
                let spool =
                    if *spooled > 0 { format!("; {spooled} more in its spool") } else { String::new() };
                println!("{indent}node {id}: {state}{spool}");
            }
        }
    }
    if let Some(first) = firsts.into_iter().min().filter(|first| *first > 1) {
        println!("{indent}the records before {first} have made room for newer ones, and were not checked");
    }
    report.faults.iter().for_each(|fault| println!("{indent}NOT verified: {fault}"));
    if report.verified {
        let noted = if report.noted.is_none() { "" } else { ", and the chain continues the noted head" };
        println!("{indent}verified: {} of {} nodes agree{noted}", report.checked, report.nodes.len());
        println!("{indent}head {}", or_dash(report.head.as_ref()));
    }
}
