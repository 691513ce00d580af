//! `holdfast pki status`, and the part of `status --check` that concerns certificates.

use std::path::Path;

use holdfast_base::clock;
use holdfast_base::config::installed::Port;
use holdfast_base::tls::certificate::{Certificate, Expiry, date};
use holdfast_base::tls::cluster_ca::RETIRED_FILE;
use holdfast_base::tls::x509::{Validity, X509};
use holdfast_control::admin::answers::status::Status;
use holdfast_control::operations::pki::NodePki;
use holdfast_core::text::{Table, or_dash};
use holdfast_tools::pki::directory::Directory;
use holdfast_tools::pki::rotation::NEXT_FILE;
use holdfast_tools::pki::survey::Members;
use serde::Serialize;
use serde_json::json;

/// One certificate. Scripts depend on the serialized names.
#[derive(Serialize)]
struct Row {
    /// `authority`, `cluster`, `admin`, `smtp`, `panel` or `operator`.
    kind: &'static str,
    name: String,
    node: Option<u64>,
    id: Option<String>,
    authority: Option<String>,
    expires_unix_s: i64,
    state: Expiry,
    renews_unix_s: Option<i64>,
    trusted_by: Vec<u64>,
    note: String,
}

impl Row {
    fn new(kind: &'static str, name: String, validity: Validity, note: String) -> Row {
        let expires_unix_s = validity.until;
        let state = Expiry::of(validity, None);
        let trusted_by = Vec::new();
        let node = None;
        let id = None;
        let authority = None;
        let renews_unix_s = None;
        Row { kind, name, node, id, authority, expires_unix_s, state, renews_unix_s, trusted_by, note }
    }

    fn of(kind: &'static str, name: String, certificate: &X509, issuers: &[X509], note: String) -> Row {
        let authority = issuers.iter().find(|issuer| certificate.is_signed_by(issuer)).map(X509::id);
        Row { id: Some(certificate.id()), authority, ..Row::new(kind, name, certificate.validity(), note) }
    }
}

/// Returns the exit status of `status --check` for a cluster that is otherwise healthy.
pub(super) fn check(status: &Status, identity: &Path) -> u8 {
    let certificates = status.nodes.iter().flat_map(|node| node.certificates.iter().flatten());
    let own = X509::read(identity).map(|own| Expiry::of(own.validity(), None));
    match certificates.map(Certificate::expiry).chain(own).max() {
        Some(Expiry::Expired) => 1,
        Some(Expiry::Expiring) => 2,
        Some(Expiry::Valid) | None => 0,
    }
}

/// Prints all certificates. Fails after that if no node answered.
pub(super) fn run(directory: &Directory, as_json: bool) -> anyhow::Result<()> {
    let survey = Members::connect(directory)?.survey();
    let nodes: Vec<(u64, &NodePki)> =
        survey.iter().filter_map(|(id, n)| Some((*id, n.as_ref().ok()?))).collect();
    let rows = rows(directory, &nodes)?;
    let is_rotating = directory.path.join(NEXT_FILE).exists();
    let mut warnings = Vec::new();
    for (id, node) in &survey {
        match node.as_ref().map(|node| &node.reload_error) {
            Err(why) => warnings.push(format!("node {id} is not shown: {why}")),
            Ok(Some(why)) => warnings.push(format!("node {id} cannot load the files shown: {why}")),
            Ok(None) => {}
        }
    }
    if is_rotating {
        warnings.push("a rotation is unfinished; `holdfast pki rotate-ca` continues it".into());
    }
    warnings.extend(rows.iter().filter_map(warning));
    if as_json {
        let absent: Vec<_> = survey.iter().filter(|(_, node)| node.is_err()).map(|(id, _)| id).collect();
        let all = json!({ "certificates": rows, "unreachable": absent, "rotating": is_rotating, "warnings": warnings });
        println!("{all}");
    } else {
        print_table(&rows);
        warnings.iter().for_each(|warning| println!("warning: {warning}"));
    }
    anyhow::ensure!(!nodes.is_empty(), "no node answered");
    Ok(())
}

