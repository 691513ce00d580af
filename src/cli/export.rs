//! `holdfast store export`: saves or relays the waiting mail of a stopped node.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::{ArgGroup, Args, ValueEnum};
use holdfast_core::smtp::address::is_domain;
use holdfast_core::text::counted;
use holdfast_events::maillog::sanitize;
use holdfast_node::at_rest_keys;
use holdfast_node::stopped_log::inventory::{self, Finding, Mail};
use holdfast_node::stopped_log::survivor::Survivor;
use holdfast_relay::deliver::tls::client::CertificateCheck;
use holdfast_relay::deliver::tls::requirement::TlsRequirement;
use holdfast_tools::rescue::export_progress::ExportProgress;
use holdfast_tools::rescue::folder::{Folder, QUARANTINE_FOLDER};
use holdfast_tools::rescue::relay::{Relay, RelayCounts, RelaySettings};
use serde::Serialize;
use serde_json::{Value, json};

use super::parse::route_host;
use super::print;
use super::rescue_text::{loss, may_be_missing, print_extent, print_uncommitted};

#[derive(Args)]
#[command(group = ArgGroup::new("target").args(["to", "send_to"]).required(true).multiple(true))]
pub(super) struct ExportOptions {
    /// The data directory of a stopped node
    dir: PathBuf,
    /// Write ID.eml and ID.json for each message to this folder
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Hand the messages to this SMTP relay; a repeated run skips what was taken
    #[arg(long, value_name = "HOST:PORT")]
    send_to: Option<String>,
    /// Instead of the node's own mail, take its copies of this cluster's. Files go to FOLDER/copies-of-NAME
    #[arg(long, value_name = "NAME")]
    copies_of: Option<String>,
    /// The file with the directory's at-rest keys [default: the one that the node last used]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The record of what was taken [default: ~/.local/state/holdfast/sent-CLUSTER]
    #[arg(long, value_name = "FILE", requires = "send_to")]
    journal: Option<PathBuf>,
    /// TLS to the relay; REQUIRETLS mail and logins need `verify`
    #[arg(long, value_name = "POLICY", default_value = "opportunistic", requires = "send_to")]
    tls: RelayTls,
    /// With --tls verify, also trust the authorities in this PEM file
    #[arg(long, value_name = "FILE", requires = "send_to")]
    ca: Option<PathBuf>,
    /// Log in to the relay; the file has a line `HOST NAME:PASSWORD`
    #[arg(long, value_name = "FILE", requires = "send_to")]
    credentials: Option<PathBuf>,
    /// The name in EHLO
    #[arg(long, value_name = "NAME", default_value = "localhost", requires = "send_to")]
    helo: String,
    /// Print JSON, one object a line; the last is the summary
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum RelayTls {
    None,
    Opportunistic,
    Require,
    Verify,
}

/// The findings of an export.
#[derive(Default, Serialize)]
struct Counts {
    messages: usize,
    bytes: u64,
    uncommitted: usize,
    damaged: usize,
    fragments: usize,
    /// Whole messages with a quarantined recipient.
    quarantined: usize,
}

pub(super) fn run(options: &ExportOptions) -> anyhow::Result<()> {
    let settings = options.send_to.as_deref().map(|relay| options.relay_settings(relay)).transpose()?;
    let keys = at_rest_keys::of_directory(&options.dir, options.key_file.as_deref())?;
    let survivor = Survivor::open(&options.dir, &keys)?;
    let home = options
        .copies_of
        .as_deref()
        .map(|name| survivor.cluster_number(name))
        .transpose()
        .context("--copies-of")?;
    let mail = home.map_or(Mail::Own, |home| Mail::Copies(Some(home)));
    let subfolder = home.map(|home| format!("copies-of-{}", survivor.cluster_name(home)));
    let to = options.to.as_ref().map(|to| subfolder.as_ref().map_or(to.clone(), |name| to.join(name)));
    let folder = to.as_deref().map(|path| Folder::open(&survivor, path)).transpose()?;
    let extent = survivor.extent();
    if !options.json {
        print_extent(&extent);
        print_fleet(&survivor, options.copies_of.as_deref());
    }
    let stopped =
        |error: anyhow::Error| anyhow!("{error:#}; the export is incomplete: fix that and run it again");
    let counts = options.verify_and_write(&survivor, mail, folder).map_err(stopped)?;
    if !options.json {
        let found = format!("{} ({} bytes)", counted(counts.messages, "whole message"), counts.bytes);
        match &to {
            Some(folder) => println!("Exported {found} to {}.", folder.display()),
            None => println!("Found {found}."),
        }
        print_uncommitted(counts.uncommitted);
        if counts.quarantined > 0 {
            println!(
                "  In quarantine: {} of them. --to writes those to {QUARANTINE_FOLDER}/; --send-to leaves them out.",
                counts.quarantined
            );
        }
    }
    let sent = match settings {
        Some(settings) => {
            let journal = ExportProgress::open(&survivor, mail, options.journal.clone())?;
            Some((
                journal.path().display().to_string(),
                options.send(&survivor, mail, settings, journal).map_err(stopped)?,
            ))
        }
        None => None,
    };
    if options.json {
        let (journal, relay) = sent.as_ref().map(|(journal, counts)| (journal, counts)).unzip();
        let mut summary = json!({
            "type": "summary", "log": extent, "may_be_missing": may_be_missing(&extent).join(" "),
            "found": counts, "relay": relay, "journal": journal,
        });
        if let Some(copies) = survivor.copy_counts() {
            print::add_keys(
                &mut summary,
                json!({"fleet": {"copies": copies, "copies_of": options.copies_of}}),
            );
        }
        println!("{summary}");
    } else if let Some((journal, counts)) = &sent {
        print_sent(counts, journal);
    }
    if let Some((_, RelayCounts { not_taken: left @ 1.., .. })) = sent {
        bail!("the relay did not take {}; run this again to retry only those", counted(left, "recipient"));
    }
    let others = survivor.set_aside_folders()?;
    if !others.is_empty() {
        bail!(
            "this node has more mail, of a history that gave way; export that too, from {}",
            others.join(" and ")
        );
    }
    if counts.damaged + counts.fragments + extent.damaged_places > 0 {
        bail!(
            "{}: damaged; all whole messages were exported, but more than those named above may be lost; try another node's directory too",
            options.dir.display()
        );
    }
    Ok(())
}

/// Says which of a fleet's mail the export takes, and who else may deliver it.
fn print_fleet(survivor: &Survivor, copies_of: Option<&str>) {
    if let Some(home) = copies_of {
        println!("Takes the copies of the mail of {home}, and none of this node's own mail.");
        return println!("  What {home} or its successor delivers arrives twice if you send it too.");
    }
    let Some(copies) = survivor.copy_counts() else { return };
    println!("Its cluster is in a fleet. Mail that a takeover delivers arrives twice if you send it too.");
    for (home, count) in copies {
        println!(
            "  Left out: copies of {} of {home}; --copies-of {home} takes those.",
            counted(count, "message")
        );
    }
}

fn print_sent(counts: &RelayCounts, journal: &str) {
    let RelayCounts { taken, taken_before, not_taken, without_dsn } = counts;
    println!("Recipients: {taken} taken by the relay, {taken_before} taken earlier, {not_taken} not taken.");
    if *without_dsn > 0 {
        println!("  The relay does not offer DSN, so {without_dsn} went without their DSN options.");
    }
    println!("Recorded in {journal}.");
}

impl ExportOptions {
    fn relay_settings(&self, relay: &str) -> anyhow::Result<RelaySettings> {
        let (host, port) = route_host(relay)?;
        if !is_domain(&self.helo) {
            bail!("--helo {}: not a host name", sanitize(&self.helo));
        }
        if (self.ca.is_some() || self.credentials.is_some()) && self.tls != RelayTls::Verify {
            bail!("--ca and --credentials need --tls verify");
        }
        let tls = match self.tls {
            RelayTls::None => TlsRequirement::Clear,
            RelayTls::Opportunistic => TlsRequirement::Opportunistic,
            RelayTls::Require => TlsRequirement::Always(CertificateCheck::Any),
            RelayTls::Verify => TlsRequirement::Always(CertificateCheck::WebPki(host.clone())),
        };
        let ca = self.ca.clone();
        let credentials = self.credentials.clone();
        let helo = self.helo.clone();
        Ok(RelaySettings { host, port: port.unwrap_or(25), tls, ca, credentials, helo })
    }

