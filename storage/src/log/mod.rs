//! The log of one node and its handle, [`Log`].
//!
//! Appends, votes, truncations and purges pass through one queue to one writer thread, which keeps
//! their order. An entry is readable when [`Log::append`] returns and durable when its completion
//! runs. A crash keeps all completed entries, and possibly some later ones.
//!
//! | file | content |
//! | --- | --- |
//! | `shared`, `state`, `row_state` | settings, locks and in-memory state |
//! | `request`, `writer`, `batch`, `heads` | group commit |
//! | `checkpoint` | writing checkpoints |
//! | `reader`, `record_io` | verified reads |
//! | `segment`, `superblock`, `summary` | files of the data directory |
//! | `load` | the writer's load, to which background work gives way |
//! | `zeroing` | clearing spare segments in the background |
//! | `open`, `salvage` | start from an intact or a damaged directory |
//! | `recovery`, `folding`, `scan` | first step of a start: parse one segment, summarize it, classify the faults of all |
//! | `replay`, `replay_rows`, `opened` | last steps of a start: rebuild the state, update the superblock |
//! | `folder` | a log that is set aside |
//! | `dump`, `forensics`, `offline` | read-only inspection |

mod batch;
mod checkpoint;
pub mod dump;
pub mod folder;
mod folding;
pub mod forensics;
mod heads;
pub(crate) mod load;
pub mod offline;
mod open;
mod opened;
mod reader;
pub(crate) mod record_io;
pub mod recovery;
mod replay;
mod replay_rows;
pub(crate) mod request;
mod row_state;
mod salvage;
pub(crate) mod scan;
mod segment;
pub(crate) mod shared;
pub(crate) mod state;
pub(crate) mod summary;
mod superblock;
mod sync_timer;
pub(crate) mod writer;
pub(crate) mod zeroing;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::codec::{self, SalvageReset, Vote};
use crate::disk::Disk;
use crate::encryption::{KeyId, Keyring};
use crate::erase::Eraser;
use crate::error::{OpenError, StoreFailed};
use crate::limits::{HEAD_BYTES_MAX, WRITER_QUEUE_MAX};
use crate::packed::PackedMap;
use crate::position::{LogIndex, LogPosition, Term};
use crate::record::{Kind, Record};
use crate::scrub::Scrubber;
use crate::threading::mpsc::{SyncSender, channel, sync_channel};
use crate::threading::thread;
use opened::{Hole, OpenedLog};
use request::{WriteEffect, WriteRequest};
use shared::LogShared;
use writer::Writer;

pub use checkpoint::{Checkpoint, Replacement};
pub use open::{StoreReport, survey};
pub use replay::Recovered;
pub use replay_rows::RecoveredCheckpoint;
pub use request::Completion;
pub use segment::SpaceReport;
pub use shared::{Identity, OnErased, Options, ScrubReport};
pub use state::Entry;

/// Bodies checked under one lock of the state.
const SWEEP_BODIES: usize = 1000;

/// Indexes of bodies.
pub type BodySet = PackedMap<LogIndex, ()>;

/// A body that is damaged on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostBody {
    /// Index of the body's entry.
    pub index: LogIndex,
    /// Length in bytes.
    pub bytes: u32,
    /// CRC-32 of the original body, if its record header is readable.
    pub crc: Option<u32>,
}

