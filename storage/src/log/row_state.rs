//! Tracks rows, tombstones and checkpoints in the log's in-memory state.

use super::state::{LogState, RowPlace};
use crate::packed::PackedList;
use crate::position::{Location, SegmentId};

impl LogState {
    fn add_row(&mut self, row: Location) {
        self.add_live(row.segment, 0);
        if let Some(s) = self.segments.get_mut(&row.segment) {
            s.live_bytes += row.head_bytes as u64;
        }
    }

    fn drop_row(&mut self, row: Location) {
        self.drop_live(row.segment, 0);
        if let Some(s) = self.segments.get_mut(&row.segment) {
            s.live_bytes = s.live_bytes.saturating_sub(row.head_bytes as u64);
        }
    }

    /// Current rows that stand in a segment.
    pub(crate) fn rows_in(&self, id: SegmentId) -> impl Iterator<Item = (u128, Location)> {
        let rows = self.rows.iter().map(|(key, place)| (key, place.location));
        rows.filter(move |(_, place)| place.segment == id)
    }

    /// The number of a new checkpoint. A replacement that is not ended will never be.
    pub(crate) fn begin_checkpoint(&mut self) -> u64 {
        if let Some(given_up) = self.replacement.take() {
            self.void.insert(given_up);
            self.pending.clear();
        }
        self.checkpoint += 1;
        self.checkpoint
    }

    /// A row's record is on disk; it counts once its checkpoint is complete.
    pub(crate) fn row_written(&mut self, key: u128, place: RowPlace) {
        self.add_other_copy(key);
        if let Some(s) = self.segments.get_mut(&place.location.segment) {
            s.row_keys.push(key);
            s.checkpoints.insert(place.checkpoint);
        }
    }

    pub(crate) fn add_other_copy(&mut self, key: u128) {
        if let Some(copies) = self.other_copies.insert(key, 1) {
            self.other_copies.insert(key, copies + 1);
        }
    }

    /// Returns true if that was the last one.
    fn drop_other_copy(&mut self, key: u128) -> bool {
        let left = self.other_copies.remove(&key).map_or(0, |copies| copies - 1);
        if left > 0 {
            self.other_copies.insert(key, left);
        }
        left == 0
    }

    /// Makes `place` the current row of `key`. The previous one becomes another copy.
    pub(crate) fn set_row(&mut self, key: u128, place: RowPlace) {
        if let Some(old) = self.rows.insert(key, place) {
            self.drop_row(old.location);
            self.add_other_copy(key);
        }
        self.add_row(place.location);
    }

    /// Applies a tombstone in `segment`. It is needed as long as any row record of `key` exists.
    pub(super) fn delete_row(&mut self, key: u128, segment: SegmentId) {
        if let Some(old) = self.rows.remove(&key) {
            self.drop_row(old.location);
            self.add_other_copy(key);
        } else if !self.other_copies.contains_key(&key) {
            return;
        }
        self.gone.insert(key, segment);
        if let Some(s) = self.segments.get_mut(&segment) {
            s.gone_keys.push(key);
        }
    }

    /// A checkpoint is complete: its rows replace older ones, its tables the older tables.
    pub(crate) fn checkpoint_complete(
        &mut self,
        number: u64,
        rows: &PackedList<(u128, RowPlace)>,
        gone: &PackedList<(u128, SegmentId)>,
        tables: Vec<SegmentId>,
    ) {
        for (key, place) in rows.iter() {
            self.set_row(key, place);
            self.drop_other_copy(key);
            self.gone.remove(&key);
        }
        gone.iter().for_each(|(key, segment)| self.delete_row(key, segment));
        for segment in &tables {
            self.add_live(*segment, 0);
        }
        for old in std::mem::replace(&mut self.tables, tables) {
            self.drop_live(old, 0);
        }
        self.pending.clear();
        self.complete = number;
        self.eraser.request_upkeep();
    }

    /// A row stands in another place as well, which counts if the old one still did.
    pub(crate) fn row_moved(&mut self, key: u128, from: Location, to: RowPlace) {
        self.row_written(key, to);
        if self.rows.get(&key).is_some_and(|place| place.location == from) {
            self.set_row(key, to);
            self.drop_other_copy(key);
        }
    }

    /// Tombstones stand in another segment now.
    pub(crate) fn gone_again(&mut self, keys: Vec<u128>, segment: SegmentId) {
        for key in keys {
            if self.gone.contains_key(&key) {
                self.gone.insert(key, segment);
                if let Some(s) = self.segments.get_mut(&segment) {
                    s.gone_keys.push(key);
                }
            }
        }
    }

    /// Forgets the row records of a recycled segment, and the tombstones that only they needed.
    pub(super) fn forget_row_records(&mut self, keys: &PackedList<u128>) {
        for key in keys.iter() {
            if self.drop_other_copy(key) {
                self.gone.remove(&key);
            }
        }
    }
}
