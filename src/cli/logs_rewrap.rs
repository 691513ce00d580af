//! `holdfast logs rewrap`: wraps the archives' keys for today's superusers.
//!
//! The superuser's key stays here.
#![expect(clippy::disallowed_methods, reason = "reads the key files that the superuser named")]

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use clap::Args;
use holdfast_control::operations::log_stores::protocol::{OwnerKey, OwnerKeys, Task};
use holdfast_core::text::{counted, hex};
use holdfast_tools::logstore::archive_keys::{generate, is_post_quantum, unwrap, wrap};

use super::fleet_directory::FleetAccess;
use super::logs_stores::Gateway;

#[derive(Args)]
pub(super) struct Options {
    /// A superuser's private key that opens them now. Repeat it to add your new one
    #[arg(long, required = true)]
    key: Vec<PathBuf>,
    /// A file with the public keys in superuser_keys, one a line. An archive's own word is not enough
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    #[command(flatten)]
    access: FleetAccess,
}

pub(super) fn run(options: &Options) -> anyhow::Result<()> {
    let read =
        |flag, file: &PathBuf| fs::read_to_string(file).with_context(|| format!("{flag} {}", file.display()));
    let own = options.key.iter().map(|it| read("--key", it)).collect::<anyhow::Result<Vec<_>>>()?.join("\n");
    let text = read("--to", &options.to)?;
    ensure!(!text.contains("SECRET-KEY"), "--to takes public keys, which `age-keygen -y` prints");
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let to = BTreeSet::from_iter(lines.filter(|it| !it.is_empty() && !it.starts_with('#')));
    let recipients = Vec::from_iter(to.iter().map(ToString::to_string));
    let trial = wrap(b"", &recipients).context("--to")?;
    // Otherwise a slip could leave the archives to keys that nobody has.
    unwrap(&trial, own.as_bytes())
        .context("no --key belongs to a key in --to; add your new private key with --key")?;
    let gateway = Gateway::open(&options.access)?;
    for store in gateway.stores()? {
        let mut after = String::new();
        let mut count = 0;
        let mut renewed = 0;
        loop {
            let OwnerKeys { keys, superuser_keys } = gateway.run(&store, Task::Keys(after))?;
            ensure!(
                BTreeSet::from_iter(superuser_keys.iter().map(|it| it.trim())) == to,
                "superuser_keys of {store} differs from --to; enter the same keys there, and restart it"
            );
            let Some(last) = keys.last() else { break };
            after = last.owner.clone();
            count += keys.len();
            renewed += keys.iter().filter(|it| !is_post_quantum(&it.public)).count();
            let rewrapped = keys.into_iter().map(|it| rewrap(it, &own, &recipients));
            let rewrapped = rewrapped.collect::<anyhow::Result<_>>().context(store.clone())?;
            gateway.run::<bool>(&store, Task::Rewrap(rewrapped)).context(store.clone())?;
        }
        if options.access.json {
            println!("{}", serde_json::json!({ "store": store, "keys": count, "renewed": renewed }));
        } else {
            let superusers = counted(to.len(), "superuser");
            println!(
                "{store}: wrapped {} for {superusers}; {renewed} became post-quantum",
                counted(count, "key")
            );
        }
    }
    Ok(())
}

/// Returns the new form of a key, and the digest of its old one. An X25519 key gets a successor.
fn rewrap(old: OwnerKey, own: &str, recipients: &[String]) -> anyhow::Result<(OwnerKey, String)> {
    let OwnerKey { owner, wrapped, mut public } = old;
    let mut secret = unwrap(&wrapped, own.as_bytes())
        .with_context(|| format!("no --key opens the key of {owner}; add an earlier superuser's"))?;
    if !is_post_quantum(&public) {
        let (successor, key) = generate();
        secret.extend(successor.bytes());
        public = key + "\n";
    }
    let former = hex(digest(&SHA256, wrapped.as_bytes()).as_ref());
    Ok((OwnerKey { owner, wrapped: wrap(&secret, recipients)?, public }, former))
}
