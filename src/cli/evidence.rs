//! Writes the evidence into a directory, and verifies its files.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the evidence's files")]

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use clap::Args;
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::customers::evidence::files::{EvidenceDays, csv};
use holdfast_core::text::{counted, hex};
use holdfast_events::trace::evidence::document::{Evidence, List, Mark};
use holdfast_events::trace::evidence::signed;
use holdfast_events::trace::verify::Trust;
use serde_json::json;

use super::fleet_directory::FleetAccess;
use super::logs_stores::Gateway;

#[derive(Args)]
pub(super) struct Options {
    /// The first day in UTC, such as 2027-01-01 [default: 29 days before the last]
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// The last day [default: today]
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// The directory for evidence.html, evidence.json and a CSV file for each list
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Answer for one customer: its id, or one of its proven domains
    #[arg(long)]
    customer: Option<String>,
    #[command(flatten)]
    access: FleetAccess,
}

/// Lists the lists whose files stay within their directory.
fn lists(evidence: &Evidence) -> impl Iterator<Item = &List> {
    evidence.sections.iter().flat_map(|it| &it.lists).filter(|it| !it.file.contains('/'))
}

pub(super) fn run(Options { from, to, out, customer, access }: Options) -> anyhow::Result<()> {
    // Lists of earlier evidence could be another customer's.
    ensure!(
        !out.join("evidence.json").exists(),
        "{} already holds evidence; name another directory with --out",
        out.display()
    );
    let [page, json]: [String; 2] =
        Gateway::open(&access)?.ask(LogsRequest::Evidence(customer, EvidenceDays { from, to }))?.typed;
    let evidence: Evidence = serde_json::from_str(&json)?;
    let files = Vec::from_iter(
        [("evidence.json", json), ("evidence.html", page)]
            .into_iter()
            .chain(lists(&evidence).map(|it| (&*it.file, csv(it)))),
    );
    let written = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&out)
        .and_then(|()| files.iter().try_for_each(|(name, text)| fs::write(out.join(name), text)));
    written.with_context(|| format!("--out {}", out.display()))?;
    let not_met = Vec::from_iter(evidence.marked(Mark::NotMet).iter().map(|it| &*it.1.title));
    if access.json {
        println!(
            "{}",
            json!({ "files": Vec::from_iter(files.iter().map(|it| out.join(it.0))), "not_met": not_met })
        );
        return Ok(());
    }
    println!(
        "wrote {}, evidence.json and {}",
        out.join("evidence.html").display(),
        counted(files.len() - 2, "list")
    );
    println!(
        "  {}",
        Mark::ALL
            .map(|(mark, label, _)| format!("{} {}", evidence.marked(mark).len(), label.to_lowercase()))
            .join(", ")
    );
    not_met.iter().for_each(|title| println!("  not met: {title}"));
    Ok(())
}

/// Verifies a file's signature, and for JSON also the lists that lie beside it.
pub(super) fn verify(
    file: &Path,
    bytes: &[u8],
    (trust, source): (&Trust, &str),
    as_json: bool,
) -> anyhow::Result<()> {
    let mut checked = 0;
    let verified = signed::verify(bytes, trust).and_then(|signer| {
        for list in serde_json::from_slice(bytes).iter().flat_map(lists) {
            if let Ok(csv) = fs::read(file.with_file_name(&list.file)) {
                ensure!(
                    hex(digest(&SHA256, &csv).as_ref()) == list.sha256,
                    "{} beside it was changed, or is of other evidence",
                    list.file
                );
                checked += 1;
            }
        }
        Ok(signer)
    });
    match (&verified, as_json) {
        (Err(why), true) => {
            println!("{}", json!({ "valid": false, "error": format!("{why:#}"), "trusted_from": source }))
        }
        (Err(_), false) => {}
        (Ok((it, authority)), true) => println!(
            "{}",
            json!({ "valid": true, "cluster": it.cluster, "signed_at": it.made_at, "authorities": [authority], "trusted_from": source, "lists": checked })
        ),
        (Ok((it, authority)), false) => {
            let lists = if checked > 0 {
                format!(", with {} beside it", counted(checked, "list"))
            } else {
                String::new()
            };
            println!(
                "{} is valid{lists}\n  signed by   node {} of cluster {}, {}",
                file.display(),
                it.node,
                it.cluster,
                it.made_at
            );
            println!(
                "  authority   {}\n              SHA-256 {}\n  trust from  {source}",
                authority.name, authority.sha256
            );
        }
    }
    verified.map(drop).with_context(|| format!("{} is NOT valid", file.display()))
}