fn rows(directory: &Directory, nodes: &[(u64, &NodePki)]) -> anyhow::Result<Vec<Row>> {
    let mut issuers = directory.certificates("ca.crt")?;
    for authority in nodes.iter().flat_map(|(_, node)| &node.ports).flat_map(|port| &port.authorities) {
        if !issuers.contains(authority) {
            issuers.push(authority.clone());
        }
    }
    let mut rows = Vec::new();
    for authority in &issuers {
        let trusting = nodes.iter().filter(|(_, node)| node.ports.iter().any(|port| port.trusts(authority)));
        let trusted_by: Vec<u64> = trusting.map(|(id, _)| *id).collect();
        let note = match trusted_by.iter().map(u64::to_string).collect::<Vec<_>>().join(", ") {
            ids if ids.is_empty() => "trusted by no node that answered".into(),
            ids => format!("trusted by node {ids}"),
        };
        rows.push(Row { trusted_by, ..Row::of("authority", "authority".into(), authority, &issuers, note) });
    }
    issuers.extend(directory.certificates(RETIRED_FILE)?);
    rows.extend(nodes.iter().flat_map(|(id, node)| node_rows(*id, node, &issuers)));
    for file in directory.operators() {
        let is_revoked = nodes.iter().any(|(_, node)| node.has_revoked(&file.operator));
        let rights = if is_revoked { "revoked".into() } else { format!("role {}", file.operator.role) };
        let note = format!("{rights}, {}", file.path.display());
        rows.push(Row::of("operator", file.operator.name, &file.certificate, &issuers, note));
    }
    Ok(rows)
}

fn node_rows(id: u64, node: &NodePki, issuers: &[X509]) -> Vec<Row> {
    let mut rows = Vec::new();
    for own in node.identities() {
        let validity = own.certificate.validity();
        let renews_unix_s = own.renews_until.map(|_| validity.renewal_due());
        let note = match renews_unix_s {
            _ if node.is_waiting => "waits to start".into(),
            Some(due) => format!("renews itself on {}", date(due)),
            None if node.self_renew => "cannot renew itself before `holdfast pki renew`".into(),
            None => String::new(),
        };
        let name = format!("node {id}{}", if own.port == Port::Admin { " admin" } else { "" });
        let row = Row::of(own.port.section(), name, &own.certificate, issuers, note);
        rows.push(Row {
            node: Some(id),
            renews_unix_s,
            state: Expiry::of(validity, own.lasting_renewal()),
            ..row
        });
    }
    for own in &node.smtp {
        let (kind, name) =
            if own.setting.contains("[panel]") { ("panel", "panel") } else { ("smtp", "SMTP") };
        let row = Row::new(kind, format!("node {id} {name}"), own.validity(), own.path.display().to_string());
        rows.push(Row { node: Some(id), ..row });
    }
    rows
}

fn warning(row: &Row) -> Option<String> {
    let state = match row.state {
        Expiry::Valid => return None,
        Expiry::Expiring => "expires soon",
        Expiry::Expired => "has expired",
    };
    let remedy = match row.kind {
        "authority" => "run `holdfast pki rotate-ca`",
        "smtp" | "panel" => "replace the file",
        _ => "run `holdfast pki renew --all`",
    };
    Some(format!("{}: the certificate {state}; {remedy}", row.name))
}

fn print_table(rows: &[Row]) {
    let width = rows.iter().map(|row| row.name.len()).fold("certificate".len(), usize::max);
    let table = Table::new(2)
        .left("certificate", width)
        .left("authority", 9)
        .left("expires", 20)
        .right("days left", 9)
        .left("", 0);
    println!("{}", table.heading().trim_end());
    for row in rows {
        let left = match row.state {
            Expiry::Expired => "EXPIRED".into(),
            _ => ((row.expires_unix_s - clock::unix_s() as i64) / 86_400).to_string(),
        };
        let line = table.row(&[
            &row.name,
            &or_dash(row.authority.as_ref()),
            &date(row.expires_unix_s),
            &left,
            &row.note,
        ]);
        println!("{}", line.trim_end());
    }
}
