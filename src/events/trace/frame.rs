//! The bytes of a journal file: a sequence of frames. Numbers are little-endian.
//!
//! | bytes | field |
//! | --- | --- |
//! | 0..4 | `ff 48 4a 31`; no UTF-8 text contains `ff`, so a record cannot imitate a frame |
//! | 4..8 | CRC-32 of the rest of the frame |
//! | 8..12 | length of the payload |
//! | 12..16 | id of the at-rest key that encrypted the payload, or 0 |
//! | 16..24 | time of writing, in milliseconds since 1970 |
//! | 24 | kind: 0 for records, 1 for a gap |
//! | 25.. | payload: whole records, as [`crate::mail_event::Record`] reads them, or a gap in JSON |
//!
//! A frame is valid if and only if it is whole and its CRC matches. After an invalid frame, reading
//! resumes at the next valid one.

use holdfast_storage::Keyring;
use holdfast_storage::encryption::KeyId;

use super::statement::{Gap, GapCause, Time};

const MAGIC: [u8; 4] = *b"\xffHJ1";
pub(super) const HEADER_BYTES: usize = 25;
const RECORDS: u8 = 0;
const GAP: u8 = 1;

/// The content of a frame, or the gap that unreadable frames leave.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    Records(Time, String),
    Gap(Gap),
}

/// Encodes and decodes the frames of file number `file`.
pub(super) struct Codec<'a> {
    pub(super) keys: &'a Keyring,
    pub(super) file: u64,
}

impl Codec<'_> {
    pub(super) fn put_records(&self, time: Time, records: &str, out: &mut Vec<u8>) {
        self.put(RECORDS, time, records.as_bytes(), out);
    }

    pub(super) fn put_gap(&self, gap: &Gap, out: &mut Vec<u8>) {
        self.put(GAP, gap.to, &serde_json::to_vec(gap).expect("a gap has a form in JSON"), out);
    }

    fn put(&self, kind: u8, time: Time, plain: &[u8], out: &mut Vec<u8>) {
        let encrypted = self.keys.encrypt_journal(self.file, plain);
        let (key, payload) = encrypted.as_ref().map_or((0, plain), |(key, bytes)| (key.0, bytes));
        let start = out.len();
        out.extend(MAGIC);
        out.extend([0; 4]);
        out.extend((payload.len() as u32).to_le_bytes());
        out.extend(key.to_le_bytes());
        out.extend(time.0.to_le_bytes());
        out.push(kind);
        out.extend_from_slice(payload);
        let crc = crc32fast::hash(&out[start + 8..]);
        out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes a file that was written between `from` and `to`.
    pub(super) fn decode(&self, mut bytes: &[u8], mut from: Time, to: Time) -> Vec<Content> {
        let mut contents = Vec::new();
        let mut unreadable = None;
        while !bytes.is_empty() {
            let Some(frame) = Frame::parse(bytes) else {
                unreadable.get_or_insert(GapCause::Damage);
                bytes = memchr::memmem::find(&bytes[1..], &MAGIC).map_or(&[], |at| &bytes[1 + at..]);
                continue;
            };
            bytes = &bytes[HEADER_BYTES + frame.payload.len()..];
            match self.content(&frame) {
                Ok(content) => {
                    let gap = unreadable.take().map(|cause| Gap { from, to: frame.time, cause });
                    contents.extend(gap.map(Content::Gap));
                    contents.push(content);
                    from = frame.time;
                }
                Err(cause) => unreadable = Some(cause),
            }
        }
        contents.extend(unreadable.map(|cause| Content::Gap(Gap { from, to, cause })));
        contents
    }

    fn content(&self, frame: &Frame<'_>) -> Result<Content, GapCause> {
        let plain = match frame.key {
            0 => Some(frame.payload.to_vec()),
            key => self.keys.decrypt_journal(KeyId(key), self.file, frame.payload),
        };
        let plain = plain.ok_or(GapCause::KeyMissing)?;
        let content = match frame.kind {
            RECORDS => String::from_utf8(plain).ok().map(|records| Content::Records(frame.time, records)),
            GAP => serde_json::from_slice(&plain).ok().map(Content::Gap),
            _ => None,
        };
        content.ok_or(GapCause::Damage)
    }
}

/// Returns the key id in a frame's header, unverified.
pub(super) fn key_of(header: &[u8]) -> Option<KeyId> {
    word(header, 12).map(KeyId)
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

struct Frame<'a> {
    key: u32,
    time: Time,
    kind: u8,
    payload: &'a [u8],
}

impl Frame<'_> {
    fn parse(bytes: &[u8]) -> Option<Frame<'_>> {
        let frame = bytes.get(..HEADER_BYTES.checked_add(word(bytes, 8)? as usize)?)?;
        if !frame.starts_with(&MAGIC) || word(frame, 4)? != crc32fast::hash(&frame[8..]) {
            return None;
        }
        let time = Time(u64::from_le_bytes(*frame[16..].first_chunk()?));
        Some(Frame { key: key_of(frame)?.0, time, kind: frame[24], payload: &frame[HEADER_BYTES..] })
    }
}
