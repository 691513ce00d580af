//! Pure. An in-memory map whose values are checkpoint rows until they expire.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{RowSource, SnapshotChunk};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, read_rows};
use crate::queue::message::ClusterTime;

/// A value of a [`CheckpointedMap`].
pub(crate) trait CheckpointedRow: Clone + Debug + Encode + Decode<()> + Send + 'static {
    /// The map's key.
    type Key: Copy + Ord + Debug + Send + 'static;
    /// The row's name in error messages.
    const WHAT: &'static str;
    /// The feature level that a row begins with.
    const LEVEL: u8;
    /// Keys of the rows.
    const KEYS: Range<u128>;
    /// Rows per read and per snapshot chunk.
    const BATCH: usize;

    /// The time at which the row is removed.
    fn expires_at(&self) -> ClusterTime;

    /// Converts a map key to a row key.
    fn row_key(key: Self::Key) -> u128;

    /// Converts a row key to a map key.
    fn key(row_key: u128) -> Self::Key;
}

/// A map that tracks expiry times and its changes since the last checkpoint.
pub(crate) struct CheckpointedMap<E: CheckpointedRow> {
    entries: BTreeMap<E::Key, E>,
    expiry: BTreeSet<(ClusterTime, E::Key)>,
    /// Keys changed, and keys removed, since the last checkpoint.
    dirty: BTreeSet<E::Key>,
    gone: BTreeSet<E::Key>,
}

impl<E: CheckpointedRow> Default for CheckpointedMap<E> {
    fn default() -> Self {
        let dirty = BTreeSet::new();
        let gone = BTreeSet::new();
        CheckpointedMap { entries: BTreeMap::new(), expiry: BTreeSet::new(), dirty, gone }
    }
}

impl<E: CheckpointedRow> Debug for CheckpointedMap<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.entries, self.expiry)
    }
}

fn row<E: CheckpointedRow>((key, entry): (&E::Key, &E)) -> (u128, Vec<u8>) {
    (E::row_key(*key), encode_row(E::LEVEL, entry))
}

impl<E: CheckpointedRow> CheckpointedMap<E> {
    /// Loads the map from the newest checkpoint.
    pub(crate) fn load(rows: Option<&dyn RowSource>) -> Result<CheckpointedMap<E>, String> {
        let mut found = CheckpointedMap::default();
        read_rows(rows, E::KEYS, E::BATCH, |key, row| {
            let (key, entry): (_, E) = (E::key(key), decode_row(E::WHAT, row)?);
            found.expiry.insert((entry.expires_at(), key));
            found.entries.insert(key, entry);
            Ok(())
        })?;
        Ok(found)
    }

    /// All values, including expired ones that await the next tick.
    pub(crate) fn entries(&self) -> &BTreeMap<E::Key, E> {
        &self.entries
    }

    /// Sets a value and returns the previous one.
    pub(crate) fn insert(&mut self, key: E::Key, entry: E) -> Option<E> {
        let old = self.remove(key);
        self.gone.remove(&key);
        self.dirty.insert(key);
        self.expiry.insert((entry.expires_at(), key));
        self.entries.insert(key, entry);
        old
    }

    /// Removes a value.
    pub(crate) fn remove(&mut self, key: E::Key) -> Option<E> {
        let entry = self.entries.remove(&key)?;
        self.expiry.remove(&(entry.expires_at(), key));
        self.dirty.remove(&key);
        self.gone.insert(key);
        Some(entry)
    }

    /// Returns the earliest time at which a value expires.
    pub(crate) fn first_expiry(&self) -> Option<ClusterTime> {
        self.expiry.first().map(|(end, _)| *end)
    }

    /// Removes and returns one expired value, if there is any.
    pub(crate) fn expire(&mut self, now: ClusterTime) -> Option<E> {
        let (_, key) = self.expiry.first().copied().filter(|(end, _)| *end <= now)?;
        self.remove(key)
    }

    /// Takes the changes since the last call.
    pub(crate) fn delta(&mut self) -> RowChanges {
        let dirty = std::mem::take(&mut self.dirty);
        let rows = dirty.iter().filter_map(|key| self.entries.get_key_value(key)).map(row);
        (rows.collect(), std::mem::take(&mut self.gone).into_iter().map(E::row_key).collect())
    }

    /// Returns a copy of all rows, encoded chunk by chunk.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + use<E> {
        let mut all = self.entries.clone().into_iter();
        std::iter::from_fn(move || {
            let rows: Vec<_> = all.by_ref().take(E::BATCH).map(|(key, entry)| row((&key, &entry))).collect();
            (!rows.is_empty()).then_some(SnapshotChunk { rows, bodies: Vec::new() })
        })
    }
}
