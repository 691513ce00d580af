//! Writes exported messages to a private folder.
//!
//! | file | content |
//! | --- | --- |
//! | `ID.eml`, `ID.json` | a message as it would be delivered, and its envelope |
//! | `quarantine/ID.eml`, `.json` | the same for its quarantined recipients |
//! | `bouncing/ID.eml`, `.json` | the same for recipients whose bounce, also exported, has not arrived |
//! | `node-N-entry-I.fragment` | an intact body that is part of no whole message |
//! | `INCOMPLETE-node-N` | present until an export has ended without a loss; lists the losses |
//! | `*.partial` | a file being written; it gets its name once it is synced |
//!
//! Only the owner can read the files. `quarantine/` includes viruses. The next export replaces the
//! `*.partial` files of one that was killed.
//!
//! | field of `ID.json` | meaning |
//! | --- | --- |
//! | `id`, `sender`, `arrival_time` | the message's id, envelope sender and time of arrival |
//! | `size`, `sha256` | the size and hash of `ID.eml` |
//! | `recipients` | those that still need the message |
//! | `settled_recipients` | those that must not get it again |
//! | `ret`, `envid`, `smtputf8`, `eight_bit`, `requiretls` | parameters for MAIL |
//! | `outbound_tls`, `verified_tls` | it must not be sent in plaintext; nor to a host without a valid certificate |
//! | `confidential` | a bounce or DSN must not include its content |
//! | `index`, `committed` | its log entry, and whether that is known to be committed |
//! | `copy_of` | for a copy, the cluster that accepted it, which may have delivered it since |
//!
//! Each recipient has `address`, `state`, `attempts`, `last_reply`, `notify` and `orcpt`.
#![expect(clippy::disallowed_methods, reason = "writes the folder that the operator named")]

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use aws_lc_rs::digest;
use chrono::{DateTime, SecondsFormat};
use holdfast_cluster::LogIndex;
use holdfast_cluster::{Bytes, ReadError};
use holdfast_core::queue::Message;
use holdfast_core::queue::content::Content;
use holdfast_core::queue::message::RecipientState;
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_node::stopped_log::survivor::Survivor;
use holdfast_relay::deliver::host::next_hop::tls_needed;
use serde_json::{Value, json};

/// The subfolder for quarantined mail, which nobody should send on unseen.
pub const QUARANTINE_FOLDER: &str = "quarantine";
/// The subfolder for failed mail, which is needed if its bounce fails too.
const BOUNCING_FOLDER: &str = "bouncing";

/// The target of an export, locked against a second export.
pub struct Folder<'a> {
    survivor: &'a Survivor,
    path: PathBuf,
    directory: File,
    marker: File,
    marker_path: PathBuf,
    has_losses: bool,
}

impl<'a> Folder<'a> {
    /// Creates the folder if needed, and marks it as incomplete.
    ///
    /// # Errors
    /// If it is inside the data directory, in use or not writable.
    pub fn open(survivor: &'a Survivor, path: &Path) -> anyhow::Result<Folder<'a>> {
        survivor.check_outside(path, "--to")?;
        let open = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            let directory = File::open(path)?;
            if let Err(TryLockError::WouldBlock) = directory.try_lock() {
                bail!("another export is writing there");
            }
            let marker_path = path.join(format!("INCOMPLETE-node-{}", survivor.log.identity.node));
            let mut marker = PartialFile::create(marker_path.clone())?;
            marker.file.write_all(b"This export has not finished, or could not read the following.\n")?;
            marker.file.sync_all()?;
            marker.publish()?;
            directory.sync_all()?;
            let marker = marker.file.try_clone()?;
            Ok(Folder { survivor, path: path.into(), directory, marker, marker_path, has_losses: false })
        };
        open().with_context(|| format!("--to {}", path.display()))
    }

    /// Writes a verified message and its envelope, replacing those of an earlier export.
    ///
    /// # Errors
    /// If a write fails. Neither file appears then.
    pub fn write(&self, message: &Message) -> anyhow::Result<()> {
        let set_aside = [
            (QUARANTINE_FOLDER, Vec::from_iter(message.quarantined())),
            (BOUNCING_FOLDER, Vec::from_iter(message.bouncing())),
        ];
        for (name, recipients) in set_aside.iter().filter(|(_, recipients)| !recipients.is_empty()) {
            let folder = self.path.join(name);
            let created = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
            created.with_context(|| format!("creating {}", folder.display()))?;
            self.write_for(message, recipients, &folder)?;
        }
        if message.is_set_aside() {
            return Ok(());
        }
        self.write_for(message, &Vec::from_iter(message.pending()), &self.path)
    }

    fn write_for(&self, message: &Message, recipients: &[u16], folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(format!("{}.eml", message.id));
        let write = || {
            let (content, sha256) =
                copy(Content::of(message, recipients).parts(|index| self.survivor.log.body(index)), &path)?;
            let mut envelope = PartialFile::create(path.with_extension("json"))?;
            envelope
                .file
                .write_all(format!("{:#}\n", self.envelope(message, recipients, &sha256)).as_bytes())?;
            envelope.file.sync_all()?;
            content.publish()?;
            anyhow::Ok(envelope.publish()?)
        };
        write().with_context(|| format!("writing {}", path.display()))
    }

