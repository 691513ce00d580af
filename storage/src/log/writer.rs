//! Group commit: one thread writes the waiting records with one write and one fdatasync, then runs
//! their completions in order.
//!
//! A failed write or sync stops the log permanently and is never retried. A crash may lose any
//! blocks of the current batch, none of which was acknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::batch::{self, Batch, Placed};
use super::heads::LogHeads;
use super::request::{Completion, WriteEffect, WriteRequest};
use super::segment::is_disk_full;
use super::shared::LogShared;
use super::state::{LogState, RowPlace, Segment};
use crate::clock;
use crate::codec::{self, SalvageReset, SegmentHead};
use crate::disk::DiskFile;
use crate::encryption::SegmentKeys;
use crate::error::StoreFailed;
use crate::limits::{BATCH_BYTES_MAX, SPACE_POLL_INTERVAL};
use crate::packed::PackedList;
use crate::position::{Location, LogIndex, LogPosition, SegmentId};
use crate::record::{Kind, Record};
use crate::threading::mpsc::Receiver;
use crate::threading::receive;

/// Idle time after which an empty batch records the synced position. Every batch does that, and a
/// leader causes one each second, so a node with a leader needs no empty ones.
pub(crate) const IDLE_MARK_DELAY: Duration = Duration::from_secs(2);
/// The same for a [degraded](super::Log::set_degraded) log.
const DEGRADED_MARK_DELAY: Duration = Duration::from_millis(10);

/// When the next batch is written, from earliest to latest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Now,
    At(Instant),
    Never,
}

struct QueuedRecord {
    effect: WriteEffect,
    /// Completion of the request, if this is its last record.
    done: Option<Completion>,
}

/// The rows, tombstones and table parts of a checkpoint that is being written.
#[derive(Default)]
struct OpenCheckpoint {
    rows: PackedList<(u128, RowPlace)>,
    gone: PackedList<(u128, SegmentId)>,
    tables: Vec<SegmentId>,
}

/// Open checkpoints by number. Completing a checkpoint drops all older ones.
type OpenCheckpoints = BTreeMap<u64, OpenCheckpoint>;

pub(super) struct Writer {
    inner: Arc<LogShared>,
    active: SegmentId,
    /// Keys of the active segment.
    keys: SegmentKeys,
    heads: LogHeads,
    /// End of the last synced batch.
    synced: (SegmentId, u32),
    /// True until the first batch after a start or in a new segment is durable.
    repeats_heads: bool,
    /// Reset of a salvage. It must directly follow the head of the active segment.
    salvage_reset: Option<SalvageReset>,
    /// Records that wait for a batch, in request order.
    waiting: VecDeque<(Record, QueuedRecord)>,
    due: Due,
    /// Bytes of the current batch.
    buffer: Vec<u8>,
    checkpoints: OpenCheckpoints,
}

impl Writer {
    /// Creates a writer that continues the log at `synced`.
    pub(super) fn new(
        inner: Arc<LogShared>,
        heads: LogHeads,
        synced: (SegmentId, u32),
        salvage_reset: Option<SalvageReset>,
    ) -> Writer {
        let (active, _) = synced;
        Writer {
            keys: inner.options.keys.of_segment(active),
            inner,
            active,
            heads,
            synced,
            repeats_heads: true,
            salvage_reset,
            waiting: VecDeque::new(),
            due: Due::Never,
            buffer: Vec::with_capacity(BATCH_BYTES_MAX),
            checkpoints: OpenCheckpoints::new(),
        }
    }

    /// Runs until the disk fails, or all senders are gone and the last records have their mark.
    pub(super) fn run(mut self, requests: Receiver<WriteRequest>) {
        while self.wait_until_due(&requests) {
            self.fill_batch(&requests);
            let needs_mark = !self.waiting.is_empty();
            if let Err(why) = self.commit() {
                return self.fail(&why, &requests);
            }
            self.due = match (self.waiting.is_empty(), needs_mark) {
                (false, _) => Due::Now,
                (true, true) => Due::At(clock::now() + self.mark_delay()),
                (true, false) => Due::Never,
            };
        }
    }

