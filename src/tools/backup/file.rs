//! Pure. The format of a backup: [`MAGIC`], then frames for the header, each part and the end.
//!
//! | bytes of a frame | field |
//! | --- | --- |
//! | 0..4 | length of the payload, little-endian |
//! | 4..8 | the same, with every bit inverted |
//! | 8.. | the payload |
//! | the last 32 | SHA-256 of the previous frame's digest, or of 32 zeros, followed by the payload |
//!
//! The header is JSON, and never encrypted. A part is an encoded `StatePart`; the end is empty.
//! With a key, each of these two is sealed under a key derived from the digest before it.
//!
//! A file is valid if and only if every digest fits, every seal opens, and nothing follows the end.
//! The last digest is the backup's id. The framing and the header's `format` never change, so that
//! every version can tell a newer file from a damaged one.
//!
//! The magic is the line `Holdfast backup`. The header has `format` (1), `key` and `origin`, and so
//! shows the cluster's id and the members' addresses. A part is about 128 KiB of bincode, and a
//! payload at most 640 KiB. An encrypted payload is a random nonce, the AES-256-GCM ciphertext and
//! the tag, so no frame can be changed, moved or dropped unnoticed. Without a key, the digests
//! reveal damage but not forgery.

use std::io::{self, Read, Write};

use aws_lc_rs::digest::{Context, SHA256};
use holdfast_control::operations::backup::BackupOrigin;
use holdfast_core::queue::feature_level::NEWEST;
use holdfast_core::queue::service_state::{PART_BYTES_MAX, StatePart};
use holdfast_core::queue::tables::restore_state::BackupId;
use holdfast_storage::encryption::{KeyId, Keyring};
use serde::{Deserialize, Serialize};

/// The first bytes of every backup.
pub(crate) const MAGIC: &[u8; 16] = b"Holdfast backup\n";
/// The version of the format.
const FORMAT: u32 = 1;
/// Most bytes of a payload: a part with its nonce and tag.
const PAYLOAD_BYTES_MAX: usize = PART_BYTES_MAX + 64;

/// The reason why a file is refused.
#[derive(Debug, thiserror::Error)]
pub enum BadBackup {
    #[error("it is not a Holdfast backup")]
    Foreign,
    #[error("it is cut short after {0} bytes; copy it again, or use an older backup")]
    Cut(u64),
    #[error("it is damaged at or after byte {0}; copy it again, or use an older backup")]
    Damaged(u64),
    #[error("it is from a newer version of Holdfast ({0}); use that version")]
    Newer(String),
    #[error("it is encrypted with key {0}; name a file that has this key with --key-file")]
    KeyMissing(KeyId),
    #[error(
        "it is not encrypted, so the key cannot vouch for it; if you trust the file, use --unencrypted and no --key-file"
    )]
    NotEncrypted,
    #[error("it was altered at or after byte {0}: its key does not open it")]
    Altered(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The first frame.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Header {
    format: u32,
    /// The id of the key; `None` if the file is not encrypted.
    pub key: Option<u32>,
    pub origin: BackupOrigin,
}

/// The field that every format's header has.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

fn chained(previous: &BackupId, payload: &[u8]) -> BackupId {
    let mut context = Context::new(&SHA256);
    context.update(previous);
    context.update(payload);
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Writes a frame after the one with `digest`, and advances `digest`.
pub(crate) fn write_frame(out: &mut dyn Write, digest: &mut BackupId, payload: &[u8]) -> io::Result<()> {
    *digest = chained(digest, payload);
    let length = payload.len() as u32;
    [&length.to_le_bytes(), &(!length).to_le_bytes(), payload, digest]
        .iter()
        .try_for_each(|it| out.write_all(it))
}

/// Writes a backup, encrypted if its keyring has a key.
pub(crate) struct Writer<'a, W> {
    out: W,
    keys: &'a Keyring,
    digest: BackupId,
}

impl<'a, W: Write> Writer<'a, W> {
    /// Writes the header.
    pub(crate) fn begin(mut out: W, origin: BackupOrigin, keys: &'a Keyring) -> io::Result<Self> {
        let header = Header { format: FORMAT, key: keys.active_key().map(|id| id.0), origin };
        let mut digest = BackupId::default();
        out.write_all(MAGIC)?;
        write_frame(&mut out, &mut digest, &serde_json::to_vec(&header)?)?;
        Ok(Writer { out, keys, digest })
    }

    /// Writes an encoded part.
    pub(crate) fn part(&mut self, encoded: &[u8]) -> io::Result<()> {
        let sealed = self.keys.encrypt_backup(&self.digest, encoded);
        write_frame(&mut self.out, &mut self.digest, sealed.as_deref().unwrap_or(encoded))
    }

    /// Writes the end.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.part(&[])?;
        Ok(self.out)
    }
}

