//! Compaction: moves live records out of sparse segments, so that a waiting message does not pin a
//! whole segment.
//!
//! Each round sends a bounded amount through the writer, which checks again that the copy is
//! needed. The old copy of a body is erased like any dead body.
//!
//! A crash between copy and erasure leaves two copies. Replay keeps the later one and erases the
//! other.
//!
//! A segment is sparse below 60 % of live data, and is copied at up to 10 MiB/s. That keeps
//! `sealed_bytes` below twice `sealed_live_bytes`. Under heavy load (`log/load.rs`) up to 64
//! segments wait, as long as they take at most a quarter of the free space.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::clock;
use crate::disk::DiskFile;
use crate::error::ReadError;
use crate::limits::{BODY_BYTES_MAX, MOVE_ROUND_BYTES, SEARCH_RECORDS_MAX};
use crate::log::record_io::{body_crc_at, read_record};
use crate::log::recovery::FoundRecord;
use crate::log::request::WriteEffect;
use crate::log::scan::read_records;
use crate::log::shared::LogShared;
use crate::log::state::LogState;
use crate::position::{Location, LogIndex, SegmentId};
use crate::record::{Kind, Record};

/// A segment that is being emptied.
pub(super) struct Compaction {
    segment: SegmentId,
    file: Arc<dyn DiskFile>,
    /// Its records that may be live.
    left: VecDeque<LiveRecord>,
}

/// A record that may be live, and where it stands.
#[derive(Clone, Copy)]
enum LiveRecord {
    Body(LogIndex, Location),
    Row(u128, Location),
}

impl LiveRecord {
    fn of(found: FoundRecord) -> Option<LiveRecord> {
        match found.kind {
            Kind::Entry | Kind::Body => Some(LiveRecord::Body(found.at.index, found.location)),
            Kind::Row => {
                Some(LiveRecord::Row(u128::from_le_bytes(*found.head.first_chunk()?), found.location))
            }
            _ => None,
        }
    }
}

/// What is known to live in a segment.
fn known(state: &LogState, id: SegmentId) -> VecDeque<LiveRecord> {
    let bodies = state.bodies_in(id).map(|(index, place)| LiveRecord::Body(index, place));
    let rows = state.rows_in(id).map(|(key, place)| LiveRecord::Row(key, place));
    bodies.chain(rows).collect()
}

impl Compaction {
    /// Begins with the sparsest segment that was not `tried` lately, if there is one that is worth it and there is room for what is live in it.
    pub(super) fn begin(
        inner: &LogShared,
        tried: &BTreeSet<SegmentId>,
    ) -> std::io::Result<Option<Compaction>> {
        let room = inner.room_to_move();
        let (segment, file, end) = {
            let state = inner.state();
            let percent = state.compacted_percent(inner.options.move_below_percent, room, clock::now());
            let Some(id) = state.sparse_segment(percent, tried, room) else { return Ok(None) };
            let file = state.segments[&id].file.clone();
            // Reading cannot find all records of a damaged segment.
            if state.damaged.contains(&id) || state.bodies.len() + state.rows.len() <= SEARCH_RECORDS_MAX {
                return Ok(Some(Compaction { segment: id, file, left: known(&state, id) }));
            }
            (id, file, state.segments[&id].end)
        };
        let left = match read_records(&*file, &inner.options.keys.of_segment(segment), end) {
            Ok((records, _)) => records.into_iter().filter_map(LiveRecord::of).collect(),
            // The file is short or has a bad sector, where nothing is live or all was fetched again.
            Err(_) => known(&inner.state(), segment),
        };
        Ok(Some(Compaction { segment, file, left }))
    }

    /// Which segment it empties.
    pub(super) fn segment(&self) -> SegmentId {
        self.segment
    }

    /// The next copies; nothing once all was looked at.
    ///
    /// # Errors
    /// If what is live cannot be read.
    pub(super) fn next(&mut self, inner: &LogShared) -> Result<Vec<(Record, WriteEffect)>, ReadError> {
        let mut copies = Vec::new();
        let mut bytes = 0;
        while bytes < MOVE_ROUND_BYTES
            && let Some(live) = self.left.pop_front()
        {
            let copy = match live {
                LiveRecord::Body(index, location) => self.body(inner, index, location),
                LiveRecord::Row(key, location) => self.row(inner, key, location)?,
            };
            bytes += copy.as_ref().map_or(0, |(record, _)| record.head.len() + record.body.len());
            copies.extend(copy);
        }
        Ok(copies)
    }

    fn body(&self, inner: &LogShared, index: LogIndex, location: Location) -> Option<(Record, WriteEffect)> {
        let live = |inner: &LogShared| match inner.state().bodies.get(&index) {
            Some((ticket, place)) if place == Some(location) => Some(ticket),
            _ => None,
        };
        let ticket = live(inner)?;
        debug_assert!(location.body_bytes as usize <= BODY_BYTES_MAX);
        let keys = &inner.options.keys;
        match read_record(&*self.file, keys, location, Some(index), true) {
            Ok(Record { at, body, .. }) => {
                let record = Record { kind: Kind::Body, at, head: Bytes::new(), body };
                Some((record, WriteEffect::MovedBody(ticket, location)))
            }
            // It was erased between looking and reading.
            Err(_) if live(inner).is_none() => None,
            // Whoever needs it finds out; the segment stays until the others have brought it.
            Err(error) => {
                let crc = body_crc_at(&*self.file, keys, location).ok();
                let mut state = inner.state();
                if state.stands_at(index, location) {
                    tracing::error!(%error, "a body is damaged");
                    state.body_lost(index, location, crc);
                }
                None
            }
        }
    }

    fn row(
        &self,
        inner: &LogShared,
        key: u128,
        location: Location,
    ) -> Result<Option<(Record, WriteEffect)>, ReadError> {
        let live =
            |inner: &LogShared| inner.state().rows.get(&key).is_some_and(|place| place.location == location);
        if !live(inner) {
            return Ok(None);
        }
        match read_record(&*self.file, &inner.options.keys, location, None, false) {
            Ok(Record { at, head, .. }) => {
                let record = Record { kind: Kind::Row, at, head, body: Bytes::new() };
                Ok(Some((record, WriteEffect::MovedRow { key, from: location })))
            }
            Err(_) if !live(inner) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
