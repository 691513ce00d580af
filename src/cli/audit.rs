//! Commands for operators and the audit log.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use chrono::DateTime;
use clap::Subcommand;
use holdfast_control::admin::api::Request;
use holdfast_control::admin::audit::AuditRequest;
use holdfast_control::operations::audit_chain::{ChainVerifier, Head};
use holdfast_control::operations::audit_recorder::unix_ms;
use holdfast_control::operations::error::OperationError;
use holdfast_core::queue::tables::audit::AuditRecord;
use holdfast_relay::tls::cluster_ca::{Authority, VALID_DAYS, write_new};
use holdfast_relay::tls::operator::{Operator, Role, UNNAMED, parse_name};
use serde_json::{Value, json};

use super::access::{Access, ask, ask_each, ask_member};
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
        true => println!("{report}"),
        false => print_verification(&report),
    }
    Ok(ExitCode::from(u8::from(report["verified"] != true)))
}

pub(super) fn run_operator(command: OperatorCommand) -> anyhow::Result<()> {
    match command {
        OperatorCommand::Operator { name, role, dir, json } => {
            let name = name.unwrap_or_else(|| UNNAMED.into());
            let role = role.unwrap_or(if name == UNNAMED { Role::Admin } else { Role::Read });
            issue(&Operator { name, role, issued_unix_ms: unix_ms() }, &dir, json)
        }
        OperatorCommand::Revoke { name, access } => {
            let request = AuditRequest::Revoke { name, unix_ms: unix_ms() };
            ask_leader(&access, request, &mut |item| print_revocation(&item, access.json))
        }
        OperatorCommand::Revoked { access } => {
            ask_leader(&access, AuditRequest::Revoked, &mut |item| print_revocation(&item, access.json))
        }
    }
}

fn issue(operator: &Operator, dir: &Path, json: bool) -> anyhow::Result<()> {
    let (name, role, path) = (&operator.name, operator.role.to_string(), dir.join(operator.file_name()));
    let file = path.display().to_string();
    if path.exists() {
        bail!("{file} exists: move it away first; it is valid until it expires or {name} is revoked");
    }
    let (certificate, key) = Authority::open(dir)?.issue(operator.certificate_names(), name, VALID_DAYS)?;
    write_new(&path, &format!("{certificate}{key}"), 0o600)?;
    match json {
        true => println!("{}", json!({ "file": file, "name": name, "role": role })),
        false if name == UNNAMED => println!("wrote {file}"),
        false => println!("wrote {file}: operator {name}, role {role}"),
    }
    Ok(())
}