    fn mark_delay(&self) -> Duration {
        if self.inner.is_degraded.load(Ordering::Relaxed) { DEGRADED_MARK_DELAY } else { IDLE_MARK_DELAY }
    }

    /// Queues requests until a batch is due. Returns false if none ever will be.
    fn wait_until_due(&mut self, requests: &Receiver<WriteRequest>) -> bool {
        loop {
            let next = match self.due {
                Due::Now => return true,
                Due::At(at) => receive(requests, at.saturating_duration_since(clock::now())).ok(),
                Due::Never => requests.recv().ok(),
            };
            match next {
                Some(request) => self.enqueue(request),
                None => return self.due != Due::Never,
            }
        }
    }

    /// Takes requests without blocking, until a full batch waits.
    fn fill_batch(&mut self, requests: &Receiver<WriteRequest>) {
        let mut queued: usize = self.waiting.iter().map(|(r, _)| r.stored_bytes(&self.keys)).sum();
        while queued < BATCH_BYTES_MAX {
            let Ok(request) = requests.try_recv() else { break };
            queued += request.records.iter().map(|(r, _)| r.stored_bytes(&self.keys)).sum::<usize>();
            self.enqueue(request);
        }
    }

    /// Stops the log and fails every waiting and future request.
    fn fail(&mut self, why: &str, requests: &Receiver<WriteRequest>) {
        // After a failed sync, the kernel may have dropped the pages. A retry could report a false success.
        self.inner.fail(why);
        let waiting = self.waiting.drain(..).filter_map(|(_, queued)| queued.done);
        for done in waiting.chain(requests.iter().filter_map(|request| request.done)) {
            done(Err(StoreFailed(why.to_owned())));
        }
    }

    /// Writes and syncs one batch, publishes its records, then runs their completions in order.
    fn commit(&mut self) -> Result<(), String> {
        let (file, start) = self.inner.active_end(self.active);
        if self.inner.must_roll_for_key(self.active) {
            self.roll(start)?;
            return self.commit();
        }
        let is_idle = self.waiting.is_empty();
        let committed = self.committed_to_write();
        let batch = self.lay_out(start, committed);
        let is_full = batch.placed.is_empty() && !is_idle || self.buffer.is_empty();
        if is_full {
            if is_idle {
                return Ok(()); // a full segment takes no idle mark
            }
            self.roll(start)?;
            return self.commit();
        }
        assert!(u64::from(batch.end) <= self.inner.segment_bytes, "a batch stays within its segment");
        assert!((self.active, start) >= self.synced, "synced bytes are never written again");
        if let Err(why) = self.write_batch(&*file, start) {
            let failed = StoreFailed(why.clone());
            batch.placed.into_iter().filter_map(|p| p.tag.done).for_each(|done| done(Err(failed.clone())));
            return Err(why);
        }
        // From here on the batch is durable. Nobody may learn of it earlier (P2).
        self.heads.committed = committed;
        self.repeats_heads = false;
        self.salvage_reset = None;
        self.synced = (self.active, batch.end);
        // The state comes first, because whoever is told may read its record at once.
        for done in self.publish(batch) {
            done(Ok(()));
        }
        Ok(())
    }

    /// Writes and syncs the buffer at `start`, and times that.
    fn write_batch(&self, file: &dyn DiskFile, start: u32) -> Result<(), String> {
        self.inner.sync_timer().begin(clock::now());
        let delay_ms = self.inner.sync_delay_ms.load(Ordering::Relaxed);
        if delay_ms > 0 {
            self.inner.pause(Duration::from_millis(delay_ms));
        }
        let written = write_and_sync(file, &self.buffer, start);
        self.inner.sync_timer().end(clock::now());
        written
    }

