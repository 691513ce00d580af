//! Reads the log of a stopped node without changing a byte, and continues past damage.
//!
//! Memory use is that of a start: one segment, and the location of each record. Every read verifies
//! its record again.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::opened::{Hole, io, segment_of};
use super::record_io::{damaged, read};
use super::recovery::{self, FoundRecord, ROW_KEY_BYTES, decode};
use super::replay::{Recovered, Remains, replay_remains};
use super::scan::{read_segment, scan_all};
use super::segment::slot_of;
use super::shared::Identity;
use super::state::LogState;
use super::superblock::{Superblock, SuperblockContents, SyncedEnds};
use crate::codec::{Intent, SegmentHead};
use crate::disk::{Disk, DiskFile};
use crate::encryption::{Keyring, SegmentKeys};
use crate::erase::plan;
use crate::error::{Damage, OpenError, ReadError};
use crate::limits::{BLOCK_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::position::{Location, LogIndex, LogPosition, SegmentId};
use crate::record::{self, Kind};

/// Treatment of intact records that follow damage in the last write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AmbiguousTail {
    /// Ignore them, as a start does.
    Cut,
    /// Read them, and report the damage.
    Read,
}

/// The readable contents of a data directory.
pub struct OfflineLog {
    /// The directory's owner.
    pub identity: Identity,
    /// Vote, committed position and checkpoint. Damaged checkpoint tables are empty.
    pub recovered: Recovered,
    /// Damage to anything but bodies.
    pub damage: Damage,
    keys: Keyring,
    segment_bytes: u64,
    state: LogState,
    /// Entries that were not truncated, also below the floor. There may be gaps.
    entries: BTreeMap<LogIndex, (LogPosition, Location)>,
    /// The newest record of each entry index, even if truncated or voided.
    entry_records: BTreeMap<LogIndex, Location>,
    /// The newest record of each row key, even if deleted or of an unfinished checkpoint.
    row_records: BTreeMap<u128, Location>,
    holes: Vec<Hole>,
}

impl OfflineLog {
    /// Scans the directory. Returns `None` if it holds no log.
    ///
    /// # Errors
    /// If a key is missing, the format is newer, or a file cannot be opened.
    pub fn open(
        disk: &dyn Disk,
        keys: &Keyring,
        tail: AmbiguousTail,
    ) -> Result<Option<OfflineLog>, OpenError> {
        let (mut contents, ends) = match Superblock::load(disk) {
            Ok(Some(superblock)) => (superblock.contents, superblock.ends),
            Ok(None) | Err(OpenError::Lost(_)) => (no_superblock(), SyncedEnds::new()),
            Err(error) => return Err(error),
        };
        let has_unlisted = add_unlisted_segments(disk, &mut contents)?;
        if contents.segments.is_empty() {
            return Ok(None);
        }
        let mut state = LogState::default();
        let scanned = scan_all(disk, keys, &contents, &ends, &mut state)?;
        let mut records = scanned.records;
        let mut damage = scanned.damage;
        let mut holes = scanned.holes;
        if has_unlisted {
            damage.note("superblock", "it is missing, damaged or out of date");
        }
        if let (Some((id, from)), true) = (scanned.cut, scanned.ambiguous && tail == AmbiguousTail::Read) {
            damage.note(format!("segment {id} offset {from}"), "the last write is damaged");
            holes.push((id, from, contents.segment_bytes as u32));
        }
        let mut log = OfflineLog {
            identity: Identity { cluster: contents.cluster, node: contents.node },
            recovered: Recovered::default(),
            damage,
            keys: keys.clone(),
            segment_bytes: contents.segment_bytes,
            state,
            entries: BTreeMap::new(),
            entry_records: BTreeMap::new(),
            row_records: BTreeMap::new(),
            holes,
        };
        if log.damage.count > 0 {
            log.add_records_in_holes(&mut records)?;
        }
        log.note_records(&records)?;
        let Remains { entries, recovered } = replay_remains(records, &mut log.state, &mut log.damage)?;
        if recovered.kept.is_some() || contents.pending.is_some_and(|reset| reset.void_but.is_some()) {
            log.damage.note("log", "the repair of earlier damage was not finished");
        }
        let ambiguous_tail = scanned.ambiguous || contents.pending.is_some();
        log.entries = entries;
        log.recovered = Recovered { ambiguous_tail, ..recovered };
        Ok(Some(log))
    }

