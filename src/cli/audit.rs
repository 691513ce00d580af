//! Commands for operators and the audit log.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use chrono::DateTime;
use clap::Subcommand;
use holdfast_control::admin::answers::audit::{
    AuditEnd, AuditItem, AuditedAct, NewRevocation, RevokedOperator,
};
use holdfast_control::admin::calls::{self, Call, Item};
use holdfast_control::admin::client::Target;
use holdfast_control::operations::audit_chain::{ChainVerifier, Head};
use holdfast_control::operations::audit_recorder::unix_ms;
use holdfast_control::operations::error::OperationError;
use holdfast_core::text::{Table, or_dash};
use holdfast_relay::tls::cluster_ca::{Authority, VALID_DAYS, write_new};
use holdfast_relay::tls::operator::{Operator, Role, UNNAMED, parse_name};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::access::Access;
use super::parse::span_ms;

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
        /// Also check that the chain continues this head, noted earlier
        #[arg(long, requires = "verify", value_name = "NUMBER:HASH")]
        head: Option<Head>,
        /// Print the chain's records with their hashes, as JSON, for an archive
        #[arg(long, conflicts_with = "verify")]
        records: bool,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Subcommand)]
pub(super) enum OperatorCommand {
    /// Write operator-NAME.pem, an operator's certificate and key, signed with ca.key
    Operator {
        /// The name for the audit log. Without one, write operator.pem for the admin `operator`
        #[arg(value_parser = parse_name)]
        name: Option<String>,
        /// read: change nothing; queue: also change queued mail and pause domains; admin: everything [default: read]
        #[arg(long, requires = "name")]
        role: Option<Role>,
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Make all nodes refuse every certificate issued to an operator so far
    Revoke {
        /// The operator's name; `operator` for operator.pem
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        access: Access,
    },
    /// List the revoked operators
    Revoked {
        #[command(flatten)]
        access: Access,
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
    if !verify || since.is_some() {
        list(&access, since.unwrap_or(0), records)?;
    }
    if !verify {
        return Ok(ExitCode::SUCCESS);
    }
    let report = verify_nodes(&access, head.as_ref())?;
    match access.json {
        true => println!("{}", json!(report)),
        false => print_verification(&report),
    }
    Ok(ExitCode::from(u8::from(!report.verified)))
}

pub(super) fn run_operator(command: OperatorCommand) -> anyhow::Result<()> {
    match command {
        OperatorCommand::Operator { name, role, dir, json } => {
            let name = name.unwrap_or_else(|| UNNAMED.into());
            let role = role.unwrap_or(if name == UNNAMED { Role::Admin } else { Role::Read });
            issue(&Operator { name, role, issued_unix_ms: unix_ms() }, &dir, json)
        }
        OperatorCommand::Revoke { name, access } => {
            let new = access.call(Target::Leader, &calls::revoke(name, unix_ms()));
            access.show(&new.map_err(explain_older_version)?, print_new_revocation);
            Ok(())
        }
        OperatorCommand::Revoked { access } => access
            .call_each(Target::Leader, &calls::revoked(), &mut |item| access.show(&item, print_revocation))
            .map_err(explain_older_version),
    }
}

fn issue(operator: &Operator, dir: &Path, json: bool) -> anyhow::Result<()> {
    let (name, role, path) = (&operator.name, operator.role.to_string(), dir.join(operator.file_name()));
    let file = path.display().to_string();
    if path.exists() {
        bail!("{file} exists: move it away first; it is valid until it expires or {name} is revoked");
    }
    let authority =
        Authority::open(dir).context("the authority was not found; name its directory with --dir")?;
    let (certificate, key) = authority.issue(operator.certificate_names(), name, VALID_DAYS)?;
    write_new(&path, &format!("{certificate}{key}"), 0o600)?;
    match json {
        true => println!("{}", json!({ "file": file, "name": name, "role": role })),
        false if name == UNNAMED => println!("wrote {file}"),
        false => println!("wrote {file}: operator {name}, role {role}"),
    }
    Ok(())
}

fn explain_older_version(error: anyhow::Error) -> anyhow::Error {
    match error.to_string().starts_with("not a request: unknown variant `audit`") {
        true => OperationError::LevelTooLow("the audit log and revocations").into(),
        false => error,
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
    access: &Access,
    from: Target<'_>,
    call: &Call<AuditItem<T>>,
    each: &mut dyn FnMut(Item<T>),
) -> anyhow::Result<AuditEnd> {
    let mut last = None;
    let mut take = |Item { typed, json }| match typed {
        AuditItem::End(end) => last = Some(end),
        AuditItem::Entry(typed) => each(Item { typed, json }),
    };
    access.call_each(from, call, &mut take).map_err(explain_older_version)?;
    last.context("the node's audit log has no readable end; use the version of Holdfast that the nodes run")
}

fn list(access: &Access, since_unix_ms: u64, records: bool) -> anyhow::Result<()> {
    let (archive, acts) = (calls::audit_archive(since_unix_ms), calls::audit_acts(since_unix_ms));
    let end = if records {
        read_log(access, Target::Leader, &archive, &mut |record| println!("{}", record.json))?
    } else if access.json {
        read_log(access, Target::Leader, &acts, &mut |act| println!("{}", act.json))?
    } else {
        let mut rows = Vec::new();
        let end = read_log(access, Target::Leader, &acts, &mut |act| rows.push(act.typed))?;
        print_acts(&rows);
        println!("head {}", or_dash(end.head.as_ref()));
        end
    };
    if end.spooled != 0 {
        eprintln!(
            "note: records that wait on node {} for a quorum or the end of an upgrade: {}",
            end.node, end.spooled
        );
    }
    Ok(())
}

fn print_acts(acts: &[AuditedAct]) {
    let width = acts.iter().map(|act| act.operator.len()).fold("operator".len(), usize::max);
    let table = Table::new(2)
        .right("record", 6)
        .left("time", 20)
        .left("operator", width)
        .left("role", 5)
        .right("node", 4)
        .left("outcome", 11)
        .right("messages", 8)
        .left("action", 0);
    println!("{}", table.heading());
    for AuditedAct { record, time, operator, role, node, action, changes, outcome, messages } in acts {
        let action = &changes.as_ref().map_or(action.clone(), |changes| format!("{action} => {changes}"));
        println!(
            "{}",
            table.row(&[&or_dash(*record), time, operator, role, node, outcome, messages, action])
        );
    }
}

/// Recomputes the hashes here, so that no node vouches for itself.
fn verify_nodes(access: &Access, noted: Option<&Head>) -> anyhow::Result<Verification> {
    let status = access.call(Target::Any, &calls::status())?;
    let (mut verifier, mut nodes, mut faults) = (ChainVerifier::default(), Vec::new(), Vec::new());
    for id in status.nodes.iter().map(|node| node.id) {
        let mut records = Vec::new();
        let end =
            read_log(access, Target::Member(id), &calls::audit_chain(), &mut |it| records.push(it.typed));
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
    let (head, noted) = (verifier.head().map(|head| head.to_string()), noted.map(Head::to_string));
    Ok(Verification { verified: faults.is_empty(), faults, checked, nodes, head, noted })
}

fn print_verification(report: &Verification) {
    let mut firsts = Vec::new();
    for node in &report.nodes {
        match node {
            NodeChain::Failed { id, error } => println!("node {id}: NOT checked: {error}"),
            NodeChain::Read { id, intact, first, last, spooled } => {
                firsts.extend(*first);
                let state = first.zip(*last).map_or("no records".into(), |(first, last)| {
                    format!("records {first} to {last}, {}", if *intact { "intact" } else { "FAULTY" })
                });
                let spool =
                    if *spooled > 0 { format!("; {spooled} more in its spool") } else { String::new() };
                println!("node {id}: {state}{spool}");
            }
        }
    }
    if let Some(first) = firsts.into_iter().min().filter(|first| *first > 1) {
        println!("the records before {first} have made room for newer ones, and were not checked");
    }
    report.faults.iter().for_each(|fault| println!("NOT verified: {fault}"));
    if report.verified {
        let noted = if report.noted.is_none() { "" } else { ", and the chain continues the noted head" };
        println!("verified: {} of {} nodes agree{noted}", report.checked, report.nodes.len());
        println!("head {}", or_dash(report.head.as_ref()));
    }
}

fn print_revocation(RevokedOperator { name, time, by }: &RevokedOperator) {
    println!("{name}: certificates issued up to {time} are revoked (by {by})");
}

fn print_new_revocation(new: &NewRevocation) {
    print_revocation(&new.operator);
    if !new.has_acted {
        let name = &new.operator.name;
        eprintln!("note: the audit log has no act by {name}; check the spelling if you expected one");
    }
    for id in &new.pending_nodes {
        eprintln!("note: node {id} is away or behind, and accepts them until it has caught up");
    }
}
