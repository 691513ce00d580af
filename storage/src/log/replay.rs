//! Rebuilds the in-memory state from the scanned records, in log order. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::heads::LogHeads;
use super::recovery::{FoundRecord, decode};
use super::replay_rows::{CheckpointRecords, RecoveredCheckpoint};
use super::state::{EntrySlot, LiveBody, LogState};
use super::summary::{Locations, SUMMARY_TICKET, bytes_of};
use crate::codec::{DeletedKeys, Intent, SalvageReset, TablePart, Vote};
use crate::erase::plan;
use crate::error::{Damage, OpenError};
use crate::packed::Page;
use crate::position::{Location, LogIndex, LogPosition, SegmentId, Term};
use crate::record::Kind;

/// State recovered from the log at start.
#[derive(Debug, Default)]
pub struct Recovered {
    /// Number of times the directory was opened, including this one.
    pub boots: u64,
    /// True if nothing was ever written: the node may take part in a first formation.
    pub pristine: bool,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last position known to be committed.
    pub committed: Option<LogPosition>,
    /// The newest complete checkpoint.
    pub checkpoint: Option<RecoveredCheckpoint>,
    /// True if the tail may have lost more than a torn write explains. Stays set at each open until
    /// [`Log::end_ambiguity`](super::Log::end_ambiguity).
    pub ambiguous_tail: bool,
    /// Highest position that the node may have acknowledged, whether or not it holds the entry.
    pub doubt: Option<LogPosition>,
    /// Index up to which a salvage kept bodies. Set only while the log has no entry.
    pub kept: Option<LogIndex>,
    /// Number of segments that were not read, because they have a summary.
    pub summarized: usize,
    /// Number of segments that were read, and summarized in memory.
    pub folded: usize,
}

/// Replays `records` in order, and `summaries`, into `state`, which already lists their segments.
pub(super) fn replay(
    records: Vec<FoundRecord>,
    summaries: Vec<Locations>,
    state: &mut LogState,
) -> Result<(LogHeads, Recovered), OpenError> {
    let mut replay = Replay { pristine: true, ..Replay::default() };
    for found in records {
        replay.apply(&found, state)?;
    }
    replay.restore(summaries, state)
}

/// The result of [`replay_remains`].
pub(super) struct Remains {
    /// Entries that were not truncated, also below the floor.
    pub(super) entries: BTreeMap<LogIndex, (LogPosition, Location)>,
    pub(super) recovered: Recovered,
}

/// Replays for reading only: tolerates missing entries and table parts, and notes them in `damage`.
/// `state` receives the bodies and rows.
pub(super) fn replay_remains(
    records: Vec<FoundRecord>,
    state: &mut LogState,
    damage: &mut Damage,
) -> Result<Remains, OpenError> {
    let mut replay = Replay::default();
    for found in records {
        replay.apply(&found, state)?;
    }
    replay.restore_bodies(state);
    let Replay { heads, mut checkpoints, committed, entries, kept, .. } = replay;
    if let Some((number, (end, _))) = checkpoints.ends.iter_mut().next_back()
        && checkpoints.tables.get(number).map_or(0, BTreeMap::len) != end.parts as usize
    {
        damage.note(format!("checkpoint {number}"), "its tables are incomplete");
        checkpoints.tables.remove(number);
        end.parts = 0;
    }
    let checkpoint = checkpoints.restore(Vec::new(), state)?;
    let applied = checkpoint.as_ref().map(|checkpoint| checkpoint.applied);
    let mut next = applied.map_or(0, |at| at.index.0 + 1);
    for (index, _) in entries.range(LogIndex(next)..) {
        if index.0 > next {
            damage.note(format!("entries {next} to {}", index.0 - 1), "missing");
        }
        next = index.0 + 1;
    }
    let is_here = |at: &LogPosition| entries.get(&at.index).is_some_and(|(found, _)| found == at);
    let recovered = Recovered {
        vote: heads.vote,
        committed: committed.into_iter().rev().find(is_here).max(applied),
        doubt: state.may_have_acknowledged,
        kept: kept.filter(|_| entries.is_empty() && checkpoint.is_none()),
        checkpoint,
        ..Recovered::default()
    };
    let entries = entries.into_iter().map(|(index, (at, place))| (index, (at, place.location))).collect();
    Ok(Remains { entries, recovered })
}

/// Location and original CRC-32 of a body.
#[derive(Clone, Copy)]
struct BodyPlace {
    location: Location,
    crc: u32,
    /// Term of the body's entry.
    term: Term,
}

impl BodyPlace {
    /// True if both records describe the same body.
    fn is_same(&self, other: &BodyPlace) -> bool {
        (self.term, self.location.body_bytes, self.crc) == (other.term, other.location.body_bytes, other.crc)
    }
}

