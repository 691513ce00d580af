//! Pure. A map in memory of which each entry is a row of the checkpoint until its time is over.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{Rows, SnapshotChunk};

use super::{at_level, read};
use crate::queue::message::ClusterTime;

/// What such a map is made of.
pub(crate) trait CheckpointedRow: Clone + Debug + Encode + Decode<()> + Send + 'static {
    /// What it is found by.
    type Key: Copy + Ord + Debug + Send + 'static;
    /// What its row is called in errors.
    const WHAT: &'static str;
    /// The feature level that a row begins with.
    const LEVEL: u8;
    /// Keys of the rows.
    const ROWS: Range<u128>;
    /// Rows that are read, and made, in one step.
    const STEP: usize;

    /// When its time is over.
    fn ends(&self) -> ClusterTime;

    /// The key of its row.
    fn row_key(key: Self::Key) -> u128;

    /// What has a row of this key.
    fn key(row_key: u128) -> Self::Key;
}

/// Changes since they were last asked for: rows, and keys of those that are void.
pub(crate) type Changes = (Vec<(u128, Vec<u8>)>, Vec<u128>);

/// The map.
pub(crate) struct CheckpointedMap<E: CheckpointedRow> {
    entries: BTreeMap<E::Key, E>,
    ends: BTreeSet<(ClusterTime, E::Key)>,
    /// Newer than their rows; and those whose rows are void.
    dirty: BTreeSet<E::Key>,
    gone: BTreeSet<E::Key>,
}

impl<E: CheckpointedRow> Default for CheckpointedMap<E> {
    fn default() -> Self {
        let (dirty, gone) = (BTreeSet::new(), BTreeSet::new());
        CheckpointedMap { entries: BTreeMap::new(), ends: BTreeSet::new(), dirty, gone }
    }
}

impl<E: CheckpointedRow> Debug for CheckpointedMap<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.entries, self.ends)
    }
}

fn row<E: CheckpointedRow>((key, entry): (&E::Key, &E)) -> (u128, Vec<u8>) {
    (E::row_key(*key), at_level(E::LEVEL, entry))
}

impl<E: CheckpointedRow> CheckpointedMap<E> {
    /// What the newest checkpoint has.
    pub(crate) fn of_checkpoint(rows: Option<&dyn Rows>) -> Result<CheckpointedMap<E>, String> {
        let (mut found, mut after) = (CheckpointedMap::default(), E::ROWS.start - 1);
        while let Some(rows) = rows {
            let mut keys = rows.keys(Some(after), E::STEP);
            keys.retain(|key| E::ROWS.contains(key));
            let Some(last) = keys.last() else { break };
            after = *last;
            for (key, row) in rows.read(&keys).map_err(|e| e.to_string())? {
                let (key, entry): (_, E) = (E::key(key), read(E::WHAT, &row)?);
                found.ends.insert((entry.ends(), key));
                found.entries.insert(key, entry);
            }
        }
        Ok(found)
    }

    /// All that it has.
    pub(crate) fn entries(&self) -> &BTreeMap<E::Key, E> {
        &self.entries
    }

    /// Sets an entry; returns what was there.
    pub(crate) fn insert(&mut self, key: E::Key, entry: E) -> Option<E> {
        let old = self.remove(key);
        self.gone.remove(&key);
        self.dirty.insert(key);
        self.ends.insert((entry.ends(), key));
        self.entries.insert(key, entry);
        old
    }

    /// Takes an entry out.
    pub(crate) fn remove(&mut self, key: E::Key) -> Option<E> {
        let entry = self.entries.remove(&key)?;
        self.ends.remove(&(entry.ends(), key));
        self.dirty.remove(&key);
        self.gone.insert(key);
        Some(entry)
    }

    /// Takes out one whose time is over.
    pub(crate) fn expire(&mut self, now: ClusterTime) -> Option<E> {
        let (_, key) = self.ends.first().copied().filter(|(end, _)| *end <= now)?;
        self.remove(key)
    }

    /// What changed since the last call.
    pub(crate) fn delta(&mut self) -> Changes {
        let dirty = std::mem::take(&mut self.dirty);
        let rows = dirty.iter().filter_map(|key| self.entries.get_key_value(key)).map(row);
        (rows.collect(), std::mem::take(&mut self.gone).into_iter().map(E::row_key).collect())
    }

    /// All rows, to be made some at a time; goes on without this.
    pub(crate) fn steps(&self) -> impl Iterator<Item = SnapshotChunk> + use<E> {
        let mut all = self.entries.clone().into_iter();
        std::iter::from_fn(move || {
            let rows: Vec<_> = all.by_ref().take(E::STEP).map(|(key, entry)| row((&key, &entry))).collect();
            (!rows.is_empty()).then_some(SnapshotChunk { rows, bodies: Vec::new() })
        })
    }
}