    fn print(&self, line: &str, object: &Value) {
        if self.json { println!("{object}") } else { println!("{line}") }
    }

    /// Names all damage, and writes everything else to `folder`.
    fn verify_and_write(
        &self,
        survivor: &Survivor,
        mail: Mail,
        mut folder: Option<Folder<'_>>,
    ) -> anyhow::Result<Counts> {
        let extent = survivor.extent();
        let unnamed = extent.damaged_places - extent.damage.len();
        for place in extent.damage.into_iter().chain((unnamed > 0).then(|| counted(unnamed, "more place"))) {
            let line = format!("log damage: {place}");
            self.print(&line, &json!({"type": "log_damage", "why": place}));
            folder.iter_mut().try_for_each(|folder| folder.note_loss(&line))?;
        }
        let mut counts = Counts::default();
        inventory::each(survivor, mail, &mut |finding| {
            match finding {
                Finding::Whole(message) => {
                    folder.iter().try_for_each(|folder| folder.write(message))?;
                    counts.messages += 1;
                    counts.quarantined += usize::from(message.has_quarantined());
                    counts.bytes += message.size;
                    counts.uncommitted += usize::from(message.accepted.1.0 > extent.committed_index);
                }
                Finding::Fragment(index, _) => {
                    folder.iter().try_for_each(|folder| folder.write_fragment(index))?;
                    counts.fragments += 1;
                }
                Finding::Damaged(..) | Finding::Unreadable(_) => counts.damaged += 1,
                Finding::Settled(_) => {}
            }
            let Some((line, object)) = loss(&finding) else { return Ok(()) };
            self.print(&line, &object);
            folder.iter_mut().try_for_each(|folder| folder.note_loss(&line))
        })?;
        folder.map(Folder::finish).transpose()?;
        Ok(counts)
    }

    fn send(
        &self,
        survivor: &Survivor,
        mail: Mail,
        settings: RelaySettings,
        journal: ExportProgress,
    ) -> anyhow::Result<RelayCounts> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut relay = Relay::new(survivor, settings, journal)?;
        inventory::each(survivor, mail, &mut |finding| {
            let Finding::Whole(message) = finding else { return Ok(()) };
            for (number, why) in runtime.block_on(relay.send(message))? {
                let id = message.id.to_string();
                let why = sanitize(&why);
                let to = message.envelope.recipients[usize::from(number)].address.to_string();
                let object = json!({"type": "not_taken", "id": id, "recipient": to, "why": why});
                self.print(&format!("not taken: {id} to <{to}>: {why}"), &object);
            }
            Ok(())
        })?;
        Ok(runtime.block_on(relay.finish()))
    }
}
