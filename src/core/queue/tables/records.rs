//! Pure. The table of records: opaque values under text keys, one checkpoint row each.
//!
//! The table is in memory, and bounded by [partitions](super::record_partitions). Below their
//! feature level, and on full disks, it has one bound. Headroom then keeps logging in and revoking
//! possible:
//!
//! | a change that | may exceed the bound by |
//! | --- | --- |
//! | does not enlarge the table | any amount |
//! | deletes a record | twice [`HEADROOM_BYTES`] |
//! | writes an expiring record | [`HEADROOM_BYTES`] |

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::ops::{Bound, Range};
use std::sync::Arc;

use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::recent_keys::{RecentKeys, SeenChanges};
pub use super::record_partitions::HEADROOM_BYTES;
use super::record_partitions::{self, Growth, Partition};
use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::queue::record_change::RecordWrite;

/// The table's first row key.
const ROWS_FROM: u128 = 217 << 120;
/// The byte after a row's level, which tells it from the rows of other tables.
const TAG: u8 = b'R';
/// Most bytes of all records without partitions, as [`PanelRecords::bytes`] counts them.
pub const TABLE_BYTES_MAX: usize = 256 << 20;
/// Estimated memory of a record beyond its key and value.
const OVERHEAD_BYTES: usize = 200;
/// Most records deleted at one tick, so that the queue's lock is held briefly.
const EXPIRED_PER_TICK_MAX: usize = 2000;
/// Rows per read and per snapshot chunk. The largest rows stay below 1 MiB together.
const BATCH: usize = 15;
const WHAT: &str = "row of a record";

/// Tag, key, last change, expiry and value.
type Row = (u8, String, LogIndex, Option<ClusterTime>, Vec<u8>);

/// A record. Clones share the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The log entry that wrote it last.
    pub changed_by: LogIndex,
    /// The value.
    pub value: Arc<[u8]>,
    expires_at: Option<ClusterTime>,
    /// Made from the entry that created the record, and the write's position in it.
    row_key: u128,
}

/// Omits the value, which may be secret.
impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes from entry {}", self.value.len(), self.changed_by)
    }
}

impl Record {
    fn row(&self, key: &str) -> (u128, Vec<u8>) {
        let row = (TAG, key, self.changed_by, self.expires_at, &self.value[..]);
        (self.row_key, encode_row(PanelRecords::LEVEL, &row))
    }
}

/// All records.
#[derive(Clone, Default)]
pub struct PanelRecords {
    entries: BTreeMap<Arc<str>, Record>,
    expiry: BTreeSet<(ClusterTime, Arc<str>)>,
    /// The bytes of each partition.
    bytes: [usize; 4],
    recent: RecentKeys,
    /// Keys changed, and row keys deleted, since the last checkpoint.
    dirty: BTreeSet<Arc<str>>,
    gone: Vec<u128>,
}

/// Returns the bytes that a record counts.
pub fn size(key: &str, value: &[u8]) -> usize {
    key.len() + value.len() + OVERHEAD_BYTES
}

impl PanelRecords {
    /// Returns a record, even one that has outlived its `ttl_ms` and awaits deletion.
    pub fn get(&self, key: &str) -> Option<&Record> {
        self.entries.get(key)
    }

    /// Returns the log index of a record's last change; 0 if it is absent.
    pub fn version(&self, key: &str) -> LogIndex {
        self.get(key).map_or(LogIndex(0), |record| record.changed_by)
    }

