//! `holdfast backup` and `holdfast restore`.
#![expect(clippy::disallowed_methods, reason = "this is the edge that opens a backup")]

use std::fs::File;
use std::io::{BufReader, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::tls::operator::Operator;
use holdfast_base::tls::x509::X509;
use holdfast_control::admin::backup::{BackupRequest, short_id};
use holdfast_control::admin::calls;
use holdfast_control::operations::audit::time_text;
use holdfast_control::operations::backup::{BackupOrigin, NotedMember, RestoreTarget};
use holdfast_core::queue::feature_level;
use holdfast_core::text::{counted, short_duration, thousands};
use holdfast_node::at_rest_keys::named_keyring;
use holdfast_storage::encryption::{KeyId, Keyring};
use holdfast_tenancy::Timestamp;
use holdfast_tools::backup::contents::Contents;
use holdfast_tools::backup::{restore, take};
use holdfast_tools::pki::bundle::BACKUP_KEY_FILE;
use serde_json::json;

use super::access::{Access, block_on, client};
use super::print;

#[derive(Subcommand)]
pub(super) enum BackupCommand {
    /// Write the routes, lists, keys and audit log into one file, without mail.
    ///
    /// The file also has the revocations, and a hosted service's customers and people. It has no
    /// learned model.
    Backup {
        /// Without a quorum, take what the answering node has, which may lack the last changes
        #[arg(long)]
        allow_stale: bool,
        /// Also copy the file to this rclone remote, such as s3:bucket/la, and compare the copy
        #[arg(long, value_name = "REMOTE", env = "HOLDFAST_BACKUP_COPY_TO", conflicts_with = "unencrypted")]
        copy_to: Option<String>,
        #[command(flatten)]
        source: BackupFile,
    },
    /// Load a backup into a new cluster.
    ///
    /// The cluster must have no routes yet, and in a hosted service no customers. Run it again to
    /// continue after an interruption. Unknown recipients and domains then get 451, until you have
    /// repeated the changes since the backup and run `holdfast restore --finish`.
    Restore(RestoreOptions),
}

#[derive(Args)]
pub(super) struct BackupFile {
    /// The backup
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// The keys of an encrypted backup, in the format of `[storage] key_file`. The first encrypts
    /// [default: backup.key beside the configuration file]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// Use no key. Whoever has the file can then read its addresses and second-factor secrets, and alter it
    #[arg(long, conflicts_with = "key_file")]
    unencrypted: bool,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
#[command(mut_arg("file", |file| file.required(false).required_unless_present("finish")))]
pub(super) struct RestoreOptions {
    /// Say that the changes since the backup are repeated, so that unknown recipients get 550 again
    #[arg(long, conflicts_with_all = ["file", "dry_run", "verify", "from_cluster"])]
    finish: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Check the file and the cluster, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Check only the file, and ask no node
    #[arg(long, conflicts_with_all = ["yes", "dry_run", "from_cluster"])]
    verify: bool,
    /// Accept a backup of the cluster with this id, although it is another one
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,
    #[command(flatten)]
    source: BackupFile,
}

impl BackupFile {
    fn path(&self) -> &Path {
        self.file.as_deref().expect("the parser demands it")
    }

    fn keys(&self) -> anyhow::Result<Keyring> {
        if self.unencrypted {
            return Ok(Keyring::default());
        }
        let usual = Some(self.access.config.with_file_name(BACKUP_KEY_FILE)).filter(|it| it.exists());
        named_keyring("--key-file", &self.key_file.clone().or(usual).unwrap_or_default())
    }

    /// Prints the last line of a command, or with `--json` its only one.
    fn conclude(&self, contents: &Contents, outcome: &str, text: &str) {
        if !self.access.json {
            return println!("{text}");
        }
        let Contents { header, id, bytes, counts, audit_head, .. } = contents;
        let summary = json!({
            "outcome": outcome, "file": self.path().to_string_lossy(), "id": short_id(id), "bytes": bytes,
            "key": header.key.map(|id| KeyId(id).to_string()), "origin": header.origin, "counts": counts,
            "audit_head": audit_head.as_ref().map(ToString::to_string),
        });
        println!("{summary}");
    }

    fn describe(&self, contents: &Contents) {
        if self.access.json {
            return;
        }
        let Contents { header, id, counts, .. } = contents;
        let origin = &header.origin;
        let count = |number: u64, noun: &str| counted(thousands(number), noun);
        let irregular = |number: u64, one: &str, many: &str| {
            format!("{} {}", thousands(number), if number == 1 { one } else { many })
        };
        let age = short_duration(clock::unix_s().saturating_sub(origin.taken_unix_ms / 1000));
        let stale = if origin.is_stale { ", without a quorum or a fleet's primary" } else { "" };
        let members = origin.members.iter().map(|(id, it)| format!("{id} at {}", it.address.escape_debug()));
        println!("backup     {} of cluster {}", short_id(id), origin.cluster.escape_debug());
        println!("taken      {}, {age} ago, on node {}{stale}", time_text(origin.taken_unix_ms), origin.node);
        println!("members    {}", Vec::from_iter(members).join(", "));
        let mailboxes = irregular(counts.mailboxes, "mailbox", "mailboxes");
        println!(
            "routing    {}, {mailboxes}, {}",
            count(counts.routes, "route"),
            count(counts.pauses, "pause")
        );
        let people = irregular(counts.people, "person", "people");
        let keys = count(counts.api_keys, "API key");
        if counts.customers + counts.people + counts.api_keys > 0 {
            println!("panel      {}, {people}, {keys}", count(counts.customers, "customer"));
        }
        let records = count(counts.audit_records, "audit record");
        println!("operators  {}, {records}", count(counts.revocations, "revocation"));
    }
}

pub(super) fn run(command: &BackupCommand) -> anyhow::Result<()> {
    match command {
        BackupCommand::Backup { allow_stale, copy_to, source } => {
            let keys = source.keys()?;
            ensure!(
                source.unencrypted || keys.active_key().is_some(),
                "a backup holds secrets, and there is no key for it. Make one with `(umask 077; openssl rand -hex 32 >{})` \
                 and keep a copy, name one with --key-file, or add --unencrypted",
                source.access.config.with_file_name(BACKUP_KEY_FILE).display()
            );
            back_up(source, &keys, *allow_stale, copy_to.as_deref())
        }
        BackupCommand::Restore(options) if options.finish => finish_restore(&options.source.access),
        BackupCommand::Restore(options) => run_restore(options),
    }
}

fn back_up(
    source: &BackupFile,
    keys: &Keyring,
    allows_stale: bool,
    copy_to: Option<&str>,
) -> anyhow::Result<()> {
    let client = client(&source.access)?;
    let contents = block_on(Box::pin(take::take(&client, source.path(), keys, allows_stale)))?;
    // The cluster hears only of a backup that was copied too, so its alert covers the copies.
    if let Some(remote) = copy_to {
        let name = source.path().display();
        take::copy(source.path(), remote)
            .with_context(|| format!("{name} is whole, but was not copied to {remote}"))?;
    }
    if !contents.header.origin.is_stale
        && let Err(error) = block_on(Box::pin(take::confirm(&client, &contents)))
    {
        eprintln!("holdfast: the backup is whole, but the cluster has not noted it for its alert: {error:#}");
    }
    let protection = match contents.header.key {
        Some(id) => format!("encrypted with key {}", KeyId(id)),
        None => "not encrypted; it holds secrets".into(),
    };
    source.describe(&contents);
    let name = source.path().display();
    let bytes = thousands(contents.bytes);
    let copy = copy_to.map(|remote| format!("; copied to {remote}")).unwrap_or_default();
    source.conclude(&contents, "written", &format!("wrote {name}: {bytes} bytes, {protection}{copy}"));
    Ok(())
}

fn run_restore(options: &RestoreOptions) -> anyhow::Result<()> {
    let source = &options.source;
    let keys = source.keys()?;
    let name = source.path().display();
    let mut file = File::open(source.path()).with_context(|| format!("reading {name}"))?;
    ensure!(
        file.metadata()?.is_file(),
        "{name} is no regular file; a backup is read twice, so copy it to one"
    );
    let operator = X509::read(&source.access.identity_file()).ok().and_then(|own| Operator::of(own.der()));
    let contents = Contents::read(BufReader::new(&file), &keys, operator.as_ref())
        .with_context(|| format!("{name} is refused, and nothing was changed"))?;
    source.describe(&contents);
    if options.verify {
        print_changed_peers(&source.access, &contents.header.origin);
        source.conclude(&contents, "verified", &format!("{name} is whole"));
        return Ok(());
    }
    ensure!(
        !contents.revokes_reader,
        "the backup revokes your certificate, and nothing was changed: use another --identity"
    );
    let client = client(&source.access)?;
    let target = block_on(Box::pin(restore::check(&client, &contents)))?;
    compare(options, &contents, &target)?;
    let cluster = &target.cluster;
    if options.dry_run {
        source.conclude(&contents, "checked", &format!("cluster {cluster} can take it; nothing was changed"));
        return Ok(());
    }
    let question =
        format!("Restore it into cluster {cluster}, in place of any staff and recipient lists there?");
    ensure!(
        options.yes || print::confirm(&question, false),
        "nothing was restored; --yes confirms in advance"
    );
    file.rewind()?;
    block_on(Box::pin(restore::load(&client, BufReader::new(&file), &keys, &contents, &target)))?;
    let taken = time_text(contents.header.origin.taken_unix_ms);
    let mut text = format!(
        "restored into cluster {cluster}. Repeat all changes since {taken}, revocations first. A backup has no learned model: if you had one, run `holdfast filter learn` again"
    );
    if target.feature_level >= feature_level::OPEN_RESTORES {
        let since = Timestamp(contents.header.origin.taken_unix_ms / 1000).rfc3339();
        text += &format!(
            "\nUntil you are done, unknown recipients and domains get 451.\n  \
             to list the changes from a log archive:  holdfast logs changes --since {since}\n  \
             when you have repeated them:             holdfast restore --finish"
        );
    }
    source.conclude(&contents, "restored", &text);
    Ok(())
}

fn finish_restore(access: &Access) -> anyhow::Result<()> {
    let was_open = access.call::<bool>(calls::backup(BackupRequest::Complete))?.typed;
    match (access.json, was_open) {
        (true, _) => println!("{}", json!({ "outcome": "finished", "changed": was_open })),
        (false, true) => println!("the restore is finished: unknown recipients and domains get 550 again"),
        (false, false) => println!("no restore is waiting to be finished; nothing was changed"),
    }
    Ok(())
}

/// Prints the members as a node file lists them, if the node file lists others.
fn print_changed_peers(access: &Access, origin: &BackupOrigin) {
    let Ok(config) = Config::load(&access.config) else { return };
    let listed = config.members().into_iter().map(|(id, member)| (id, member.into())).collect();
    if access.json || config.cluster.id != origin.cluster || origin.members == listed {
        return;
    }
    println!(
        "{} lists other members; every empty node needs these under [cluster]:",
        access.config.display()
    );
    println!("peers = [");
    for (id, NotedMember { address, admin, labels: [datacenter, power, network] }) in &origin.members {
        let [address, admin, datacenter, power, network] =
            [address, admin, datacenter, power, network].map(|text| toml::Value::from(text.as_str()));
        let placement = format!("{{ datacenter = {datacenter}, power = {power}, network = {network} }}");
        println!("  {{ id = {id}, address = {address}, admin = {admin}, placement = {placement} }},");
    }
    println!("]");
}

/// Refuses the backup of another cluster, and warns of what else the operator may not expect.
fn compare(options: &RestoreOptions, contents: &Contents, target: &RestoreTarget) -> anyhow::Result<()> {
    let origin = &contents.header.origin;
    let name = options.source.path().display();
    let theirs = origin.cluster.escape_debug();
    let expected = options.from_cluster.as_ref().unwrap_or(&target.cluster);
    ensure!(
        origin.cluster == *expected,
        "{name} is refused, and nothing was changed: it is the backup of another cluster, {theirs}, not of \
         {expected}; if you mean it, add --from-cluster {theirs}"
    );
    let lacking = target
        .wrapping_keys
        .as_ref()
        .and_then(|own| contents.wrapping_keys.iter().find(|id| !own.contains(id)));
    if let Some(id) = lacking {
        let lack = format!(
            "the backup's DKIM keys need the wrapping key {}, which the nodes lack. Add it to [authentication] \
             key_file on all nodes, and reload. If it is lost, each domain needs a new DKIM key",
            KeyId(*id)
        );
        // The key can be added later, and incoming mail must not wait for it.
        ensure!(!options.dry_run, lack);
        eprintln!("holdfast: WARNING: {lack}");
    }
    let retired = restore::retired_authority(&target.authorities, &origin.authorities);
    if let Some(id) = retired.filter(|_| origin.cluster == target.cluster) {
        eprintln!(
            "holdfast: WARNING: the nodes trust authority {id}, which was retired before this backup. Install \
             the bundles that `pki rotate-ca` wrote, or run it again"
        );
    }
    if target.drops_other {
        eprintln!("holdfast: this restore replaces the unfinished one of another backup");
    } else if target.loaded_parts > 0 {
        eprintln!("holdfast: continuing after part {} of {}", target.loaded_parts, contents.parts);
    }
    Ok(())
}
