//! Reads entries, bodies and rows. Every disk read is verified against the record header, so damage
//! yields an error and never a wrong message.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::Log;
use super::record_io::{body_crc_at, damaged, read, row_crc, rows_in_run};
use super::recovery::ROW_KEY_BYTES;
use super::state::{Entry, RowPlace};
use crate::disk::DiskFile;
use crate::error::ReadError;
use crate::position::{Location, LogIndex, LogPosition, Term};

/// Bytes between two rows up to which one read takes both.
const ROW_GAP_BYTES_MAX: u64 = 4096;

enum EntrySource {
    Memory(Bytes, Bytes),
    /// The head is at `location`. A live body is there too, unless it was fetched or moved.
    Disk {
        file: Arc<dyn DiskFile>,
        location: Location,
        body: Option<(Arc<dyn DiskFile>, Location)>,
    },
}

impl Log {
    /// Reads the available entries of `range` until they reach `bytes_max`, but at least one.
    /// Erased bodies are empty.
    ///
    /// # Errors
    /// If a record cannot be read or is damaged.
    pub fn entries(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        self.read_entries(range, bytes_max, false)
    }

    /// Reads like [`Log::entries`], but stops before a lost body. The result may be empty.
    ///
    /// # Errors
    /// If a record is unreadable or damaged, except for a body already known as lost.
    pub fn intact_entries(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        self.read_entries(range, bytes_max, true)
    }