    /// Returns the committed position that the log holds after the next batch.
    ///
    /// A position is never written ahead of its entry, because a crash between the two would leave
    /// it meaningless.
    fn committed_to_write(&self) -> Option<LogPosition> {
        let committed = self.inner.state().committed;
        committed.filter(|at| at.index.0 < self.heads.next).or(self.heads.committed)
    }

    /// Encodes the next batch into `buffer`, with as many waiting records as fit after `start`.
    fn lay_out(&mut self, start: u32, committed: Option<LogPosition>) -> Batch<QueuedRecord> {
        let mut opening = if self.repeats_heads { self.opening_records(start == 0) } else { Vec::new() };
        if committed != self.heads.committed
            && let Some(at) = committed
        {
            opening.push(Record { at, ..Record::of(Kind::Committed, Vec::new()) });
        }
        let size = self.inner.segment_bytes;
        batch::lay_out(&mut self.buffer, opening, &mut self.waiting, self.synced, &self.keys, start, size)
    }

    /// Enters a durable batch into the shared state. Returns its completions, which must run
    /// without the state lock.
    fn publish(&mut self, batch: Batch<QueuedRecord>) -> Vec<Completion> {
        let mut completions = Vec::new();
        let entries = batch.placed.iter().filter(|placed| placed.record.kind == Kind::Entry).count();
        let mut state = self.inner.state();
        state.synced = self.synced;
        state.load.add(entries as u64, self.buffer.len() as u64, clock::now());
        let segment = state.segments.get_mut(&self.active);
        if segment.map(|segment| std::mem::replace(&mut segment.end, batch.end)) == Some(0) {
            // A spare was used up, and the previous segment can go now.
            state.eraser.request_upkeep();
        }
        for Placed { record, location, tag } in batch.placed {
            self.heads.advance(&record);
            apply_effect(&mut state, &mut self.checkpoints, tag.effect, &record, location);
            completions.extend(tag.done);
        }
        state.evict();
        completions
    }

    /// Returns the records that let this segment be replayed without its predecessors.
    fn opening_records(&self, first_batch: bool) -> Vec<Record> {
        let mut records = Vec::new();
        if first_batch {
            let head = SegmentHead {
                cluster: self.inner.identity.cluster.clone(),
                node: self.inner.identity.node,
                previous: Some(self.synced).filter(|(id, _)| *id != self.active),
            };
            records.push(Record::of(Kind::SegmentHead, codec::encode(&head)));
            records.extend(self.salvage_reset.map(|reset| Record::of(Kind::Reset, codec::encode(&reset))));
        }
        if let Some(vote) = &self.heads.vote {
            records.push(Record::of(Kind::Vote, codec::encode(vote)));
        }
        if let Some(at) = self.heads.floor {
            records.push(Record { at, ..Record::of(Kind::Floor, Vec::new()) });
        }
        if let Some(at) = self.heads.committed {
            records.push(Record { at, ..Record::of(Kind::Committed, Vec::new()) });
        }
        if let Some(doubt) = self.inner.state().unresolved_doubt() {
            let again = SalvageReset { last: Some(doubt), ..SalvageReset::default() };
            records.push(Record::of(Kind::Reset, codec::encode(&again)));
        }
        let at = LogPosition { index: LogIndex(self.heads.next), ..LogPosition::default() };
        records.push(Record { at, ..Record::of(Kind::Truncate, Vec::new()) });
        records
    }

    /// Queues a request, without its copies of bodies that are no longer live. Replay would
    /// attribute such a copy to a newer entry at the same index.
    fn enqueue(&mut self, mut request: WriteRequest) {
        let due =
            if request.max_wait.is_zero() { Due::Now } else { Due::At(clock::now() + request.max_wait) };
        self.due = self.due.min(due);
        if request.records.iter().any(|(_, effect)| matches!(effect, WriteEffect::MovedBody(..))) {
            let state = self.inner.state();
            request.records.retain(|(record, effect)| match effect {
                WriteEffect::MovedBody(ticket, from) => state.is_body(record.at.index, *ticket, *from),
                _ => true,
            });
        }
        push_request(&mut self.waiting, request);
    }