    /// Adds the intact records that a scan skips, between a bad header and the next batch.
    fn add_records_in_holes(&mut self, records: &mut Vec<FoundRecord>) -> Result<(), OpenError> {
        let known = records.len();
        self.each_hole(&mut |id, from, bytes| find_records(&self.keys.of_segment(id), from, bytes, records));
        for found in records[known..].iter().filter(|found| found.kind == Kind::Intent) {
            let intent: Intent = decode("intent", found)?;
            if let Some(segment) = self.state.segments.get_mut(&intent.segment) {
                segment.erased.extend(intent.ranges);
                plan::merge(&mut segment.erased);
            }
        }
        records.sort_unstable_by_key(|found| found.location);
        records.dedup_by_key(|found| found.location);
        Ok(())
    }

    fn note_records(&mut self, records: &[FoundRecord]) -> Result<(), OpenError> {
        for found in records {
            match (found.kind, found.head.first_chunk()) {
                (Kind::Entry, _) => drop(self.entry_records.insert(found.at.index, found.location)),
                (Kind::Row, Some(key)) => {
                    self.row_records.insert(u128::from_le_bytes(*key), found.location);
                }
                (Kind::SegmentHead, _) if self.identity.cluster.is_empty() => {
                    let SegmentHead { cluster, node, .. } = decode("segment head", found)?;
                    self.identity = Identity { cluster, node };
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Calls `each` with the segment, offset and bytes of every damaged range.
    pub fn each_hole(&self, each: &mut dyn FnMut(SegmentId, u32, &[u8])) {
        for holes in self.holes.chunk_by(|a, b| a.0 == b.0) {
            let Some(segment) = self.state.segments.get(&holes[0].0) else { continue };
            let (bytes, _) = read_segment(&*segment.file, self.segment_bytes);
            for (id, from, to) in holes {
                each(*id, *from, bytes.get(*from as usize..*to as usize).unwrap_or_default());
            }
        }
    }

    /// Lists the entries above `after`, committed or not. Damage leaves gaps.
    pub fn entries(&self, after: Option<LogIndex>) -> impl Iterator<Item = (LogPosition, Location)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range((from, Bound::Unbounded)).map(|(_, entry)| *entry)
    }

    /// Returns the newest record of each entry index, even if it no longer counts.
    pub fn entry_records(&self) -> &BTreeMap<LogIndex, Location> {
        &self.entry_records
    }

    /// Returns the newest record of each row key, even if it does not count.
    pub fn row_records(&self) -> &BTreeMap<u128, Location> {
        &self.row_records
    }

    /// Locates the row of `key` in the newest complete checkpoint.
    pub fn current_row(&self, key: u128) -> Option<Location> {
        self.state.rows.get(&key).map(|place| place.location)
    }

    /// Lists up to `max` keys of that checkpoint above `after`, in rising order.
    pub fn current_keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        self.state.rows.after(after).take(max).map(|(key, _)| key).collect()
    }

    /// Lists the intact bodies that are not erased, in rising order.
    pub fn bodies(&self) -> impl Iterator<Item = LogIndex> {
        self.state.bodies.iter().map(|(index, _)| index)
    }

    /// True if the body of entry `index` is damaged.
    pub fn is_lost(&self, index: LogIndex) -> bool {
        self.state.lost.contains_key(&index)
    }

    /// True if any body is damaged.
    pub fn has_lost_bodies(&self) -> bool {
        !self.state.lost.is_empty()
    }

    /// Returns the highest index of any entry or body in the files.
    pub fn highest_index(&self) -> Option<LogIndex> {
        let bodies = self.state.bodies.last_key().max(self.state.lost.keys().next_back().copied());
        bodies.max(self.entry_records.keys().next_back().copied())
    }

    /// Reads the head of the entry at `location`.
    ///
    /// # Errors
    /// If the record has become unreadable since the scan.
    pub fn head(&self, location: Location) -> Result<Bytes, ReadError> {
        Ok(read(self.file(location)?, &self.keys, location, None, false)?.0)
    }

    /// Reads the row at `location`.
    ///
    /// # Errors
    /// As [`OfflineLog::head`].
    pub fn row(&self, location: Location) -> Result<Bytes, ReadError> {
        self.head(location).map(|head| head.slice(ROW_KEY_BYTES.min(head.len())..))
    }

    /// Reads the body of entry `index`.
    ///
    /// # Errors
    /// [`ReadError::Absent`] if it was erased or has no record. Other errors are damage.
    pub fn body(&self, index: LogIndex) -> Result<Bytes, ReadError> {
        match (self.state.bodies.get(&index), self.state.lost.get(&index)) {
            (Some((_, Some(at))), _) => Ok(read(self.file(at)?, &self.keys, at, Some(index), true)?.1),
            (_, Some((at, _))) => Err(damaged(*at, "the body's CRC is wrong")),
            _ => Err(ReadError::Absent(index)),
        }
    }

    fn file(&self, location: Location) -> Result<&dyn DiskFile, ReadError> {
        let segment = self.state.segments.get(&location.segment);
        segment.map(|segment| &*segment.file).ok_or_else(|| damaged(location, "its segment is gone"))
    }
}

fn no_superblock() -> SuperblockContents {
    SuperblockContents {
        sequence: 0,
        cluster: String::new(),
        node: 0,
        boots: 0,
        segment_bytes: SEGMENT_BYTES_MIN,
        segments: Vec::new(),
        newest: SegmentId(0),
        pending: None,
    }
}

/// Adds the segments that are newer than the superblock. Returns true if there are any.
fn add_unlisted_segments(disk: &dyn Disk, contents: &mut SuperblockContents) -> Result<bool, OpenError> {
    let mut found = false;
    for name in disk.list().map_err(io("listing the directory"))? {
        let Some(slot) = slot_of(&name) else { continue };
        let file = disk.open(&name).map_err(io("opening a segment"))?;
        let mut block = vec![0; BLOCK_BYTES as usize];
        if file.read_at(&mut block, 0).is_ok()
            && let Ok(Some(id)) = segment_of(&name, &block)
            && id > contents.newest
        {
            contents.segments.retain(|(other, used)| *used != slot && *other != id);
            contents.segments.push((id, slot));
            contents.segment_bytes = contents.segment_bytes.max(length_of(&*file));
            found = true;
        }
    }
    contents.segments.sort_unstable();
    Ok(found)
}

/// Finds the length of a segment file in whole blocks, by bisection.
pub(super) fn length_of(file: &dyn DiskFile) -> u64 {
    let mut present = 0;
    let mut absent = SEGMENT_BYTES_MAX / BLOCK_BYTES + 1;
    while present + 1 < absent {
        let blocks = present.midpoint(absent);
        match file.read_at(&mut [0], blocks * BLOCK_BYTES - 1) {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => absent = blocks,
            _ => present = blocks,
        }
    }
    present * BLOCK_BYTES
}

/// Tries each offset of `bytes`, which begin at `base`. A header is valid only at its own location.
fn find_records(keys: &SegmentKeys, base: u32, bytes: &[u8], records: &mut Vec<FoundRecord>) {
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let mut at = 0;
    while at < end {
        let offset = base + at as u32;
        let header = record::read_header(&bytes[at..], keys.segment(), offset).ok();
        match header.and_then(|header| bytes.get(at..at + header.stored_bytes())) {
            Some(record) => {
                records.extend(recovery::scan_part(keys, offset, record).records);
                at += record.len();
            }
            None => at += 1,
        }
    }
}