/// A node's log. Dropping it completes queued requests and erasures, and stops its threads.
pub struct Log {
    inner: Arc<LogShared>,
    requests: Option<SyncSender<WriteRequest>>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Log {
    /// Opens the log of `identity`, or creates it if the directory is empty.
    ///
    /// # Errors
    /// [`OpenError`] names the fault and the remedy. The log is unchanged, except that a torn tail
    /// may have been cut.
    pub fn open(
        disk: Arc<dyn Disk>,
        identity: Identity,
        options: Options,
    ) -> Result<(Log, Recovered), OpenError> {
        let opened = open::open(&*disk, &identity, &options)?;
        Log::start(disk, identity, options, opened)
    }

    /// Opens a log that [`Log::open`] found damaged, keeping only the bodies up to
    /// `reset.void_but`. Returns once the salvage is durable.
    ///
    /// # Errors
    /// [`OpenError`]. If the directory was already changed, the next open resumes with the same
    /// reset.
    pub fn salvage(
        disk: Arc<dyn Disk>,
        identity: Identity,
        options: Options,
        reset: SalvageReset,
    ) -> Result<(Log, Recovered), OpenError> {
        let reset = SalvageReset { void_but: Some(reset.void_but.unwrap_or_default()), ..reset };
        let opened = salvage::salvage(&*disk, &identity, &options, &reset)?;
        Log::start(disk, identity, options, opened)
    }

    fn start(
        disk: Arc<dyn Disk>,
        identity: Identity,
        options: Options,
        mut opened: OpenedLog,
    ) -> Result<(Log, Recovered), OpenError> {
        opened.state.synced = opened.synced;
        let inner = Arc::new(LogShared::new(
            disk,
            identity,
            options,
            opened.state,
            opened.superblock,
            opened.next_slot,
        ));
        let (requests, receiver) = sync_channel(WRITER_QUEUE_MAX);
        let reset = opened.salvage.as_ref().map(|(reset, _)| *reset);
        let writer = Writer::new(inner.clone(), opened.heads, opened.synced, reset);
        let spawn = |name: &str, run: Box<dyn FnOnce() + Send>| {
            thread::Builder::new()
                .name(name.into())
                .spawn(run)
                .map_err(|error| OpenError::Io { what: format!("starting thread {name}"), error })
        };
        let writer = spawn("log-writer", Box::new(move || writer.run(receiver)))?;
        // Declared first to drop last: it joins the writer, which runs until all senders are gone.
        let mut log = Log { inner: inner.clone(), requests: Some(requests.clone()), threads: vec![writer] };
        let eraser = Eraser { inner: inner.clone(), requests: requests.clone() };
        let scrubber = Scrubber { inner, requests };
        if let Some((reset, unreadable)) = opened.salvage {
            log.finish_salvage(&eraser, reset, &unreadable).map_err(|why| OpenError::Io {
                what: "salvaging a damaged log".into(),
                error: std::io::Error::other(why),
            })?;
        }
        let eraser = spawn("log-eraser", Box::new(move || eraser.run(opened.unused_slots)))?;
        let scrubber = spawn("log-scrub", Box::new(move || scrubber.run()))?;
        log.threads.splice(0..0, [scrubber, eraser]);
        Ok((log, opened.recovered))
    }

    /// Makes `reset` durable, then overwrites the `unreadable` ranges.
    fn finish_salvage(
        &self,
        eraser: &Eraser,
        reset: SalvageReset,
        unreadable: &[Hole],
    ) -> Result<(), String> {
        // Any record will do: the writer opens its first batch with the full reset.
        let (sender, receiver) = channel();
        let repeated = SalvageReset { void_but: None, ..reset };
        self.record_reset(repeated, Box::new(move |result| drop(sender.send(result))));
        receiver.recv().map_err(|_| "the log has closed")?.map_err(|StoreFailed(why)| why)?;
        eraser.end_salvage(unreadable)
    }

    fn send(&self, request: WriteRequest) {
        let Some(requests) = &self.requests else { return };
        if let Err(refused) = requests.send(request) {
            let why = self.inner.state().failed.clone().unwrap_or_else(|| "closed".into());
            refused.0.done.into_iter().for_each(|done| done(Err(StoreFailed(why.clone()))));
        }
    }

    /// Appends entries that follow the last one without a hole. They are readable at once.
    ///
    /// Head and body must be within [`crate::limits`]; the caller checks.
    pub fn append(&self, entries: Vec<Entry>, done: Completion) {
        let mut records = Vec::with_capacity(entries.len());
        {
            let mut state = self.inner.state();
            for entry in entries {
                assert!(entry.head.len() <= HEAD_BYTES_MAX, "no start could read such a record");
                let ticket = state.push(&entry);
                let Entry { at, head, body } = entry;
                records.push((Record { kind: Kind::Entry, at, head, body }, WriteEffect::Entry(ticket)));
            }
        }
        self.send(WriteRequest::new(records, Some(done)));
    }

    /// Records a vote. `done` runs once the vote is durable.
    pub fn save_vote(&self, vote: Vote, done: Completion) {
        let inner = self.inner.clone();
        let done: Completion = Box::new(move |result| {
            if result.is_ok() {
                inner.state().vote = Some(vote);
            }
            done(result);
        });
        let record = Record::of(Kind::Vote, codec::encode(&vote));
        self.send(WriteRequest::new(vec![(record, WriteEffect::None)], Some(done)));
    }

    /// Records this node's possible losses and its new vote. `done` runs once both are durable.
    pub fn record_reset(&self, reset: SalvageReset, done: Completion) {
        let inner = self.inner.clone();
        let done: Completion = Box::new(move |result| {
            if result.is_ok() {
                let mut state = inner.state();
                state.may_have_acknowledged = state.may_have_acknowledged.max(reset.last);
                state.vote = reset.vote.or(state.vote);
            }
            done(result);
        });
        let record = Record::of(Kind::Reset, codec::encode(&reset));
        self.send(WriteRequest::new(vec![(record, WriteEffect::None)], Some(done)));
    }

    /// Clears [`Recovered::ambiguous_tail`] for later opens. Call it after recording the entries
    /// that the tail may have held.
    ///
    /// # Errors
    /// If the superblock cannot be written.
    pub fn end_ambiguity(&self) -> std::io::Result<()> {
        self.inner.end_pending(|pending| pending.void_but.is_none())
    }

    /// Sets the committed position. The next batch writes it; there is no completion.
    pub fn save_committed(&self, at: LogPosition) {
        self.inner.state().committed = Some(at);
    }

    /// Removes all entries from `from` on. Returns once the truncation is queued.
    pub fn truncate_from(&self, from: LogIndex) {
        // Queue before changing the state, so that no consequence of the truncation is written
        // first.
        let at = LogPosition { index: from, ..LogPosition::default() };
        let record = Record { at, ..Record::of(Kind::Truncate, Vec::new()) };
        self.send(WriteRequest::new(vec![(record, WriteEffect::None)], None));
        self.inner.state().truncate_from(from);
    }

    /// Purges the entries up to `floor`. Their live bodies stay.
    pub fn purge(&self, floor: LogPosition) {
        let record = Record { at: floor, ..Record::of(Kind::Floor, Vec::new()) };
        self.send(WriteRequest::new(vec![(record, WriteEffect::None)], None));
        self.inner.state().purge(floor);
    }

    /// Stores a body fetched from another node, under the index of its entry.
    pub fn store_body(&self, at: LogPosition, body: Bytes, done: Completion) {
        let ticket = {
            let mut state = self.inner.state();
            state.mark_body_dead(at.index);
            state.next_ticket += 1;
            let ticket = state.next_ticket;
            state.bodies.insert(at.index, (ticket, None));
            ticket
        };
        let record = Record { kind: Kind::Body, at, head: Bytes::new(), body };
        self.send(WriteRequest::new(vec![(record, WriteEffect::Body(ticket))], Some(done)));
    }

    /// Stores a replacement for a lost or missing body. The caller has verified its bytes.
    ///
    /// The body counts as lost until it is durable. It is discarded if [`Log::erase`] was called
    /// meanwhile.
    pub fn mend_body(&self, index: LogIndex, body: Bytes, done: Completion) {
        let (at, ticket, mend) = {
            let mut state = self.inner.state();
            let lost = state.lost.get(&index).map(|(place, _)| *place);
            // Reuse the term and ticket of the entry at `index` if the body belongs to that entry.
            let own = state.slot(index).map(|slot| (slot.term, slot.ticket, slot.location));
            let own = own.filter(|(_, _, place)| lost.is_none() || *place == lost);
            state.next_ticket += 1;
            let mend = state.next_ticket;
            state.mending.insert(index, mend);
            let (term, ticket) = own.map_or((Term::default(), mend), |(term, ticket, _)| (term, ticket));
            (LogPosition { term, index }, ticket, mend)
        };
        let record = Record { kind: Kind::Body, at, head: Bytes::new(), body };
        self.send(WriteRequest::new(vec![(record, WriteEffect::MendedBody(ticket, mend))], Some(done)));
    }

    /// Marks a body as dead. The eraser overwrites it within [`Options::erase_within`].
    pub fn erase(&self, index: LogIndex) {
        self.inner.state().mark_body_dead(index);
    }

    /// Erases every body up to `applied` that is not in `live`, and returns their count.
    ///
    /// A restarted node calls this before serving, because it may have missed their settlement.
    pub fn erase_all_but(&self, live: &BodySet, applied: LogIndex) -> usize {
        let mut after = None;
        let mut count = 0;
        loop {
            let mut state = self.inner.state();
            let stored = state.bodies.after(after).map(|(index, _)| index);
            let step: Vec<LogIndex> =
                stored.take_while(|index| *index <= applied).take(SWEEP_BODIES).collect();
            let Some(last) = step.last() else { break };
            after = Some(*last);
            for index in step.into_iter().filter(|index| !live.contains_key(index)) {
                state.mark_body_dead(index);
                count += 1;
            }
        }
        self.hurry_erasure();
        count
    }

    /// Has the dead bodies overwritten without the usual delay, for a caller that waits for that.
    pub fn hurry_erasure(&self) {
        let intent_waits = {
            let mut state = self.inner.state();
            state.await_erasure();
            // The flag stays, because this request may reach the writer before the intent does.
            state.eraser.intent_waits
        };
        if let Some(requests) = self.requests.as_ref().filter(|_| intent_waits) {
            // A full queue begins a batch too.
            drop(requests.try_send(WriteRequest::new(Vec::new(), None)));
        }
    }

    /// Tells whether the cluster lacks a copy of the newest entries. A degraded log spends syncs to
    /// record its end early: if it took damage for a torn write, two nodes would lack those entries.
    pub fn set_degraded(&self, is_degraded: bool) {
        if self.inner.is_degraded.swap(is_degraded, Ordering::Relaxed) != is_degraded {
            self.inner.state().eraser.request_upkeep();
        }
    }

    /// Records in the superblock that the log is synced up to all earlier requests, so that the next
    /// start takes no damage among them for a torn write. For a process that ends without a drop.
    pub fn record_end(&self, done: Completion) {
        let inner = self.inner.clone();
        let store = move || inner.store_synced_end().map_err(|e| StoreFailed(format!("superblock: {e}")));
        let done: Completion = Box::new(move |result| done(result.and_then(|()| store())));
        self.send(WriteRequest::new(Vec::new(), Some(done)));
    }

    /// Counts the dead bodies that are not yet overwritten.
    pub fn erase_backlog(&self) -> usize {
        let state = self.inner.state();
        state.dying.len() + state.being_erased
    }

    /// Lists the damaged bodies. [`Log::mend_body`] replaces one; [`Log::erase`] discards one.
    pub fn lost(&self) -> Vec<LostBody> {
        let state = self.inner.state();
        let lost = state.lost.iter();
        lost.map(|(index, (location, crc))| LostBody { index: *index, bytes: location.body_bytes, crc: *crc })
            .collect()
    }

    /// Returns the progress of the scrub.
    pub fn scrubbed(&self) -> ScrubReport {
        self.inner.scrubbed().clone()
    }

    /// Describes the location of a lost body for operators.
    pub fn lost_place(&self, index: LogIndex) -> Option<String> {
        self.inner.state().lost.get(&index).map(|(location, _)| location.to_string())
    }

    /// Returns the highest position that this node may have acknowledged but lacks. Meanwhile the
    /// node must neither campaign nor vote for a shorter log.
    pub fn doubt(&self) -> Option<LogPosition> {
        self.inner.state().unresolved_doubt()
    }

    /// Returns the last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.inner.state().vote
    }