    /// Takes a file for the next segment. On a full disk, waits until there is space or the log
    /// closes. Waiting is safe because no record has been written yet.
    fn take_segment_file(&self) -> std::io::Result<(u32, Arc<dyn DiskFile>)> {
        let mut logged = false;
        loop {
            let taken = self.inner.take_segment_file();
            let Err(error) = &taken else { return taken };
            if !is_disk_full(error) {
                return taken;
            }
            if !logged {
                tracing::error!("no room for another segment: the log waits until there is some");
                logged = true;
            }
            // Retry only when a whole segment fits: a failed attempt briefly takes the last blocks.
            loop {
                if self.inner.pause(SPACE_POLL_INTERVAL) {
                    return taken;
                }
                if self.inner.free_bytes() >= self.inner.segment_bytes {
                    break;
                }
            }
        }
    }

    /// Seals the active segment and opens the next. The new file is zeroed, synced and listed in
    /// the superblock before its first record.
    fn roll(&mut self, end: u32) -> Result<(), String> {
        let io = |e: std::io::Error| format!("opening a new segment: {e}");
        let (slot, file) = self.take_segment_file().map_err(io)?;
        let id = {
            let mut superblock = self.inner.superblock();
            superblock.contents.newest.0 += 1;
            let id = superblock.contents.newest;
            superblock.contents.segments.push((id, slot));
            superblock.ends.insert(self.active, end);
            superblock.store().map_err(|e| format!("superblock: {e}"))?;
            id
        };
        assert!(id > self.active, "replay reads the segments in the order of their ids");
        let mut state = self.inner.state();
        if let Some(old) = state.segments.get_mut(&self.active) {
            old.end = end;
        }
        assert!(state.segments.values().all(|it| it.slot != slot), "a file holds one segment");
        state.segments.insert(id, Segment::new(slot, file));
        drop(state);
        tracing::debug!(segment = id.0, "opened");
        self.active = id;
        self.keys = self.inner.options.keys.of_segment(id);
        self.repeats_heads = true;
        Ok(())
    }
}

fn write_and_sync(file: &dyn DiskFile, bytes: &[u8], offset: u32) -> Result<(), String> {
    file.write_at(bytes, offset as u64).map_err(|e| format!("writing {} bytes: {e}", bytes.len()))?;
    file.sync_data().map_err(|e| format!("fdatasync: {e}"))
}