    /// Returns the records whose keys begin with `prefix` and follow the whole key `after`.
    pub fn range<'a>(
        &'a self,
        prefix: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a Record)> + use<'a> {
        let from = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let following = self.entries.range::<str, _>((from, Bound::Unbounded));
        let prefix = prefix.to_owned();
        following.map(|(key, record)| (&**key, record)).take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Estimated memory of all records.
    pub fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// Returns the bytes that count against a partition's bound at the feature level `level`, and that bound.
    pub(crate) fn usage(&self, partition: Partition, level: u8) -> (usize, usize) {
        match level {
            ..feature_level::PARTITIONS => (self.bytes(), TABLE_BYTES_MAX),
            _ => (self.bytes[partition as usize], partition.bytes_max(level)),
        }
    }

    /// Returns the keys that were written or deleted after `seen`, and moves it on.
    ///
    /// `None` means that any record may have changed.
    pub fn changed(&self, seen: &mut SeenChanges) -> Option<impl Iterator<Item = &str> + use<'_>> {
        self.recent.after(seen)
    }

    fn growth(&self, writes: &[RecordWrite]) -> [Growth; 4] {
        let mut all = [Growth::default(); 4];
        for (key, write) in BTreeMap::from_iter(writes.iter().map(|write| (&*write.key, write))) {
            let old = self.get(key);
            let own = &mut all[Partition::of(key) as usize];
            own.removed_bytes += old.map_or(0, |record| size(key, &record.value));
            own.added_bytes += write.value.as_ref().map_or(0, |value| size(key, value));
            own.creates |= old.is_none() && write.value.is_some();
            own.deletes |= old.is_some() && write.value.is_none() || write.removes_sender();
        }
        all
    }

    /// True if `writes` keep the table within its bounds at the feature level `level`.
    pub(crate) fn is_within_bounds(&self, writes: &[RecordWrite], level: u8) -> bool {
        match level {
            ..feature_level::PARTITIONS => self.has_room(writes, TABLE_BYTES_MAX),
            _ => record_partitions::have_room(self.bytes, self.growth(writes), level),
        }
    }

    /// True if `writes` keep the table within `bytes_max` and their headroom.
    pub(crate) fn has_room(&self, writes: &[RecordWrite], bytes_max: usize) -> bool {
        let last: BTreeMap<&str, &RecordWrite> = writes.iter().map(|write| (&*write.key, write)).collect();
        let mut bytes = self.bytes();
        let mut headroom = 0;
        for (key, write) in last {
            let old = self.get(key).map_or(0, |record| size(key, &record.value));
            bytes = bytes - old + write.value.as_ref().map_or(0, |value| size(key, value));
            headroom = headroom.max(match (&write.value, write.ttl_ms) {
                (None, _) if old > 0 => 2 * HEADROOM_BYTES,
                _ if write.removes_sender() => 2 * HEADROOM_BYTES,
                (Some(_), Some(_)) => HEADROOM_BYTES,
                _ => 0,
            });
        }
        bytes <= self.bytes().max(bytes_max + headroom)
    }

    /// True if a backup's `writes` stay within the bounds and all headroom at the feature level `level`.
    pub(crate) fn fits(&self, writes: &[RecordWrite], level: u8) -> bool {
        if level >= feature_level::PARTITIONS {
            let mut all = Partition::ALL.iter().zip(self.bytes).zip(self.growth(writes));
            return all.all(|((it, bytes), own)| {
                bytes + own.added_bytes <= it.bytes_max(level) + 4 * HEADROOM_BYTES
            });
        }
        let added = writes.iter().map(|write| size(&write.key, write.value.as_deref().unwrap_or_default()));
        self.bytes() + added.sum::<usize>() <= TABLE_BYTES_MAX + 2 * HEADROOM_BYTES
    }

    /// Returns writes that make all records again, each with the time that it has left at `now`.
    pub(super) fn copy(&self, now: ClusterTime) -> impl Iterator<Item = RecordWrite> + Send + use<> {
        let share = |(key, it): (&Arc<str>, &Record)| (key.clone(), it.value.clone(), it.expires_at);
        Vec::from_iter(self.entries.iter().map(share)).into_iter().map(move |(key, value, end)| RecordWrite {
            key: key.to_string(),
            value: Some(value.to_vec()),
            ttl_ms: end.map(|end| end.0.saturating_sub(now.0)),
        })
    }

    /// Deletes all records.
    pub(crate) fn clear(&mut self) {
        let PanelRecords { entries, mut gone, .. } = std::mem::take(self);
        gone.extend(entries.values().map(|record| record.row_key));
        self.gone = gone;
    }

    /// Applies the writes of log entry `at`, whose conditions the caller has checked.
    pub(crate) fn write(&mut self, at: LogIndex, now: ClusterTime, writes: Vec<RecordWrite>) {
        for (position, RecordWrite { key, value, ttl_ms }) in (0u128..).zip(writes) {
            let old_row = self.remove(&key);
            let key = Arc::<str>::from(key);
            self.recent.push(key.clone());
            let Some(value) = value else {
                self.gone.extend(old_row);
                continue;
            };
            let row_key = old_row.unwrap_or(ROWS_FROM | u128::from(at.0) << 32 | position);
            let expires_at = ttl_ms.map(|ttl_ms| ClusterTime(now.0.saturating_add(ttl_ms)));
            self.dirty.insert(key.clone());
            self.insert(key, Record { changed_by: at, value: value.into(), expires_at, row_key });
        }
    }

    fn insert(&mut self, key: Arc<str>, record: Record) {
        self.bytes[Partition::of(&key) as usize] += size(&key, &record.value);
        self.expiry.extend(record.expires_at.map(|end| (end, key.clone())));
        self.entries.insert(key, record);
    }

    /// Removes a record from memory and returns its row key.
    fn remove(&mut self, key: &str) -> Option<u128> {
        let (key, record) = self.entries.remove_entry(key)?;
        self.bytes[Partition::of(&key) as usize] -= size(&key, &record.value);
        self.dirty.remove(&key);
        if let Some(end) = record.expires_at {
            self.expiry.remove(&(end, key));
        }
        Some(record.row_key)
    }

    /// Asserts the table's invariants.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn check(&self) {
        let mut rebuilt = PanelRecords::default();
        let mut rows = BTreeSet::from_iter(&self.gone);
        for (key, record) in &self.entries {
            assert!(rows.insert(&record.row_key), "the row of {key} is shared or deleted");
            rebuilt.insert(key.clone(), record.clone());
        }
        assert_eq!((self.bytes, &self.expiry), (rebuilt.bytes, &rebuilt.expiry));
        assert!(self.fits(&[], feature_level::NEWEST));
    }
}

