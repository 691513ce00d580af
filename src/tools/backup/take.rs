//! Takes a backup: writes a node's copy beside the target, syncs it, reads it back, and renames it.
//!
//! The target is therefore the previous file or a whole new one. Only a killed command leaves its
//! partial file, which the next backup to that target removes.
//!
//! The file has mode 0600. A key file that everybody can read is refused. `--json` prints `id`,
//! `bytes`, `origin`, `counts` and `audit_head`.
//!
//! `holdfast_backup_timestamp_seconds` advances only after the file was read back, and not for a
//! backup without a quorum (`--allow-stale`). The audit log in a backup shows that backup as
//! `unfinished`, because it was copied before the outcome was recorded. To give the timer its own
//! name there, install another admin's file as `/etc/holdfast-backup/pki/operator.pem`.
//!
//! Any cluster of a fleet gives the fleet's routes, lists and customers, with its own audit log and
//! revocations. Each has its own alert. A replica that cannot reach the primary marks its backup as
//! possibly out of date.
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes backups")]

use std::fs::{self, File};
use std::io::{BufReader, Seek};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use data_encoding::BASE64;
use holdfast_control::admin::backup::{BackupItem, BackupRequest};
use holdfast_control::admin::calls::{self, Item, Unread};
use holdfast_control::admin::client::{AdminClient, Target, reason_of};
use holdfast_control::admin::reason::Reason;
use holdfast_storage::Keyring;

use super::contents::Contents;
use super::file::{Reader, Writer};
use crate::logstore::programs;

/// Writes a backup to `target`, and returns what it holds.
pub async fn take(
    client: &AdminClient,
    target: &Path,
    keys: &Keyring,
    allows_stale: bool,
) -> anyhow::Result<Contents> {
    // Follows a symbolic link, so that the link stays.
    let target = fs::canonicalize(target).unwrap_or_else(|_| target.into());
    let name = target.display();
    ensure!(!target.exists() || target.is_file(), "{name} is no regular file; name a file to write");
    let partial = target.with_added_extension("partial");
    let file = create_private(&partial).with_context(|| format!("writing {}", partial.display()))?;
    let written = async {
        let contents = fill(client, &file, keys, allows_stale).await?;
        ensure!(
            !contents.header.origin.is_blank || !holds_routes(&target),
            "the cluster has never had a route, and {name} is the backup of one that had: restore it, or name another file"
        );
        fs::rename(&partial, &target).with_context(|| format!("writing {name}"))?;
        Ok(contents)
    };
    let contents =
        written.await.inspect_err(|_| drop(fs::remove_file(&partial))).context("no backup was written")?;
    let dir = target.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("syncing {}", dir.display()))?;
    Ok(contents)
}

/// Creates a file that only this user can read, in place of one that a killed command left.
fn create_private(path: &Path) -> anyhow::Result<File> {
    // Some network file systems cannot lock; only a held lock is an error.
    let lock = |file: &File| {
        let is_held = matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
        let is_replaced = fs::metadata(path).map(|it| it.ino()).ok() != Some(file.metadata()?.ino());
        ensure!(!is_held && !is_replaced, "another backup is writing it");
        Ok(())
    };
    if path.is_file() {
        let left = File::open(path)?;
        lock(&left)?;
        fs::remove_file(path)?;
    }
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    lock(&file).map(|()| file)
}

fn holds_routes(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| Reader::open(file).is_ok_and(|reader| !reader.header.origin.is_blank))
}

async fn fill(
    client: &AdminClient,
    mut file: &File,
    keys: &Keyring,
    allows_stale: bool,
) -> anyhow::Result<Contents> {
    let mut writer = None;
    let mut written = Ok(());
    let mut write = |item: Item<BackupItem>| {
        match (item.typed, &mut writer) {
            (BackupItem::Origin(origin), None) => writer = Some(Writer::begin(file, origin, keys)?),
            (BackupItem::Part(part), Some(writer)) => writer.part(&BASE64.decode(part.as_bytes())?)?,
            _ => bail!("the node's answer is out of order"),
        }
        Ok(())
    };
    let mut each = |item| {
        if written.is_ok() {
            written = write(item);
        }
    };
    let answered =
        client.call_each(Target::Any, &calls::backup(BackupRequest::Take { allows_stale }), &mut each).await;
    // The outcome is known, whatever became of the request: there is no file.
    answered.map_err(|error| anyhow!(with_remedy(&error)))?;
    written?;
    writer.context("the node's answer is empty")?.finish()?.sync_all()?;
    file.rewind()?;
    Contents::read(BufReader::new(file), keys, None).context("reading it back")
}

fn with_remedy(error: &anyhow::Error) -> String {
    match reason_of(error) {
        Reason::UnknownVariant { .. } => "the node runs a version without backups; upgrade it".into(),
        Reason::Unavailable => format!("{error:#} Without one, use --allow-stale"),
        _ => format!("{error:#}").trim_end_matches(": whether it was done is not known").into(),
    }
}

/// Tells the cluster that the backup exists, for the alert on its age.
pub async fn confirm(client: &AdminClient, contents: &Contents) -> anyhow::Result<()> {
    let request = BackupRequest::Confirm { taken_unix_ms: contents.header.origin.taken_unix_ms };
    client.call_each(Target::Any, &calls::backup::<Unread>(request), &mut drop).await
}

/// Copies a backup into the folder `remote` with rclone, and reads the copy back.
pub fn copy(file: &Path, remote: &str) -> anyhow::Result<()> {
    // Without a colon, rclone would take a mistyped remote for a local folder.
    ensure!(remote.contains(':'), "--copy-to needs an rclone remote, such as s3:bucket/la");
    let file = std::path::absolute(file)?;
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let folder = file.with_file_name("");
    let ends = ["--", &folder.to_string_lossy(), remote];
    for step in [["copy", "--no-traverse", "--s3-no-check-bucket"], ["check", "--one-way", "--download"]] {
        let mut rclone = programs::command("rclone", &step);
        programs::run(rclone.args(["--files-from-raw=-", "--contimeout=30s"]).args(ends), name.as_bytes())?;
    }
    Ok(())
}