/// Updates the state for a record that is now durable at `location`.
fn apply_effect(
    state: &mut LogState,
    checkpoints: &mut OpenCheckpoints,
    effect: WriteEffect,
    record: &Record,
    location: Location,
) {
    let at = record.at;
    match effect {
        WriteEffect::None => {}
        WriteEffect::Entry(ticket) => {
            state.unwritten_bytes -= (record.head.len() + record.body.len()) as u64;
            state.entry_written(at.index, ticket, location);
        }
        WriteEffect::Body(ticket) => state.body_written(at.index, ticket, location),
        WriteEffect::MovedBody(ticket, from) => state.body_moved(at.index, ticket, from, location),
        WriteEffect::MendedBody(ticket, mend) => state.body_mended(at.index, ticket, mend, location),
        WriteEffect::MovedRow { key, from } => {
            let crc = crc32fast::hash(&record.head);
            state.row_moved(key, from, RowPlace { location, crc, checkpoint: at.index.0 });
        }
        WriteEffect::Intent(named) => {
            if let Some(segment) = state.segments.get_mut(&location.segment) {
                segment.intents_for.insert(named);
            }
        }
        WriteEffect::Row { key, number } => {
            state.pending.insert(location.segment);
            let place = RowPlace { location, crc: crc32fast::hash(&record.head), checkpoint: number };
            state.row_written(key, place);
            checkpoints.entry(number).or_default().rows.push((key, place));
        }
        WriteEffect::Gone(keys) => {
            state.pending.insert(location.segment);
            if let Some(segment) = state.segments.get_mut(&location.segment) {
                segment.checkpoints.insert(at.index.0);
            }
            let gone = keys.into_iter().map(|k| (k, location.segment));
            checkpoints.entry(at.index.0).or_default().gone.extend(gone);
        }
        WriteEffect::GoneAgain(keys) => state.gone_again(keys, location.segment),
        WriteEffect::Table { number } => {
            state.pending.insert(location.segment);
            checkpoints.entry(number).or_default().tables.push(location.segment);
            if let Some(segment) = state.segments.get_mut(&location.segment) {
                segment.checkpoints.insert(number);
            }
        }
        WriteEffect::CheckpointEnd => {
            let OpenCheckpoint { rows, gone, mut tables } =
                checkpoints.remove(&at.index.0).unwrap_or_default();
            checkpoints.retain(|number, _| *number > at.index.0);
            tables.push(location.segment);
            state.checkpoint_complete(at.index.0, &rows, &gone, tables);
        }
    }
}

/// Queues the records of `request` and attaches its completion to the last one.
fn push_request(waiting: &mut VecDeque<(Record, QueuedRecord)>, request: WriteRequest) {
    let count = request.records.len();
    let mut done = request.done;
    waiting.reserve(count);
    for (n, (record, effect)) in request.records.into_iter().enumerate() {
        let done = if n + 1 == count { done.take() } else { None };
        waiting.push_back((record, QueuedRecord { effect, done }));
    }
    // A request without records is a barrier: it completes with the preceding record, or at once.
    if let Some(done) = done {
        match waiting.back_mut() {
            Some((_, tag)) if tag.done.is_none() => tag.done = Some(done),
            Some((_, tag)) => {
                let first = tag.done.take().expect("matched above");
                tag.done = Some(Box::new(move |result| {
                    first(result.clone());
                    done(result);
                }));
            }
            None => done(Ok(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Entry, open_for_test as open};
    use super::*;
    use crate::disk::sim::SimDisk;
    use crate::position::Term;
    use crate::threading::mpsc::channel;

    fn entry(term: u64, body: &'static [u8]) -> Entry {
        let at = LogPosition { term: Term(term), index: LogIndex(0) };
        Entry { at, head: "head".into(), body: body.into() }
    }

    /// The scrub rewrites a damaged body from memory just as its entry is truncated. The copy
    /// arrives after the replacing entry.
    #[test]
    fn p7_a_copy_that_comes_late_is_not_taken_for_another_entrys_body() {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        log.append(vec![entry(1, b"of the first leader")], Box::new(|_| {}));
        let (tell, told) = channel();
        log.append(vec![], Box::new(move |result| drop(tell.send(result))));
        told.recv().expect("told").expect("durable");
        let (ticket, place) = log.inner.state().bodies.get(&LogIndex(0)).expect("it is live");
        log.truncate_from(LogIndex(0));
        log.append(vec![entry(2, b"of the second leader")], Box::new(|_| {}));
        let Entry { at, body, .. } = entry(1, b"of the first leader");
        let copy = Record { kind: Kind::Body, at, head: Default::default(), body };
        let (tell, told) = channel();
        log.send(WriteRequest::new(
            vec![(copy, WriteEffect::MovedBody(ticket, place.expect("it is on disk")))],
            Some(Box::new(move |result| drop(tell.send(result)))),
        ));
        told.recv().expect("told").expect("durable");
        drop(log);
        let body = open(&disk).body(LogIndex(0));
        assert_eq!(body.ok().as_deref(), Some(&b"of the second leader"[..]));
    }
}