/// Reads frames, and checks their digests.
struct Frames<R> {
    input: R,
    offset: u64,
    digest: BackupId,
}

impl<R: Read> Frames<R> {
    /// Reads `count` bytes, or fewer at the end of the file.
    fn up_to(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(count);
        self.offset += self.input.by_ref().take(count as u64).read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }

    fn exactly(&mut self, count: usize) -> Result<Vec<u8>, BadBackup> {
        let bytes = self.up_to(count)?;
        if bytes.len() == count { Ok(bytes) } else { Err(BadBackup::Cut(self.offset)) }
    }

    fn length(&mut self) -> Result<u32, BadBackup> {
        Ok(self.exactly(4)?.iter().rev().fold(0, |length, byte| length << 8 | u32::from(*byte)))
    }

    fn payload(&mut self) -> Result<Vec<u8>, BadBackup> {
        let start = self.offset;
        let length = self.length()?;
        let inverted = self.length()?;
        if length != !inverted || length as usize > PAYLOAD_BYTES_MAX {
            return Err(BadBackup::Damaged(start));
        }
        let payload = self.exactly(length as usize)?;
        self.digest = chained(&self.digest, &payload);
        let is_intact = self.exactly(self.digest.len())? == self.digest;
        if is_intact { Ok(payload) } else { Err(BadBackup::Damaged(start)) }
    }
}

/// Reads a backup part by part. Only a reader that has come to the end has shown the file valid.
pub(crate) struct Reader<R> {
    pub(crate) header: Header,
    frames: Frames<R>,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    pub(crate) fn open(input: R) -> Result<Reader<R>, BadBackup> {
        let mut frames = Frames { input, offset: 0, digest: BackupId::default() };
        match frames.up_to(MAGIC.len())? {
            magic if magic == MAGIC => {}
            magic if MAGIC.starts_with(&magic) => return Err(BadBackup::Cut(frames.offset)),
            _ => return Err(BadBackup::Foreign),
        }
        let json = frames.payload()?;
        let damaged = |_| BadBackup::Damaged(MAGIC.len() as u64);
        let Format { format } = serde_json::from_slice(&json).map_err(damaged)?;
        if format > FORMAT {
            return Err(BadBackup::Newer(format!("format {format}; this one reads {FORMAT}")));
        }
        let header: Header = serde_json::from_slice(&json).map_err(damaged)?;
        match header.origin.feature_level {
            ..=NEWEST => Ok(Reader { header, frames }),
            level => Err(BadBackup::Newer(format!("feature level {level}; this one knows {NEWEST}"))),
        }
    }

    /// Returns the next part; `None` at the end.
    pub(crate) fn next_part(&mut self, keys: &Keyring) -> Result<Option<StatePart>, BadBackup> {
        let start = self.frames.offset;
        let previous = self.frames.digest;
        let plain = match self.header.key.map(KeyId) {
            None if keys.active_key().is_some() => return Err(BadBackup::NotEncrypted),
            None => self.frames.payload()?,
            Some(id) if !keys.has_key(id) => return Err(BadBackup::KeyMissing(id)),
            Some(id) => keys
                .decrypt_backup(id, &previous, &self.frames.payload()?)
                .ok_or(BadBackup::Altered(start))?,
        };
        if plain.is_empty() {
            let end = self.frames.offset;
            return if self.frames.up_to(1)?.is_empty() { Ok(None) } else { Err(BadBackup::Damaged(end)) };
        }
        // The digest fits, so these are the bytes that the writer meant.
        StatePart::decode(&plain).map(Some).map_err(|why| BadBackup::Newer(format!("at byte {start}: {why}")))
    }

    /// Returns the digest and the number of the bytes read so far. At the end, the digest is the id.
    pub(crate) fn position(&self) -> (BackupId, u64) {
        (self.frames.digest, self.frames.offset)
    }
}
