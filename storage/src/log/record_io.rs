//! Reads and verifies records at known locations.

use std::borrow::Cow;

use bytes::Bytes;

use super::recovery::ROW_KEY_BYTES;
use super::state::RowPlace;
use crate::disk::DiskFile;
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::position::{Location, LogIndex};
use crate::record::{self, HEADER_BYTES, Invalid, Record};

/// Computes the CRC-32 of a row record's head: the key, then the row.
pub(crate) fn row_crc(key: u128, row: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&key.to_le_bytes());
    crc.update(row);
    crc.finalize()
}

pub(super) fn damaged(at: Location, why: &str) -> ReadError {
    ReadError::Damaged { at, why: why.into() }
}

/// Reads the CRC-32 of the original body at `location`, even if that body is damaged or erased.
pub(crate) fn body_crc_at(file: &dyn DiskFile, keys: &Keyring, location: Location) -> Result<u32, ReadError> {
    let mut bytes = vec![0; HEADER_BYTES + location.head_bytes as usize];
    file.read_at(&mut bytes, location.offset as u64)
        .map_err(|error| ReadError::Io { at: location, error })?;
    record::read_header(&bytes, location.segment, location.offset)
        .and_then(|header| header.decrypt_head(&bytes[HEADER_BYTES..], &keys.of_segment(location.segment)))
        .map(|head| head.body_crc)
        .map_err(|invalid| damaged(location, &invalid.to_string()))
}

/// Reads, verifies and decrypts the head at `location`, and the body if `with_body` is set.
pub(crate) fn read(
    file: &dyn DiskFile,
    keys: &Keyring,
    location: Location,
    index: Option<LogIndex>,
    with_body: bool,
) -> Result<(Bytes, Bytes), ReadError> {
    read_record(file, keys, location, index, with_body).map(|record| (record.head, record.body))
}

/// Like [`read`], with the record's kind and position.
pub(crate) fn read_record(
    file: &dyn DiskFile,
    keys: &Keyring,
    location: Location,
    index: Option<LogIndex>,
    with_body: bool,
) -> Result<Record, ReadError> {
    let head_end = HEADER_BYTES + location.head_bytes as usize;
    let body_bytes = if with_body { location.body_bytes as usize } else { 0 };
    let mut bytes = vec![0; head_end + body_bytes];
    file.read_at(&mut bytes, location.offset as u64)
        .map_err(|error| ReadError::Io { at: location, error })?;
    let header = record::read_header(&bytes, location.segment, location.offset)
        .map_err(|invalid| damaged(location, &invalid.to_string()))?;
    if index.is_some_and(|index| header.at.index != index)
        || header.head_bytes != location.head_bytes
        || header.body_bytes != location.body_bytes
    {
        return Err(damaged(location, "another record stands here"));
    }
    let bytes = Bytes::from(bytes);
    let head = bytes.slice(HEADER_BYTES..head_end);
    let body = bytes.slice(head_end..);
    let keys = keys.of_segment(location.segment);
    let open = || {
        let text = match header.decrypt_head(&head, &keys)?.text {
            Cow::Borrowed(_) => head.clone(),
            Cow::Owned(text) => text.into(),
        };
        let body = if with_body { header.decrypt_body(&head, body, &keys)? } else { body };
        Ok(Record { kind: header.kind, at: header.at, head: text, body })
    };
    open().map_err(|invalid: Invalid| damaged(location, &invalid.to_string()))
}

/// Reads rows that follow each other in one segment. Returns `None` unless all are as expected.
pub(super) fn rows_in_run(
    file: &dyn DiskFile,
    keys: &Keyring,
    run: &[(u128, RowPlace)],
) -> Option<Vec<(u128, Bytes)>> {
    let first = run.first()?.1.location;
    let last = run.last()?.1.location;
    let mut bytes = vec![0; (last.body_offset() - u64::from(first.offset)) as usize];
    file.read_at(&mut bytes, first.offset.into()).ok()?;
    let bytes = Bytes::from(bytes);
    let keys = keys.of_segment(first.segment);
    let row = |(key, RowPlace { location, crc, .. }): &(u128, RowPlace)| {
        let at = (location.offset - first.offset) as usize;
        let header = record::read_header(&bytes[at..], location.segment, location.offset).ok()?;
        let stored = &bytes[at + HEADER_BYTES..][..location.head_bytes as usize];
        let head = header.decrypt_head(stored, &keys).ok()?;
        let is_expected = head.head_crc == *crc && head.text.starts_with(&key.to_le_bytes());
        is_expected.then(|| match head.text {
            Cow::Borrowed(text) => (*key, bytes.slice_ref(&text[ROW_KEY_BYTES..])),
            Cow::Owned(text) => (*key, Bytes::from(text).slice(ROW_KEY_BYTES..)),
        })
    };
    run.iter().map(row).collect()
}