impl Table for PanelRecords {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::RECORDS;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 96);

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn expire(&mut self, now: ClusterTime) {
        for _ in 0..EXPIRED_PER_TICK_MAX {
            let Some((_, key)) = self.expiry.first().filter(|(end, _)| *end <= now).cloned() else { break };
            let row_key = self.remove(&key);
            self.gone.extend(row_key);
            self.recent.push(key);
        }
    }

    fn delta(&mut self) -> RowChanges {
        let dirty = std::mem::take(&mut self.dirty);
        let rows = dirty.iter().filter_map(|key| Some(self.get(key)?.row(key))).collect();
        (rows, std::mem::take(&mut self.gone))
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let mut all = self.entries.clone().into_iter();
        std::iter::from_fn(move || {
            let rows: Vec<_> = all.by_ref().take(BATCH).map(|(key, record)| record.row(&key)).collect();
            (!rows.is_empty()).then_some(SnapshotChunk { rows, bodies: Vec::new() })
        })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<PanelRecords, String> {
        let mut found = PanelRecords::default();
        read_rows(rows, Self::KEYS, BATCH, |row_key, row| {
            let (_, key, changed_by, expires_at, value): Row = decode_row(WHAT, row)?;
            found.insert(key.into(), Record { changed_by, value: value.into(), expires_at, row_key });
            Ok(())
        })?;
        Ok(found)
    }

    /// Names no key, because a key may name a customer and the description is logged.
    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, TAG]).then(|| "a record of the panel".into())
    }
}