    fn read_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
        until_lost: bool,
    ) -> Result<Vec<Entry>, ReadError> {
        let mut sources = Vec::new();
        {
            let state = self.inner.state();
            let committed = state.committed.filter(|at| state.has(*at));
            let is_committed = |index| committed.is_some_and(|at| index <= at.index);
            let mut bytes = 0;
            for index in range.start.max(state.first)..range.end {
                let index = LogIndex(index);
                let Some(slot) = state.slot(index) else { break };
                let at = LogPosition { term: slot.term, index };
                let source = match (&slot.cached, slot.location) {
                    (Some((head, body)), _) => {
                        bytes += head.len() + body.len();
                        EntrySource::Memory(head.clone(), body.clone())
                    }
                    (None, Some(location)) => {
                        let is_lost = state.lost.get(&index).is_some_and(|(place, _)| *place == location);
                        if is_lost && until_lost {
                            break;
                        }
                        if is_lost {
                            return Err(damaged(location, "the body's CRC is wrong"));
                        }
                        let body = match state.bodies.get(&index) {
                            // A body fetched for a committed index can only be this entry's.
                            Some((ticket, Some(place))) if ticket == slot.ticket || is_committed(index) => {
                                state.segments.get(&place.segment).map(|s| (s.file.clone(), place))
                            }
                            _ => None,
                        };
                        let Some(segment) = state.segments.get(&location.segment) else {
                            return Err(damaged(location, "its segment is gone"));
                        };
                        bytes += location.head_bytes as usize + location.body_bytes as usize;
                        EntrySource::Disk { file: segment.file.clone(), location, body }
                    }
                    (None, None) => unreachable!("an entry is in memory until its record is written"),
                };
                sources.push((at, source));
                if bytes >= bytes_max {
                    break;
                }
            }
        }
        let mut found = Vec::with_capacity(sources.len());
        for (at, source) in sources {
            match self.read_entry(at, source) {
                // The body was found damaged after the lookup.
                Err(_) if until_lost && self.is_lost(at.index) => break,
                entry => found.push(entry?),
            }
        }
        Ok(found)
    }

    fn read_entry(&self, at: LogPosition, source: EntrySource) -> Result<Entry, ReadError> {
        match source {
            EntrySource::Memory(head, body) => Ok(Entry { at, head, body }),
            EntrySource::Disk { file, location, body } => {
                let keys = &self.inner.options.keys;
                let (head, _) = read(&*file, keys, location, Some(at.index), false)?;
                let body = body.map(|(file, place)| (read(&*file, keys, place, Some(at.index), true), place));
                let body = match body {
                    Some((Ok((_, body)), _)) => body,
                    // The body was moved or erased after the lookup.
                    Some((Err(error @ ReadError::Damaged { .. }), place))
                        if !self.is_live(at.index, place) =>
                    {
                        if self.is_lost(at.index) {
                            return Err(error);
                        }
                        match self.body(at.index) {
                            Ok(body) => body,
                            Err(ReadError::Absent(_)) => Bytes::new(),
                            Err(error) => return Err(error),
                        }
                    }
                    Some((Err(error), _)) => return Err(error),
                    None => Bytes::new(),
                };
                Ok(Entry { at, head, body })
            }
        }
    }

    fn is_lost(&self, index: LogIndex) -> bool {
        self.inner.state().lost.contains_key(&index)
    }

    /// Returns the last durable position and the highest index with a lost body.
    pub fn last_durable_and_lost(&self) -> (Option<LogPosition>, Option<LogIndex>) {
        let state = self.inner.state();
        let written = state.slots.iter().rposition(|slot| slot.location.is_some());
        let last = written.map(|n| {
            let index = LogIndex(state.first + n as u64);
            LogPosition { term: state.slots[n].term, index }
        });
        (last.or(state.floor), state.lost.keys().next_back().copied())
    }

    /// Length and CRC-32 of the body of an index, as its record has them.
    ///
    /// # Errors
    /// As [`Log::body`].
    pub fn digest(&self, index: LogIndex) -> Result<(u32, u32), ReadError> {
        let (file, location) = {
            let state = self.inner.state();
            match state.bodies.get(&index) {
                Some((_, Some(location))) => match state.segments.get(&location.segment) {
                    Some(segment) => (segment.file.clone(), location),
                    None => return Err(damaged(location, "its segment is gone")),
                },
                Some((_, None)) => {
                    drop(state);
                    return self.body(index).map(|body| (body.len() as u32, crc32fast::hash(&body)));
                }
                // A lost body must not be reported as erased.
                None => {
                    return Err(match state.lost.get(&index) {
                        Some((location, _)) => damaged(*location, "the body's CRC is wrong"),
                        None => ReadError::Absent(index),
                    });
                }
            }
        };
        body_crc_at(&*file, &self.inner.options.keys, location).map(|crc| (location.body_bytes, crc))
    }

    /// Position and head of an entry, if the log has it.
    ///
    /// # Errors
    /// As [`Log::entries`].
    pub fn head(&self, index: LogIndex) -> Result<Option<(LogPosition, Bytes)>, ReadError> {
        let (at, file, location) = {
            let state = self.inner.state();
            let Some(slot) = state.slot(index) else { return Ok(None) };
            let at = LogPosition { term: slot.term, index };
            if let Some((head, _)) = &slot.cached {
                return Ok(Some((at, head.clone())));
            }
            let Some(location) = slot.location else { return Ok(None) };
            let Some(segment) = state.segments.get(&location.segment) else {
                return Err(damaged(location, "its segment is gone"));
            };
            (at, segment.file.clone(), location)
        };
        read(&*file, &self.inner.options.keys, location, Some(index), false).map(|(head, _)| Some((at, head)))
    }

    /// The term of the entry at `index`, if the log has it.
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.inner.state().slot(index).map(|slot| slot.term)
    }

    /// Reads the body of entry `index`.
    ///
    /// # Errors
    /// [`ReadError::Absent`] if the body was erased or never stored. Other errors are disk faults.
    pub fn body(&self, index: LogIndex) -> Result<Bytes, ReadError> {
        loop {
            match self.body_once(index)? {
                Some(body) => return Ok(body),
                None => continue, // it was moved between looking and reading
            }
        }
    }

    fn body_once(&self, index: LogIndex) -> Result<Option<Bytes>, ReadError> {
        let (file, location) = {
            let state = self.inner.state();
            let Some((ticket, location)) = state.bodies.get(&index) else {
                return Err(match state.lost.get(&index) {
                    Some((location, _)) => damaged(*location, "the body's CRC is wrong"),
                    None => ReadError::Absent(index),
                });
            };
            if let Some(slot) = state.slot(index)
                && slot.ticket == ticket
                && let Some((_, body)) = &slot.cached
            {
                return Ok(Some(body.clone()));
            }
            let Some(location) = location else { return Err(ReadError::Absent(index)) };
            let Some(segment) = state.segments.get(&location.segment) else {
                return Err(damaged(location, "its segment is gone"));
            };
            (segment.file.clone(), location)
        };
        match read(&*file, &self.inner.options.keys, location, Some(index), true) {
            // The body was moved, found damaged or erased after the lookup.
            Err(error @ ReadError::Damaged { .. }) if !self.is_live(index, location) => {
                if self.has_body(index) {
                    Ok(None)
                } else if self.is_lost(index) {
                    Err(error)
                } else {
                    Err(ReadError::Absent(index))
                }
            }
            found => found.map(|(_, body)| Some(body)),
        }
    }

    /// The row of `key` as the newest complete checkpoint wrote it, read from the log.
    ///
    /// # Errors
    /// If its record cannot be read or is damaged.
    pub fn row(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        loop {
            let (file, place) = {
                let state = self.inner.state();
                let Some(place) = state.rows.get(&key) else { return Ok(None) };
                let Some(segment) = state.segments.get(&place.location.segment) else {
                    return Err(damaged(place.location, "its segment is gone"));
                };
                (segment.file.clone(), place)
            };
            let found =
                read(&*file, &self.inner.options.keys, place.location, None, false).and_then(|(head, _)| {
                    let same = row_crc(key, &head[ROW_KEY_BYTES.min(head.len())..]) == place.crc;
                    let row = || head.slice(ROW_KEY_BYTES..);
                    if same { Ok(row()) } else { Err(damaged(place.location, "another row stands here")) }
                });
            match found {
                // The row was replaced and its segment recycled after the lookup.
                Err(ReadError::Damaged { .. }) if self.row_place(key) != Some(place) => {}
                found => return found.map(Some),
            }
        }
    }

    /// Reads the rows of those `keys` that have one, sorted by key. Neighbours in the log share a
    /// read.
    ///
    /// # Errors
    /// As [`Log::row`].
    pub fn rows(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        let mut places: Vec<(u128, RowPlace)> = {
            let state = self.inner.state();
            let mut find = state.rows.finder();
            keys.iter().filter_map(|key| Some((*key, find(*key)?))).collect()
        };
        places.sort_by_key(|(_, place)| place.location);
        let mut rows = Vec::with_capacity(places.len());
        for run in places.chunk_by(|(_, one), (_, next)| {
            one.location.segment == next.location.segment
                && u64::from(next.location.offset) <= one.location.body_offset() + ROW_GAP_BYTES_MAX
        }) {
            let id = run[0].1.location.segment;
            let file = self.inner.state().segments.get(&id).map(|segment| segment.file.clone());
            match file.and_then(|file| rows_in_run(&*file, &self.inner.options.keys, run)) {
                Some(found) => rows.extend(found),
                // A row was replaced meanwhile, or is damaged. Single reads tell which.
                None => {
                    for (key, _) in run {
                        rows.extend(self.row(*key)?.map(|row| (*key, row)));
                    }
                }
            }
        }
        rows.sort_by_key(|(key, _)| *key);
        Ok(rows)
    }

    fn row_place(&self, key: u128) -> Option<RowPlace> {
        self.inner.state().rows.get(&key)
    }

    /// The CRC-32 of the key and row that the newest complete checkpoint has for `key`, key first.
    pub fn row_crc(&self, key: u128) -> Option<u32> {
        self.row_place(key).map(|place| place.crc)
    }

    /// Up to `max` keys above `after` that have a row, in rising order, with the CRC-32 of each.
    pub fn row_keys(&self, after: Option<u128>, max: usize) -> Vec<(u128, u32)> {
        self.inner.state().rows.after(after).take(max).map(|(key, place)| (key, place.crc)).collect()
    }

    /// Counts the keys below `key` that have a row.
    pub fn rows_below(&self, key: u128) -> usize {
        self.inner.state().rows.count_below(key)
    }

    /// Stops the log because a needed row is unreadable.
    pub(crate) fn fail_reading(&self, error: &ReadError) {
        self.inner.fail(&error.to_string());
    }

    /// True if the live body of `index` is still at `location`.
    fn is_live(&self, index: LogIndex, location: Location) -> bool {
        self.inner.state().stands_at(index, location)
    }
}