    /// Returns the committed position if the log holds exactly that entry. The position may have
    /// been saved ahead of its entry.
    pub fn committed(&self) -> Option<LogPosition> {
        let state = self.inner.state();
        state.committed.filter(|at| state.has(*at))
    }

    /// The last purged position.
    pub fn floor(&self) -> Option<LogPosition> {
        self.inner.state().floor
    }

    /// The last entry's position, or the floor.
    pub fn last(&self) -> Option<LogPosition> {
        self.inner.state().last()
    }

    /// Bytes of appended entries that are not yet durable. They stay in memory without bound, so
    /// callers must apply backpressure.
    pub fn unwritten_bytes(&self) -> u64 {
        self.inner.state().unwritten_bytes
    }

    /// True if the entry at `index` is durable, or was when it was purged.
    pub fn is_written(&self, index: LogIndex) -> bool {
        let state = self.inner.state();
        state.last().is_some_and(|last| last.index >= index)
            && state.slot(index).is_none_or(|slot| slot.location.is_some())
    }

    /// True if this node holds a live body for `index`.
    pub fn has_body(&self, index: LogIndex) -> bool {
        self.inner.state().bodies.contains_key(&index)
    }

    /// Size of a segment in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.inner.segment_bytes
    }

    /// Free bytes on the file system, spare segments included.
    pub fn free_bytes(&self) -> u64 {
        self.inner.free_bytes()
    }

    /// True if over half a segment can be written, even if only into the open one.
    pub fn has_half_a_segment(&self) -> bool {
        let reports_full = self.inner.reports_full.load(Ordering::Relaxed);
        !reports_full && self.inner.room_to_move() >= self.inner.segment_bytes / 2
    }

    /// True while so many entries arrive that background work should wait.
    pub(crate) fn is_busy(&self) -> bool {
        self.inner.state().load.is_busy(crate::clock::now())
    }

    #[cfg(test)]
    pub(crate) fn set_load(&self, load: load::WriteLoad) {
        self.inner.state().load = load;
    }

    /// Starts or stops reporting no free space, for drills. Writes still succeed.
    pub fn set_disk_full(&self, is_full: bool) {
        self.inner.reports_full.store(is_full, Ordering::Relaxed);
    }

    /// Adds `delay` to each sync of a batch, for drills.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.inner.sync_delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns the time that the last batch took to write and sync, or the current one if that is longer.
    pub fn sync_time(&self) -> Duration {
        self.inner.sync_timer().time(crate::clock::now())
    }

    /// Returns the body of the encrypted record that begins `bytes`, if this log's keys open it.
    pub fn decrypt_found(&self, bytes: &[u8]) -> Option<Bytes> {
        crate::record::decrypt_found(bytes, &self.inner.options.keys)
    }

    /// The at-rest key that encrypts new records.
    pub fn active_key(&self) -> Option<KeyId> {
        self.inner.options.keys.active_key()
    }

    /// All at-rest keys.
    pub fn keys(&self) -> &Keyring {
        &self.inner.options.keys
    }

    /// Reports free, held and live bytes.
    pub fn space(&self) -> SpaceReport {
        self.inner.space()
    }

    /// Checks the invariants of the in-memory state. For tests.
    pub fn check(&self) {
        self.inner.state().check();
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.inner.close();
        self.hurry_erasure();
        self.requests = None;
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the log panicked");
            }
        }
        if self.inner.state().failed.is_none()
            && let Err(error) = self.inner.store_synced_end()
        {
            tracing::warn!(%error, "the superblock does not say where the log ends");
        }
    }
}

/// Opens a log on a simulated disk, without compaction or scrub.
#[cfg(test)]
pub(crate) fn open_for_test(disk: &crate::disk::sim::SimDisk) -> Log {
    let options = Options {
        segment_bytes: crate::limits::SEGMENT_BYTES_MIN,
        move_below_percent: 0,
        keys: Default::default(),
        erase_within: std::time::Duration::from_secs(1),
        scrub_bytes_per_second: 0,
        scrub_interval: Default::default(),
        full_read_bytes_max: u64::MAX,
        on_erased: Arc::new(|_| {}),
        on_failure: Arc::new(|_| {}),
    };
    let identity = Identity { cluster: "c".into(), node: 1 };
    Log::open(Arc::new(disk.clone()), identity, options).expect("nothing but what a crash leaves").0
}
