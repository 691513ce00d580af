//! Restores a backup that has been read whole. Each step may be repeated, at any node.
//!
//! `--verify` shows only that the file is whole, that the key opens it, and that this version reads
//! it. `--dry-run` also checks the cluster, and fails if the nodes cannot open the DKIM keys, of
//! which a restore only warns. Nothing changes if:
//!
//! * the file is cut short, damaged, altered, or not a backup;
//! * it is from a newer version, which both the command and the nodes then need;
//! * it has another key, or a key was given and it has none;
//! * it is of another cluster, unless `--from-cluster` names that;
//! * it revokes the caller's certificate;
//! * the cluster has routes or customers, or is a replica in a fleet.
//!
//! | already in the cluster | after the restore |
//! | --- | --- |
//! | staff, recipient lists | replaced by the backup's |
//! | revocations, pauses | kept as well, so `route pause '*'` allows a look before any delivery |
//! | audit records | follow the backup's, which keep their hashes, so an old head still verifies |
//! | queued mail | stays, and follows the restored routes |
//!
//! A restore resumes under another leader, and a different backup replaces an unfinished one. Until
//! it ends, no setting can change and the panel answers 503. Everybody then logs in again. The
//! cluster acts as the real service at once: even with delivery paused, it calls webhooks and syncs
//! directories. A rehearsal therefore needs the files of a plain `init`, which have no ACME,
//! steering or fleet settings, and no network.
//!
//! A new cluster is restored as a single one, which `fleet init` makes a primary. If the primary of
//! an empty fleet is restored, its replicas copy the settings.

use std::io::Read;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use data_encoding::BASE64;
use holdfast_base::clock;
use holdfast_control::admin::backup::BackupRequest;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::{AdminClient, NoNodeAnswered, RequestFailed, Target};
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::backup::{Authorities, RestoreTarget};
use holdfast_core::queue::feature_level::PARTITIONS;
use holdfast_storage::Keyring;

use super::contents::Contents;
use super::file::Reader;

/// Time for which a step is repeated while no node answers, or its outcome is unknown.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Sends a request until a node carries it out or refuses it. Only a check has an answer.
async fn insist(client: &AdminClient, request: BackupRequest) -> anyhow::Result<Option<RestoreTarget>> {
    let call = calls::backup(request);
    let deadline = clock::after(STEP_TIMEOUT);
    let mut has_waited = false;
    loop {
        let mut last = None;
        let answered = client.call_each(Target::Any, &call, &mut |item| last = Some(item.typed)).await;
        let Err(error) = answered else { return Ok(last) };
        let is_lasting = error.downcast_ref().is_some_and(NoNodeAnswered::has_bad_certificate);
        match error.downcast_ref::<RequestFailed>() {
            Some(failed) if matches!(failed.0.reason(), Reason::UnknownVariant { .. }) => {
                bail!("the node runs a version without backups; upgrade it");
            }
            Some(failed) if !failed.0.unknown => return Err(error),
            _ if clock::now() >= deadline || is_lasting => return Err(error),
            _ if has_waited => {}
            _ => eprintln!("holdfast: waiting up to {} s for the cluster", STEP_TIMEOUT.as_secs()),
        }
        has_waited = true;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Asks whether the cluster can take the backup. Changes nothing.
pub async fn check(client: &AdminClient, contents: &Contents) -> anyhow::Result<RestoreTarget> {
    let request = BackupRequest::Check { backup: contents.id, tags: contents.tags.clone() };
    let target = insist(client, request).await?.context("the node's answer is empty")?;
    // From that level on, records have forms that an older node would misread.
    let level = contents.header.origin.feature_level;
    anyhow::ensure!(
        level < PARTITIONS || target.feature_level >= level,
        "this backup needs feature level {level}: upgrade all nodes first; nothing was changed"
    );
    Ok(target)
}

/// Returns an authority in `trusted` that had been replaced when a backup noted `noted`.
pub fn retired_authority<'a>(trusted: &'a Authorities, noted: &Authorities) -> Option<&'a str> {
    let newest = noted.values().max()?;
    trusted.iter().find(|(id, from)| !noted.contains_key(*id) && *from <= newest).map(|(id, _)| id.as_str())
}

/// Loads the backup from `input`, whose first reading gave `contents`.
pub async fn load(
    client: &AdminClient,
    input: impl Read,
    keys: &Keyring,
    contents: &Contents,
    target: &RestoreTarget,
) -> anyhow::Result<()> {
    let backup = contents.id;
    let origin = &contents.header.origin;
    let cluster = origin.cluster.clone();
    let taken_unix_ms = origin.taken_unix_ms;
    insist(client, BackupRequest::Begin { backup, tags: contents.tags.clone(), cluster, taken_unix_ms })
        .await?;
    let rest = async {
        let mut reader = Reader::open(input)?;
        let mut number = 0;
        while let Some(part) = reader.next_part(keys)? {
            if number >= target.loaded_parts {
                insist(client, BackupRequest::Load { backup, number, part: BASE64.encode(&part.encode()) })
                    .await?;
            }
            number += 1;
        }
        ensure!(reader.position().0 == backup, "the file changed while it was read");
        insist(client, BackupRequest::Finish { backup, parts: number }).await.map(drop)
    };
    rest.await.context("the restore is unfinished, and senders are deferred; run the command again to go on")
}
