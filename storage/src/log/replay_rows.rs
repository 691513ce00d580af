//! Rebuilds the newest complete checkpoint from the rows, tombstones and tables in the log.
//!
//! A key's current row is that of the highest checkpoint that counts, and among its copies the
//! last. The order in which rows arrive here does not matter.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use bytes::Bytes;

use super::recovery::FoundRecord;
use super::state::{LogState, RowPlace};
use super::summary::Locations;
use crate::codec::CheckpointEnd;
use crate::error::OpenError;
use crate::packed::{PAGE_ITEMS, PackedList, Page};
use crate::position::{LogPosition, SegmentId};

/// A checkpoint recovered from the log.
#[derive(Debug, Default, Clone)]
pub struct RecoveredCheckpoint {
    /// The state's position.
    pub applied: LogPosition,
    /// The small tables. [`Log::row`](super::Log::row) reads the rows by key.
    pub tables: Bytes,
}

/// Rows in rising order of their keys.
type SortedRows = Vec<Page<(u128, RowPlace)>>;

/// Rows, tombstones, table parts and ends, each with its checkpoint number.
#[derive(Default)]
pub(super) struct CheckpointRecords {
    rows: Vec<(u128, RowPlace)>,
    pub(super) gone: Vec<(u64, u128, SegmentId)>,
    pub(super) tables: BTreeMap<u64, BTreeMap<u32, (Vec<u8>, SegmentId)>>,
    pub(super) ends: BTreeMap<u64, (CheckpointEnd, SegmentId)>,
}

impl CheckpointRecords {
    pub(super) fn add_row(&mut self, found: &FoundRecord) -> Result<(), OpenError> {
        let why = || "a row without a key".into();
        self.rows.push(
            found.row().ok_or_else(|| OpenError::Damaged { at: found.location.to_string(), why: why() })?,
        );
        Ok(())
    }

    /// Restores the newest complete checkpoint and marks unfinished ones as void.
    pub(super) fn restore(
        self,
        summaries: Vec<Locations>,
        state: &mut LogState,
    ) -> Result<Option<RecoveredCheckpoint>, OpenError> {
        let CheckpointRecords { mut rows, mut gone, mut tables, ends } = self;
        let newest = ends.last_key_value().map(|(number, (end, segment))| (*number, end.clone(), *segment));
        let declared: BTreeSet<u64> =
            newest.iter().flat_map(|(_, end, _)| end.void.iter().copied()).collect();
        let limit = newest.as_ref().map_or(0, |(number, _, _)| *number);
        let counts = |number: u64| number <= limit && !declared.contains(&number);
        let mut note = |number: u64, id: SegmentId, key: Option<u128>| {
            if let Some(segment) = state.segments.get_mut(&id) {
                segment.checkpoints.insert(number);
                segment.row_keys.extend(key);
            }
        };
        rows.iter().for_each(|(key, place)| note(place.checkpoint, place.location.segment, Some(*key)));
        for record in gone.chunk_by(|one, next| (one.0, one.2) == (next.0, next.2)) {
            note(record[0].0, record[0].2, None);
        }
        for (number, parts) in &tables {
            parts.values().for_each(|(_, segment)| note(*number, *segment, None));
        }
        let mut runs = Vec::from_iter(summaries.into_iter().flat_map(|it| adopt_rows(it, &counts, state)));
        rows.sort_by_key(|(key, _)| *key);
        runs.push(rows.chunks(PAGE_ITEMS).map(Page::of).collect());
        drop(rows);
        restore_rows(runs, &counts, state);
        let numbers = || state.segments.values().flat_map(|segment| &segment.checkpoints).copied();
        state.checkpoint = numbers().fold(limit, u64::max);
        state.void = numbers().filter(|number| !counts(*number)).collect();
        gone.sort_by_key(|(_, key, _)| *key);
        let mut find = state.rows.finder();
        gone.retain(move |(number, key, _)| {
            // Earlier versions repeat a tombstone without a number. It covers all rows of its key.
            let upto = if *number == 0 { u64::MAX } else { *number };
            counts(*number) && find(*key).is_none_or(|row| row.checkpoint <= upto)
        });
        let Some((number, end, end_segment)) = newest else { return Ok(None) };
        let parts = tables.remove(&number).unwrap_or_default();
        if parts.len() != end.parts as usize {
            let why = format!("checkpoint {number} has {} of {} table parts", parts.len(), end.parts);
            return Err(OpenError::Damaged { at: format!("segment {end_segment}"), why });
        }
        let mut places: Vec<SegmentId> = parts.values().map(|(_, segment)| *segment).collect();
        places.push(end_segment);
        let mut bytes = Vec::new();
        parts.values().for_each(|(part, _)| bytes.extend_from_slice(part));
        gone.into_iter().for_each(|(_, key, segment)| state.delete_row(key, segment));
        state.checkpoint_complete(number, &PackedList::default(), &PackedList::default(), places);
        Ok(Some(RecoveredCheckpoint { applied: end.applied, tables: bytes.into() }))
    }
}

/// Makes those pages of `summary` current whose keys no other row has yet. Returns the other rows.
fn adopt_rows(summary: Locations, counts: &dyn Fn(u64) -> bool, state: &mut LogState) -> [SortedRows; 2] {
    let all_count = summary.checkpoints.iter().all(|number| counts(*number));
    let Some(segment) = state.segments.get_mut(&summary.segment) else { return Default::default() };
    segment.checkpoints.extend(summary.checkpoints);
    summary.row_keys.into_iter().for_each(|page| segment.row_keys.adopt(page));
    let mut others = Vec::new();
    for (page, bytes) in summary.rows {
        let count = page.len() as u64;
        match if all_count { state.rows.adopt(page) } else { Err(page) } {
            Ok(()) => (segment.live, segment.live_bytes) = (segment.live + count, segment.live_bytes + bytes),
            Err(page) => others.push(page),
        }
    }
    [others, summary.older_rows]
}

/// Enters the rows of all `runs` in the order of their keys, so that each page changes only once.
fn restore_rows(runs: Vec<SortedRows>, counts: &dyn Fn(u64) -> bool, state: &mut LogState) {
    let unpack = |page: Page<(u128, RowPlace)>| Vec::from_iter(page.iter());
    let mut runs = Vec::from_iter(runs.into_iter().map(|run| run.into_iter().flat_map(unpack).peekable()));
    let first_keys = runs.iter_mut().enumerate().filter_map(|(n, run)| Some(Reverse((run.peek()?.0, n))));
    let mut next: BinaryHeap<_> = first_keys.collect();
    while let Some(Reverse((_, n))) = next.pop()
        && let Some((key, place)) = runs[n].next()
    {
        next.extend(runs[n].peek().map(|(key, _)| Reverse((*key, n))));
        let rank = |place: RowPlace| (place.checkpoint, place.location);
        if counts(place.checkpoint) && state.rows.get(&key).is_none_or(|known| rank(known) < rank(place)) {
            state.set_row(key, place)
        } else {
            state.add_other_copy(key)
        }
    }
}
