//! Issues and revokes operators' certificates. In a fleet, an operator has one for each cluster.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Subcommand;
use holdfast_base::tls::cluster_ca::{Authority, VALID_DAYS, write_new};
use holdfast_base::tls::operator::{Operator, Role, UNNAMED, parse_name};
use holdfast_control::admin::answers::audit::{NewRevocation, RevokedOperator};
use holdfast_control::admin::audit::{ListRevoked, RevokeOperator};
use holdfast_control::admin::calls::Call;
use holdfast_control::operations::audit_recorder::unix_ms;
use holdfast_events::trace::wording::listed;
use serde_json::json;

use super::access::Access;
use super::audit::{explain_older_version, with_datacenter};
use super::fleet_directory::{FleetAccess, FleetDirectory};
use super::fleet_reach::{Reach, Site, incomplete};

#[derive(Subcommand)]
pub(super) enum OperatorCommand {
    /// Write operator-NAME.pem, an operator's certificate and key, signed with ca.key
    Operator {
        /// The name for the audit log. Without one, write operator.pem for the admin `operator`
        #[arg(value_parser = parse_name)]
        name: Option<String>,
        /// read: change nothing; queue: also change queued mail and pause domains; admin: everything; monitor: only metrics without domains; logs: a log archive [default: read]
        #[arg(long, requires = "name")]
        role: Option<Role>,
        /// Mark the certificate as a US person's
        #[arg(long)]
        us_person: bool,
        /// The directory with ca.crt and ca.key [default: pki, or that of each cluster in HOLDFAST_FLEET]
        #[arg(long)]
        dir: Option<PathBuf>,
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
        access: FleetAccess,
    },
    /// List the revoked operators
    Revoked {
        #[command(flatten)]
        access: FleetAccess,
    },
}

pub(super) fn run(command: OperatorCommand) -> anyhow::Result<()> {
    match command {
        OperatorCommand::Operator { name, role, us_person, dir, json } => {
            let name = name.unwrap_or_else(|| UNNAMED.into());
            let role = role.unwrap_or(if name == UNNAMED { Role::Admin } else { Role::Read });
            issue(&Operator { name, role, issued_unix_ms: unix_ms(), us_person }, &directories(dir)?, json)
        }
        OperatorCommand::Revoke { name, access } => revoke(&name, &access),
        OperatorCommand::Revoked { access } => {
            let reach = Reach::open(&access)?;
            for site in &reach.sites {
                site.call_each(ListRevoked {}, &mut |item| {
                    access.show(&with_datacenter(site, item), |revoked| print_revocation(site, revoked));
                })
                .map_err(explain_older_version)?;
            }
            reach.note_unasked();
            Ok(())
        }
    }
}

/// Returns the directories of the authorities that are to issue a certificate.
fn directories(given: Option<PathBuf>) -> anyhow::Result<Vec<PathBuf>> {
    if let Some(dir) = given {
        return Ok(vec![dir]);
    }
    Ok(match FleetDirectory::from_env(&Access { config: PathBuf::new(), identity: None, json: false })? {
        Some(fleet) => fleet.clusters.values().map(|access| access.config.with_file_name("pki")).collect(),
        None => vec!["pki".into()],
    })
}

/// Writes a certificate into each of `directories`, or into none if one of them is not ready.
fn issue(operator: &Operator, directories: &[PathBuf], json: bool) -> anyhow::Result<()> {
    let name = &operator.name;
    let role = operator.role.to_string();
    let open = |dir: &Path| {
        let path = dir.join(operator.file_name());
        if path.exists() {
            bail!(
                "{} exists: move it away first; it is valid until it expires or {name} is revoked",
                path.display()
            );
        }
        Ok((
            path,
            Authority::open(dir).context("the authority was not found; name its directory with --dir")?,
        ))
    };
    for (path, authority) in directories.iter().map(|dir| open(dir)).collect::<anyhow::Result<Vec<_>>>()? {
        let (certificate, key) = authority.issue(operator.certificate_names(), name, VALID_DAYS)?;
        write_new(&path, &format!("{certificate}{key}"), 0o600)?;
        let file = path.display().to_string();
        let mark = if operator.us_person { ", marked as a US person's" } else { "" };
        match json {
            true => println!(
                "{}",
                json!({ "file": file, "name": name, "role": role, "us_person": operator.us_person })
            ),
            false if name == UNNAMED => println!("wrote {file}{mark}"),
            false => println!("wrote {file}: operator {name}, role {role}{mark}"),
        }
    }
    Ok(())
}

/// Revokes in each cluster. A lost one may return, so it counts as left out too.
fn revoke(name: &str, access: &Access) -> anyhow::Result<()> {
    let reach = Reach::open(access)?;
    let call = Call::from(RevokeOperator { name: name.into(), unix_ms: unix_ms() });
    let mut left_out = reach.silent_names();
    let mut done = Vec::new();
    for (site, result) in reach.sites.iter().zip(reach.each(&|_, site| site.call(&call))) {
        match result {
            Ok(new) => done.push((site, with_datacenter(site, new))),
            Err(error) if !reach.is_fleet() => return Err(explain_older_version(error)),
            Err(error) => {
                eprintln!("holdfast: {error:#}");
                left_out.push(site.name().into());
            }
        }
    }
    for (site, new) in &done {
        access.show(new, |new| print_new_revocation(site, new));
    }
    if !access.json && !done.is_empty() && done.iter().all(|(_, new)| !new.has_acted) {
        eprintln!("note: the audit log has no act by {name}; check the spelling if you expected one");
    }
    reach.note_unasked();
    let undone = format!("{name} may still be let in by {}; run this again", listed(&left_out));
    if left_out.is_empty() { Ok(()) } else { Err(incomplete(undone)) }
}

/// Returns the words that name a cluster of a fleet.
fn place(site: &Site) -> String {
    site.name.as_ref().map(|name| format!(" in {name}")).unwrap_or_default()
}

fn print_revocation(site: &Site, RevokedOperator { name, time, by }: &RevokedOperator) {
    println!("{name}: certificates issued up to {time} are revoked{} (by {by})", place(site));
}

fn print_new_revocation(site: &Site, new: &NewRevocation) {
    print_revocation(site, &new.operator);
    for id in &new.pending_nodes {
        eprintln!(
            "note: node {id}{} is unreachable or behind, and accepts them until it has caught up",
            place(site)
        );
    }
}