fn ask_leader(access: &Access, request: AuditRequest, each: &mut dyn FnMut(Value)) -> anyhow::Result<()> {
    ask_each(access, &Request::Audit(request), true, each).map_err(explain_older_version)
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

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn list(access: &Access, since_unix_ms: u64, records: bool) -> anyhow::Result<()> {
    const COLUMNS: [&str; 8] =
        ["record", "time", "operator", "role", "node", "outcome", "messages", "action"];
    let is_json = access.json || records;
    let (mut rows, mut end) = (vec![COLUMNS.map(String::from)], Value::Null);
    ask_leader(access, AuditRequest::List { since_unix_ms, records }, &mut |item| match item.get("head") {
        Some(_) => end = item,
        None if is_json => println!("{item}"),
        None => rows.push(COLUMNS.map(|column| text(&item[column]))),
    })?;
    if !is_json {
        let width = rows.iter().map(|row| row[2].len()).max().unwrap_or(0);
        for [record, time, operator, role, node, outcome, messages, action] in rows {
            println!(
                "{record:>6}  {time:<20}  {operator:<width$}  {role:<5}  {node:>4}  {outcome:<11}  {messages:>8}  {action}"
            );
        }
        println!("head {}", text(&end["head"]));
    }
    if end["spooled"] != 0 {
        eprintln!(
            "note: records that wait on node {} for a quorum or the end of an upgrade: {}",
            end["node"], end["spooled"]
        );
    }
    Ok(())
}

/// Fetches one node's chain and its number of spooled events.
fn fetch(access: &Access, id: u64) -> anyhow::Result<(Vec<AuditRecord>, Value)> {
    let (mut records, mut spooled) = (Vec::new(), Value::Null);
    let request = Request::Audit(AuditRequest::List { since_unix_ms: 0, records: true });
    let mut take = |item: Value| match item.get("spooled") {
        Some(count) => spooled = count.clone(),
        None => records.push(serde_json::from_value(item)),
    };
    ask_member(access, id, &request, &mut take).map_err(explain_older_version)?;
    Ok((records.into_iter().collect::<Result<_, _>>()?, spooled))
}

/// Recomputes the hashes here, so that no node vouches for itself.
fn verify_nodes(access: &Access, noted: Option<&Head>) -> anyhow::Result<Value> {
    let status = ask(access, &Request::Status, false)?.pop().context("no status")?;
    let (mut verifier, mut nodes, mut faults) = (ChainVerifier::default(), Vec::new(), Vec::new());
    for id in status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["id"].as_u64()) {
        nodes.push(match fetch(access, id) {
            Ok((records, spooled)) => {
                let fault = verifier.add(id, &records).err();
                faults.extend(fault.iter().map(|fault| format!("node {id}: {fault}")));
                let [first, last] = [records.first(), records.last()].map(|record| Some(record?.number));
                json!({ "id": id, "intact": fault.is_none(), "first": first, "last": last, "spooled": spooled })
            }
            Err(error) => json!({ "id": id, "error": format!("{error:#}") }),
        });
    }
    let checked = nodes.iter().filter(|node| node["error"].is_null()).count();
    if 2 * checked <= nodes.len() {
        faults.push(format!(
            "only {checked} of {} nodes answered, so the newest records may be missing",
            nodes.len()
        ));
    }
    faults.extend(noted.and_then(|noted| verifier.check_noted(noted).err()));
    Ok(json!({
        "verified": faults.is_empty(), "faults": faults, "checked": checked, "nodes": nodes,
        "head": verifier.head().map(|head| head.to_string()), "noted": noted.map(Head::to_string),
    }))
}

fn print_verification(report: &Value) {
    let nodes = report["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    for node in nodes {
        let state = match node["intact"].as_bool() {
            None => format!("NOT checked: {}", text(&node["error"])),
            Some(_) if node["last"].is_null() => "no records".into(),
            Some(is_intact) => format!(
                "records {} to {}, {}",
                node["first"],
                node["last"],
                if is_intact { "intact" } else { "FAULTY" }
            ),
        };
        let spooled = node["spooled"].as_u64().filter(|count| *count > 0);
        println!(
            "node {}: {state}{}",
            node["id"],
            spooled.map(|count| format!("; {count} more in its spool")).unwrap_or_default()
        );
    }
    if let Some(first) =
        nodes.iter().filter_map(|node| node["first"].as_u64()).min().filter(|first| *first > 1)
    {
        println!("the records before {first} have made room for newer ones, and were not checked");
    }
    for fault in report["faults"].as_array().into_iter().flatten() {
        println!("NOT verified: {}", text(fault));
    }
    if report["verified"] == true {
        let noted = if report["noted"].is_null() { "" } else { ", and the chain continues the noted head" };
        println!("verified: {} of {} nodes agree{noted}", report["checked"], nodes.len());
        println!("head {}", text(&report["head"]));
    }
}

fn print_revocation(item: &Value, json: bool) {
    if json {
        return println!("{item}");
    }
    let name = text(&item["name"]);
    println!(
        "{name}: certificates issued up to {} are revoked (by {})",
        text(&item["time"]),
        text(&item["by"])
    );
    if item["has_acted"] == false {
        eprintln!("note: the audit log has no act by {name}; check the spelling if you expected one");
    }
    for id in item["pending_nodes"].as_array().into_iter().flatten() {
        eprintln!("note: node {id} is away or behind, and accepts them until it has caught up");
    }
}