/// The combined effect of the records replayed so far.
#[derive(Default)]
struct Replay {
    heads: LogHeads,
    checkpoints: CheckpointRecords,
    /// Every recorded committed position. A crash may have lost the entry of the newest one.
    committed: BTreeSet<LogPosition>,
    entries: BTreeMap<LogIndex, (LogPosition, BodyPlace)>,
    /// Intact bodies that are not erased.
    bodies: BTreeMap<LogIndex, BodyPlace>,
    /// Damaged bodies that are not erased.
    lost: BTreeMap<LogIndex, BodyPlace>,
    /// Truncated, replaced or voided bodies that must still be overwritten.
    dead: Vec<(LogIndex, Location)>,
    /// See [`Recovered::pristine`].
    pristine: bool,
    /// Index up to which the last salvage kept bodies.
    kept: Option<LogIndex>,
}

impl Replay {
    fn apply(&mut self, found: &FoundRecord, state: &mut LogState) -> Result<(), OpenError> {
        let index = found.at.index;
        let segment = found.location.segment;
        self.pristine &= matches!(found.kind, Kind::SegmentHead | Kind::Mark | Kind::Truncate);
        match found.kind {
            Kind::SegmentHead | Kind::Mark => {}
            Kind::Vote => self.heads.vote = Some(decode::<Vote>("vote", found)?),
            Kind::Committed => {
                self.committed.insert(found.at);
                self.heads.committed = Some(found.at);
            }
            Kind::Floor => {
                self.heads.floor = self.heads.floor.max(Some(found.at));
                self.heads.next = self.heads.next.max(index.0 + 1);
            }
            Kind::Truncate => self.truncate_from(index),
            Kind::Entry | Kind::Body => self.add_entry_or_body(found, state),
            Kind::Reset => self.reset(decode("reset", found)?, segment, state),
            Kind::Intent => {
                let intent: Intent = decode("intent", found)?;
                if let Some(s) = state.segments.get_mut(&segment) {
                    s.intents_for.insert(intent.segment);
                }
            }
            Kind::Row => self.checkpoints.add_row(found)?,
            Kind::Gone => {
                let gone: DeletedKeys = decode("tombstones", found)?;
                self.checkpoints.gone.extend(gone.keys.into_iter().map(|key| (index.0, key, segment)));
            }
            Kind::Table => {
                let part: TablePart = decode("table", found)?;
                let parts = self.checkpoints.tables.entry(index.0).or_default();
                parts.insert(part.part, (part.bytes, segment));
            }
            Kind::CheckpointEnd => {
                self.checkpoints.ends.insert(index.0, (decode("checkpoint", found)?, segment));
            }
        }
        Ok(())
    }

    fn truncate_from(&mut self, index: LogIndex) {
        self.heads.next = self.heads.next.min(index.0);
        for (index, (_, own)) in self.entries.split_off(&index) {
            // Drop only the entry's own body. A different body fetched under this index stays.
            for all in [&mut self.bodies, &mut self.lost] {
                if all.get(&index).is_some_and(|body| body.is_same(&own)) {
                    self.dead.extend(all.remove(&index).map(|body| (index, body.location)));
                }
            }
        }
    }

    /// Adds an entry or a separately stored body. A later body replaces an earlier one of its
    /// index.
    fn add_entry_or_body(&mut self, found: &FoundRecord, state: &LogState) {
        let index = found.at.index;
        let location = found.location;
        let place = BodyPlace { location, crc: found.body_crc, term: found.at.term };
        if found.kind == Kind::Entry {
            self.entries.insert(index, (found.at, place));
            self.heads.next = index.0 + 1;
        }
        if !found.has_no_body(&state.segments[&location.segment].erased) {
            let older = self.bodies.remove(&index).or(self.lost.remove(&index));
            self.dead.extend(older.map(|older| (index, older.location)));
            let found_in = if found.body_intact { &mut self.bodies } else { &mut self.lost };
            found_in.insert(index, place);
        }
    }

    /// Applies a reset. A salvage voids everything before it except intact bodies up to `void_but`.
    fn reset(&mut self, reset: SalvageReset, segment: SegmentId, state: &mut LogState) {
        state.may_have_acknowledged = state.may_have_acknowledged.max(reset.last);
        if let Some(upto) = reset.void_but {
            self.kept = Some(upto);
            let void = self
                .bodies
                .split_off(&LogIndex(upto.0 + 1))
                .into_iter()
                .chain(std::mem::take(&mut self.lost));
            self.dead.extend(void.map(|(index, body)| (index, body.location)));
            (self.checkpoints, self.entries, self.heads) = Default::default();
            self.committed.clear();
            state.reset = Some(segment);
        }
        self.heads.vote = reset.vote.or(self.heads.vote);
    }

