//! Pure. A block: older entries of one ring of the activity, compressed into one record.
//!
//! | bytes | content |
//! | --- | --- |
//! | 1 | 2, or 3 if older entries were dropped for want of room |
//! | 4 | the number of entries |
//! | 8, 8 | the times of the newest and of the oldest, in Unix microseconds |
//! | the rest | raw deflate of a line for each entry: its name, a tab and its JSON |
//!
//! Numbers are big-endian. An entry keeps the name that it had as a record, so a copy of it is
//! recognized.

use std::collections::BTreeMap;

use holdfast_core::queue::record_change::VALUE_BYTES_MAX;

use super::error::{ServiceError, ServiceResult};
use super::record::{deflate, inflate};

const WHOLE: u8 = 2;
const CUT: u8 = 3;
const HEAD_BYTES: usize = 21;
/// Most bytes of a new block's lines. Even if they do not compress, it fits into a record.
const LINES_BYTES_MAX: usize = 48 << 10;

/// The JSON of entries by name, which is newest first.
pub(super) type Entries = BTreeMap<String, Vec<u8>>;

/// Returns the beginning of the name of an entry of this time.
pub(super) fn inverted(unix_us: i64) -> String {
    format!("{:016x}", i64::MAX - unix_us.max(0))
}

/// Returns the time in an entry's name.
pub(super) fn time_of(name: &str) -> Option<i64> {
    i64::MAX.checked_sub(i64::from_str_radix(name.get(..16)?, 16).ok()?)
}

/// What is known of a block without unpacking it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// True if older entries were dropped for want of room.
    pub(super) is_cut: bool,
    pub(super) count: usize,
    pub(super) newest_us: i64,
    pub(super) oldest_us: i64,
}

impl Head {
    pub(super) fn of(block: &[u8]) -> ServiceResult<Head> {
        let read = || {
            let (kind, rest) = block.split_first().filter(|(kind, _)| [WHOLE, CUT].contains(kind))?;
            let (count, rest) = rest.split_first_chunk()?;
            let (newest, rest) = rest.split_first_chunk()?;
            Some(Head {
                is_cut: *kind == CUT,
                count: u32::from_be_bytes(*count) as usize,
                newest_us: i64::from_be_bytes(*newest),
                oldest_us: i64::from_be_bytes(*rest.first_chunk()?),
            })
        };
        read().ok_or(ServiceError::Unreadable)
    }
}

/// Makes one block of `entries`.
pub(super) fn pack(entries: &Entries, is_cut: bool) -> Vec<u8> {
    let times = [entries.keys().next(), entries.keys().next_back()];
    let [newest, oldest] = times.map(|name| name.and_then(|it| time_of(it)).unwrap_or(0).to_be_bytes());
    let lines = Vec::from_iter(entries.iter().flat_map(|(name, json)| [name.as_bytes(), b"\t", json, b"\n"]));
    let kind = [if is_cut { CUT } else { WHOLE }];
    let count = (entries.len() as u32).to_be_bytes();
    [&kind[..], &count, &newest, &oldest, &deflate(&lines.concat())].concat()
}

/// Returns the entries of a block.
pub(super) fn unpack(block: &[u8]) -> ServiceResult<Entries> {
    let lines = Head::of(block).and_then(|_| inflate(&block[HEAD_BYTES..]))?;
    let entry = |line: &str| line.split_once('\t').map(|(name, json)| (name.into(), json.into()));
    let entries = str::from_utf8(&lines).ok().and_then(|it| it.split_terminator('\n').map(entry).collect());
    entries.ok_or(ServiceError::Unreadable)
}

/// Divides `entries` among blocks, oldest first. Only the last has room for more.
pub(super) fn divide(entries: Entries) -> Vec<Entries> {
    let mut all = Vec::<Entries>::new();
    let mut room = 0;
    for (name, json) in entries.into_iter().rev() {
        let bytes = name.len() + json.len() + 2;
        if bytes > room {
            all.push(Entries::new());
            room = LINES_BYTES_MAX;
        }
        room = room.saturating_sub(bytes);
        all.last_mut().expect("a block was begun").insert(name, json);
    }
    all
}

/// Returns a block with the entries of two, if they fit into a record.
pub(super) fn join(ours: &[u8], theirs: &[u8]) -> Option<Vec<u8>> {
    let mut entries = unpack(ours).ok()?;
    entries.extend(unpack(theirs).ok()?);
    let is_cut = Head::of(ours).ok()?.is_cut || Head::of(theirs).ok()?.is_cut;
    Some(pack(&entries, is_cut)).filter(|block| block.len() <= VALUE_BYTES_MAX)
}

/// Yields single entries and those of blocks together, newest first, and each once.
///
/// A block is unpacked only when its turn has come.
pub(super) struct Merged<'a> {
    ready: Entries,
    /// The newest is last.
    blocks: Vec<(Head, &'a [u8])>,
}

impl<'a> Merged<'a> {
    pub(super) fn new(single: Entries, blocks: impl Iterator<Item = &'a [u8]>) -> ServiceResult<Merged<'a>> {
        let mut blocks = blocks.map(|it| Ok((Head::of(it)?, it))).collect::<ServiceResult<Vec<_>>>()?;
        blocks.sort_by_key(|(head, _)| head.newest_us);
        Ok(Merged { ready: single, blocks })
    }
}

impl Iterator for Merged<'_> {
    type Item = ServiceResult<(String, Vec<u8>)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next_us = self.ready.keys().next().and_then(|name| time_of(name));
            match self.blocks.pop_if(|(head, _)| Some(head.newest_us) >= next_us).map(|it| unpack(it.1)) {
                Some(Ok(entries)) => self.ready.extend(entries),
                Some(Err(why)) => return Some(Err(why)),
                None => return self.ready.pop_first().map(Ok),
            }
        }
    }
}