    /// Writes the body of entry `index`.
    ///
    /// # Errors
    /// If a write fails.
    pub fn write_fragment(&self, index: LogIndex) -> anyhow::Result<()> {
        let name = format!("node-{}-entry-{index}.fragment", self.survivor.log.identity.node);
        let path = self.path.join(name);
        let written = copy([self.survivor.log.body(index)], &path).and_then(|(file, _)| Ok(file.publish()?));
        written.with_context(|| format!("writing {}", path.display()))
    }

    /// Adds a line to the marker, which then stays.
    ///
    /// # Errors
    /// If the write fails.
    pub fn note_loss(&mut self, line: &str) -> anyhow::Result<()> {
        self.has_losses = true;
        writeln!(self.marker, "{line}").with_context(|| format!("writing {}", self.marker_path.display()))
    }

    /// Makes all names durable, then removes the marker unless it lists losses.
    ///
    /// # Errors
    /// If a sync fails.
    pub fn finish(self) -> anyhow::Result<()> {
        let finish = || {
            for name in [QUARANTINE_FOLDER, BOUNCING_FOLDER] {
                if let Ok(subfolder) = File::open(self.path.join(name)) {
                    subfolder.sync_all()?;
                }
            }
            self.directory.sync_all()?;
            if self.has_losses {
                return self.marker.sync_all();
            }
            fs::remove_file(&self.marker_path)?;
            self.directory.sync_all()
        };
        finish().with_context(|| format!("syncing {}", self.path.display()))
    }

    fn envelope(&self, message: &Message, recipients: &[u16], sha256: &str) -> Value {
        let envelope = &message.envelope;
        let extensions = &message.envelope.extensions;
        let mut pending = Vec::new();
        let mut settled = Vec::new();
        let mut smtputf8 = extensions.utf8_header || !envelope.sender.is_ascii();
        for (number, recipient) in (0..).zip(&envelope.recipients) {
            let (list, state) = match recipient.state {
                RecipientState::Pending | RecipientState::Quarantined | RecipientState::Bouncing
                    if !recipients.contains(&number) =>
                {
                    continue;
                }
                RecipientState::Pending => (&mut pending, "pending"),
                RecipientState::Quarantined => (&mut pending, "quarantined"),
                RecipientState::Discarded => (&mut settled, "discarded"),
                RecipientState::Delivered => (&mut settled, "delivered"),
                RecipientState::Bouncing => (&mut pending, "bouncing"),
                RecipientState::Failed => (&mut settled, "failed"),
                RecipientState::Expired => (&mut settled, "expired"),
                RecipientState::Removed => (&mut settled, "removed"),
            };
            smtputf8 |= !recipient.state.is_settled() && !recipient.address.is_ascii();
            let dsn = envelope.dsn(number);
            list.push(json!({
                "address": recipient.address.to_string(), "state": state,
                "attempts": recipient.attempts, "last_reply": recipient.last_reply,
                "notify": dsn.notify.map(|notify| notify.to_string()), "orcpt": dsn.orcpt,
            }));
        }
        let needs = recipients.iter().filter_map(|it| tls_needed(&self.survivor.queue, envelope, *it));
        let arrival = DateTime::from_timestamp(envelope.arrival_unix_s as i64, 0).unwrap_or_default();
        let mut object = json!({
            "id": message.id.to_string(), "sender": envelope.sender.to_string(),
            "recipients": pending, "settled_recipients": settled,
            "size": Content::of(message, recipients).size(), "sha256": sha256,
            "arrival_time": arrival.to_rfc3339_opts(SecondsFormat::Secs, true),
            "index": message.accepted.1.0, "committed": self.survivor.is_committed(message.accepted.1),
            "eight_bit": envelope.eight_bit, "smtputf8": smtputf8, "confidential": envelope.confidential,
            "ret": extensions.dsn.ret.map(|ret| ret.to_string()), "envid": extensions.dsn.envid,
            "requiretls": extensions.tls.is_required(),
            "outbound_tls": needs.clone().next().is_some(),
            "verified_tls": needs.clone().any(|it| it == TlsPolicy::Verify),
        });
        self.survivor.copy_of(message).into_iter().for_each(|home| object["copy_of"] = home.into());
        object
    }
}

/// A private file under a temporary name. Dropping it deletes it unless it was published.
struct PartialFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl PartialFile {
    fn create(path: PathBuf) -> std::io::Result<PartialFile> {
        let temporary = path.with_added_extension("partial");
        // A killed export may have left one. `create_new` follows no symbolic link.
        drop(fs::remove_file(&temporary));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        Ok(PartialFile { file, temporary, path })
    }

    fn publish(&self) -> std::io::Result<()> {
        fs::rename(&self.temporary, &self.path)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.temporary));
    }
}

/// Copies `parts` to a synced partial file. Also returns their SHA-256 in hexadecimal.
fn copy(
    parts: impl IntoIterator<Item = Result<Bytes, ReadError>>,
    path: &Path,
) -> anyhow::Result<(PartialFile, String)> {
    let mut partial = PartialFile::create(path.into())?;
    let mut sha256 = digest::Context::new(&digest::SHA256);
    for part in parts {
        let body = part?;
        sha256.update(&body);
        partial.file.write_all(&body)?;
    }
    partial.file.sync_all()?;
    Ok((partial, data_encoding::HEXLOWER.encode(sha256.finish().as_ref())))
}