    /// Moves the result of the replay into `state`.
    fn restore(
        mut self,
        mut summaries: Vec<Locations>,
        state: &mut LogState,
    ) -> Result<(LogHeads, Recovered), OpenError> {
        let summarized = state.segments.values().filter(|segment| segment.has_summary).count();
        let folded = summaries.len() - summarized;
        state.next_ticket = SUMMARY_TICKET;
        self.restore_entries(state)?;
        summaries.iter_mut().for_each(|summary| adopt_bodies(summary, state));
        self.restore_bodies(state);
        state.floor = self.heads.floor;
        state.vote = self.heads.vote;
        self.heads.committed = self.committed.into_iter().rev().find(|at| state.has(*at));
        state.committed = self.heads.committed;
        let checkpoint = self.checkpoints.restore(summaries, state)?;
        let recovered = Recovered {
            boots: 0,
            pristine: self.pristine,
            vote: self.heads.vote,
            committed: self.heads.committed,
            checkpoint,
            ambiguous_tail: false,
            doubt: state.may_have_acknowledged,
            kept: if state.slots.is_empty() && state.floor.is_none() { self.kept } else { None },
            summarized,
            folded,
        };
        Ok((self.heads, recovered))
    }

    /// Restores the entries above the floor with their bodies. Fails if an entry is missing.
    fn restore_entries(&mut self, state: &mut LogState) -> Result<(), OpenError> {
        let floor = self.heads.floor.map_or(0, |f| f.index.0 + 1);
        let start =
            if self.heads.floor.is_some() { floor } else { self.entries.keys().next().map_or(0, |i| i.0) };
        state.first = start;
        for (expected, (index, (at, place))) in (start..).zip(self.entries.split_off(&LogIndex(start))) {
            if index.0 != expected {
                let why = format!("entry {expected} is missing, {index} follows");
                return Err(OpenError::Damaged { at: place.location.to_string(), why });
            }
            if index.0 >= self.heads.next {
                break;
            }
            state.next_ticket += 1;
            let ticket = state.next_ticket;
            state.slots.push_back(EntrySlot { term: at.term, ticket, location: None, cached: None });
            let head_only = Location { body_bytes: 0, ..place.location };
            state.entry_written(index, ticket, head_only);
            if let Some(slot) = state.slot_mut(index) {
                slot.location = Some(place.location);
            }
            if let Some(body) = self.bodies.get(&index).filter(|body| body.is_same(&place)) {
                state.bodies.insert(index, (ticket, None));
                state.body_written(index, ticket, body.location);
            }
        }
        Ok(())
    }

    /// Restores the bodies that no restored entry owns, and the lost and dead ones.
    fn restore_bodies(&mut self, state: &mut LogState) {
        for (index, BodyPlace { location, .. }) in std::mem::take(&mut self.bodies) {
            restore_body(index, location, state);
        }
        for (index, BodyPlace { location, crc, .. }) in std::mem::take(&mut self.lost) {
            state.body_lost(index, location, Some(crc));
        }
        for (index, location) in std::mem::take(&mut self.dead) {
            // A dead body keeps its segment alive until it is overwritten.
            state.body_written(index, 0, location);
        }
    }
}

/// Makes the body at `location` live, unless a later record holds that index. The other one dies.
fn restore_body(index: LogIndex, location: Location, state: &mut LogState) {
    match state.bodies.get(&index) {
        Some((_, Some(known))) if known == location => {}
        Some((_, Some(known))) if known > location => state.body_written(index, 0, location),
        _ => {
            state.mark_body_dead(index);
            state.next_ticket += 1;
            let ticket = state.next_ticket;
            state.bodies.insert(index, (ticket, None));
            state.body_written(index, ticket, location);
        }
    }
}

/// Moves the bodies of `summary` that are not erased by now into `state`, by the page if possible.
fn adopt_bodies(summary: &mut Locations, state: &mut LogState) {
    let erased = state.segments[&summary.segment].erased.clone();
    let is_unchanged = bytes_of(&erased) == summary.erased_bytes;
    let mut adopted = 0;
    let mut adopted_bytes = 0;
    for (mut page, mut bytes) in std::mem::take(&mut summary.bodies) {
        if !is_unchanged {
            bytes -= remove_erased(&mut page, &erased);
        }
        let count = page.len() as u64;
        match state.bodies.adopt(page) {
            Ok(()) => (adopted, adopted_bytes) = (adopted + count, adopted_bytes + bytes),
            Err(page) => {
                let bodies = page.iter().filter_map(|(index, (_, at))| Some((index, at?)));
                bodies.for_each(|(index, location)| restore_body(index, location, state));
            }
        }
    }
    if let Some(segment) = state.segments.get_mut(&summary.segment) {
        segment.live += adopted;
        segment.live_bytes += adopted_bytes;
        segment.live_body_bytes += adopted_bytes;
    }
}

/// Removes the bodies that `erased` covers from `page`, and returns the sum of their bytes.
fn remove_erased(page: &mut Page<(LogIndex, LiveBody)>, erased: &[plan::Range]) -> u64 {
    let mut places = Vec::with_capacity(page.len());
    places.extend(page.iter().enumerate().filter_map(|(n, (_, (_, at)))| Some((n, at?))));
    let starts = || places.iter().map(|(_, at)| at.body_offset() as u32);
    let nearby = plan::between(erased, starts().min().unwrap_or(0), starts().max().unwrap_or(0));
    let mut bytes = 0;
    for (n, at) in places.into_iter().rev().filter(|(_, at)| plan::covers_body(nearby, *at)) {
        page.remove(n);
        bytes += u64::from(at.body_bytes);
    }
    bytes
}
