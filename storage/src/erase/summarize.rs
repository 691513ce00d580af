//! Keeps the summaries of a large log: writes one per round, and removes those that are void.
//!
//! The eraser's thread does this, so no body is overwritten while its segment is read.

use std::collections::BTreeSet;

use crate::log::scan::read_records;
use crate::log::shared::LogShared;
use crate::log::state::{LogState, Segment};
use crate::log::summary::{self, Summary};
use crate::position::SegmentId;

#[derive(Default)]
pub(super) struct Summarizer {
    /// Segments whose summary failed lately.
    pub(super) tried: BTreeSet<SegmentId>,
    /// Segments that have a summary file; `None` if there may be other files too.
    stored: Option<BTreeSet<SegmentId>>,
}

/// Segments with damage. The next start must read them.
fn damaged(state: &LogState) -> impl Iterator<Item = SegmentId> {
    state.lost.values().map(|(location, _)| location.segment).chain(state.damaged.iter().copied())
}

/// Returns the oldest segment without a summary whose entries and tables are no longer needed, and
/// whose bodies are all live or erased.
fn candidate<'a>(state: &'a LogState, tried: &BTreeSet<SegmentId>) -> Option<(SegmentId, &'a Segment)> {
    if state.reset.is_some_and(|id| state.segments.contains_key(&id)) {
        return None;
    }
    let is_ready = |id: &SegmentId, segment: &Segment| {
        !segment.has_summary
            && !segment.other_key
            && !tried.contains(id)
            && segment.live > 0
            && segment.entries == 0
            && segment.checkpoints.last().is_none_or(|number| *number < state.complete)
            && !state.tables.contains(id)
            && !damaged(state).any(|other| other == *id)
    };
    let sealed = state.segments.iter().take(state.segments.len().saturating_sub(2));
    let mut ready = sealed.filter(|(id, segment)| is_ready(id, segment)).peekable();
    ready.peek()?;
    let dying: BTreeSet<SegmentId> = state.dying.iter().map(|dying| dying.location.segment).collect();
    ready.find(|(id, _)| !dying.contains(id)).map(|(id, segment)| (*id, segment))
}

impl Summarizer {
    /// Does one round, and returns true if it tried a segment. `barrier` returns once all
    /// that the state shows is durable.
    ///
    /// # Errors
    /// Those of `barrier`. Any other failure only leaves a segment without a summary.
    pub(super) fn round(
        &mut self,
        inner: &LogShared,
        barrier: &dyn Fn() -> Result<(), String>,
    ) -> Result<bool, String> {
        self.remove_void(inner);
        let (id, file, end, erased, floor) = {
            let state = inner.state();
            if state.segments.len() as u64 * inner.segment_bytes <= inner.options.full_read_bytes_max {
                return Ok(false);
            }
            let Some((id, segment)) = candidate(&state, &self.tried) else { return Ok(false) };
            (id, segment.file.clone(), segment.end, segment.erased.clone(), state.floor.map(|at| at.index))
        };
        if !inner.has_spare_room() {
            return Ok(false);
        }
        self.tried.insert(id);
        let keys = inner.options.keys.of_segment(id);
        let Ok((records, holes)) = read_records(&*file, &keys, end) else { return Ok(true) };
        let is_whole = holes.is_empty() && records.last().is_some_and(|last| last.batch_end() == end);
        let Some(summary) = Summary::of(&*file, end, &records, &erased, floor).filter(|_| is_whole) else {
            return Ok(true);
        };
        // The summary omits entries, so the floor above them must be durable first.
        barrier()?;
        match summary.store(&*inner.disk, &keys) {
            Ok(()) => {
                inner.state().segments.entry(id).and_modify(|segment| segment.has_summary = true);
                self.stored.iter_mut().for_each(|stored| stored.extend([id]));
            }
            Err(error) => {
                tracing::warn!(segment = id.0, %error, "a summary could not be written");
                self.stored = None;
            }
        }
        Ok(true)
    }

    /// Removes the summaries of segments that were recycled or found damaged.
    fn remove_void(&mut self, inner: &LogShared) {
        let valid: BTreeSet<SegmentId> = {
            let mut state = inner.state();
            for id in Vec::from_iter(damaged(&state)) {
                state.segments.entry(id).and_modify(|segment| segment.has_summary = false);
            }
            state.segments.iter().filter(|(_, segment)| segment.has_summary).map(|(id, _)| *id).collect()
        };
        if self.stored.as_ref() != Some(&valid) {
            summary::remove_all_but(&*inner.disk, &|id| valid.contains(&id));
            self.stored = Some(valid);
        }
    }
}
