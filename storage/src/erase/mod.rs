//! The eraser thread: overwrites dead bodies with zeros, recycles empty segments and keeps a zeroed
//! spare.
//!
//! A round syncs an intent to the log, overwrites the bodies, then syncs again. After a crash, the
//! next start repeats the intent and does not count its ranges as damage. Erasure never rewrites
//! headers or heads.
//!
//! | file | content |
//! | --- | --- |
//! | `schedule`, `calls` | when a round begins; what other threads ask for |
//! | `plan` | selection of the ranges for one round |
//! | `compact` | compaction of sparse segments |
//! | `summarize` | upkeep of the segments' summaries |

pub(crate) mod calls;
mod compact;
pub(crate) mod plan;
pub(crate) mod schedule;
mod summarize;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::clock;
use crate::codec::{self, DeletedKeys, Intent, SalvageReset};
use crate::log::request::{WriteEffect, WriteRequest};
use crate::log::shared::LogShared;
use crate::log::writer::IDLE_MARK_DELAY;
use crate::log::zeroing::Zeroing;
use crate::position::{LogIndex, LogPosition, SegmentId};
use crate::record::{Kind, Record};
use crate::threading::mpsc::{SyncSender, channel};
use compact::Compaction;
use plan::Range;
use schedule::Wake;
use summarize::Summarizer;

/// Pause between rounds while work is left, and the shortest time between two erasures.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Interval after which segments that could not be emptied or summarized are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Interval at which the superblock learns how far the log is synced. Also the eraser's longest sleep.
const SYNCED_END_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a [degraded](crate::Log::set_degraded) log.
const DEGRADED_SYNCED_END_INTERVAL: Duration = Duration::from_secs(1);

/// What is being moved.
#[derive(Default)]
struct CompactionProgress {
    current: Option<Compaction>,
    /// Segments that were looked at lately: what is left in them cannot be moved now.
    tried: BTreeSet<SegmentId>,
}

/// Bytes between two bodies up to which both are read ahead in one piece. Wider gaps would read
/// pages that are not overwritten.
const PREFETCH_GAP_BYTES_MAX: u32 = 4096;

/// Ranges that one intent record names at the most.
const INTENT_RANGES_MAX: usize = 50_000;

pub(crate) struct Eraser {
    pub(crate) inner: Arc<LogShared>,
    pub(crate) requests: SyncSender<WriteRequest>,
}

impl Eraser {
    /// Runs until the log closes or fails. `unused` are files found at the start in which no segment stands.
    pub(crate) fn run(self, unused: Vec<u32>) {
        if let Err(why) = self.run_rounds(unused) {
            self.inner.fail(&why);
        }
    }

    fn run_rounds(&self, unused: Vec<u32>) -> Result<(), String> {
        self.inner.adopt(unused).map_err(|e| format!("zeroing a spare segment: {e}"))?;
        let mut progress = CompactionProgress::default();
        let mut summarizer = Summarizer::default();
        let mut end_stored_at = clock::now();
        let mut retry_at = end_stored_at + RETRY_INTERVAL;
        let mut erase_from = end_stored_at;
        let mut has_more = true;
        loop {
            self.inner.fill_pool();
            // A nearly full disk gets no delay, and nothing announces the room that others make.
            let has_room = self.inner.has_spare_room();
            let delay = if has_room { self.inner.erase_delay() } else { Duration::ZERO };
            let upkeep_at = if has_more || !has_room {
                clock::now() + ROUND_PAUSE
            } else {
                end_stored_at + self.synced_end_interval()
            };
            let wake = self.inner.wait_for_work(delay, erase_from, upkeep_at);
            match wake {
                Wake::Failed => return Ok(()),
                Wake::Closed => return self.erase(Duration::ZERO, &mut end_stored_at),
                Wake::Erasure | Wake::Upkeep => {}
            }
            // Segments that empty during this round wait for the next, so that room comes back
            // even if bodies never stop dying.
            let idle: BTreeSet<SegmentId> = self.inner.state().idle_segments().map(|(id, _)| *id).collect();
            if wake == Wake::Erasure || !idle.is_empty() {
                // An idle segment may hold the only record of a truncation, so its bodies go first.
                self.erase(if idle.is_empty() { delay } else { Duration::ZERO }, &mut end_stored_at)?;
                self.recycle(&idle)?;
                erase_from = clock::now() + ROUND_PAUSE;
            }
            if clock::now() >= retry_at {
                progress.tried.clear();
                summarizer.tried.clear();
                retry_at = clock::now() + RETRY_INTERVAL;
            }
            // Compaction may wait for a busy writer, and nothing announces the end of its load.
            has_more = self.inner.state().load.is_high(clock::now());
            has_more |= self.compact(&mut progress)?;
            self.store_synced_end(&mut end_stored_at)?;
            has_more |= summarizer.round(&self.inner, &|| self.sync_everything())?;
            has_more |= self.inner.state().idle_segments().next().is_some();
            self.request_roll_for_key();
        }
    }

    /// Has the writer leave a segment of another key, which it does with the next batch: there may be none for long.
    fn request_roll_for_key(&self) {
        let active = self.inner.state().segments.last_key_value().map(|(id, _)| *id);
        if active.is_some_and(|id| self.inner.must_roll_for_key(id)) {
            // If the log has closed nobody reads it any more.
            drop(self.requests.send(WriteRequest::new(Vec::new(), None)));
        }
    }

    /// Writes records through the one writer and waits until they are durable.
    fn write(&self, records: Vec<(Record, WriteEffect)>) -> Result<(), String> {
        self.write_within(Duration::ZERO, records)
    }

    /// Like [`Eraser::write`], but the records wait up to `max_wait` for a batch to join.
    fn write_within(&self, max_wait: Duration, records: Vec<(Record, WriteEffect)>) -> Result<(), String> {
        let (sender, receiver) = channel();
        let done = Box::new(move |result| drop(sender.send(result)));
        self.requests
            .send(WriteRequest { records, done: Some(done), max_wait })
            .map_err(|_| "the log has closed")?;
        match receiver.recv() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(e.to_string()),
            Err(_) => Err("the log has closed".into()),
        }
    }

    /// Waits until all earlier requests are durable, and records that in the superblock.
    fn sync_everything(&self) -> Result<(), String> {
        self.write(Vec::new())?;
        self.inner.store_synced_end().map_err(|e| format!("superblock: {e}"))
    }

    /// Overwrites the unreadable `holes` that a salvage found, which may hold mail, and ends the salvage.
    ///
    /// Until that is durable the next start salvages again, so nothing may be acknowledged meanwhile.
    pub(crate) fn end_salvage(&self, holes: &[(SegmentId, u32, u32)]) -> Result<(), String> {
        // The first batch carries the salvage's reset, which must be durable before any hole is zeroed.
        self.write(vec![(
            Record::of(Kind::Reset, codec::encode(&SalvageReset::default())),
            WriteEffect::None,
        )])?;
        for (id, from, to) in holes {
            let Some(file) = self.inner.state().segments.get(id).map(|s| s.file.clone()) else { continue };
            overwrite(&*file, &[(*from, to - from)])
                .map_err(|e| format!("overwriting what cannot be read in segment {id}: {e}"))?;
        }
        self.inner.end_pending(|pending| pending.void_but.is_some()).map_err(|e| format!("superblock: {e}"))
    }

    fn synced_end_interval(&self) -> Duration {
        if self.inner.is_degraded.load(Ordering::Relaxed) {
            DEGRADED_SYNCED_END_INTERVAL
        } else {
            SYNCED_END_INTERVAL
        }
    }

    /// Records in the superblock how far the log is synced, if that is due.
    fn store_synced_end(&self, end_stored_at: &mut Instant) -> Result<(), String> {
        let now = clock::now();
        if now < *end_stored_at + self.synced_end_interval() {
            return Ok(());
        }
        *end_stored_at = now;
        self.inner.store_synced_end().map_err(|e| format!("superblock: {e}"))
    }

    /// Overwrites the bodies that are dead by now. Unless that is urgent, their intent waits for a
    /// batch until the oldest has been dead for twice `delay`.
    fn erase(&self, mut delay: Duration, end_stored_at: &mut Instant) -> Result<(), String> {
        let mut count = self.inner.state().dying.len();
        while count > 0 {
            self.store_synced_end(end_stored_at)?;
            let (taken, ranges) = {
                let mut state = self.inner.state();
                if state.is_erasure_urgent() {
                    delay = Duration::ZERO;
                }
                state.eraser.intent_waits = !delay.is_zero();
                let (taken, ranges) = state.take_dying(count);
                for dying in &taken {
                    let live = state.bodies.get(&dying.index).and_then(|(_, location)| location);
                    assert!(live != Some(dying.location), "a live body is never erased");
                }
                (taken, ranges)
            };
            let Some(oldest) = taken.first() else { return Ok(()) };
            count -= taken.len();
            let max_wait = (oldest.since + 2 * delay).saturating_duration_since(clock::now());
            // The intent must be durable first, or a start would take the zeros for damage.
            self.write_within(max_wait, intents(&ranges))?;
            self.inner.state().eraser.intent_waits = false;
            for (id, list) in &ranges {
                let Some(slot) = self.inner.state().segments.get(id).map(|s| s.slot) else { continue };
                // The kernel reports an error once to each descriptor, so the writer's is not used here.
                let overwritten = self.inner.open_segment_file(slot).and_then(|file| overwrite(&*file, list));
                overwritten.map_err(|e| format!("erasing in segment {id}: {e}"))?;
            }
            self.record_round_synced();
            let now = clock::now();
            let mut erased: BTreeMap<LogIndex, Duration> = BTreeMap::new();
            for dying in &taken {
                let lag = now.saturating_duration_since(dying.since);
                erased.entry(dying.index).and_modify(|longest| *longest = lag.max(*longest)).or_insert(lag);
            }
            let mut emptied = Vec::new();
            {
                let mut state = self.inner.state();
                state.being_erased = 0;
                // One that was moved lives on in another place, or dies there later.
                let span = erased.keys().next().copied()..=erased.keys().next_back().copied();
                for dying in state.dying.iter().filter(|dying| span.contains(&Some(dying.index))) {
                    erased.remove(&dying.index);
                }
                erased.retain(|index, _| !state.bodies.contains_key(index));
                for dying in &taken {
                    state.body_erased(dying);
                }
                let active = state.segments.keys().next_back().copied();
                for (id, list) in ranges {
                    let Some(segment) = state.segments.get_mut(&id) else { continue };
                    segment.erased.extend(list);
                    plan::merge(&mut segment.erased);
                    if segment.live_body_bytes == 0 && Some(id) != active {
                        emptied.push(segment.file.clone());
                    }
                }
            }
            // Their zeros would fill the page cache until the segments are recycled.
            emptied.iter().for_each(|file| file.evict());
            // An erasure is reported last, because a receipt says that the zeros are on the disk.
            let erased: Vec<(LogIndex, Duration)> = erased.into_iter().collect();
            (self.inner.options.on_erased)(&erased);
        }
        Ok(())
    }

    /// Records that no start need repeat the erasures so far. Nobody waits for this, so it joins any batch.
    fn record_round_synced(&self) {
        let records = vec![(Record::of(Kind::Intent, codec::encode(&Intent::none())), WriteEffect::None)];
        // If the log has closed nobody reads it any more.
        drop(self.requests.send(WriteRequest { records, done: None, max_wait: IDLE_MARK_DELAY }));
    }

    /// Moves the next records out of a mostly dead segment. Returns false if there is no such segment.
    fn compact(&self, progress: &mut CompactionProgress) -> Result<bool, String> {
        if progress.current.is_none() {
            let begun = Compaction::begin(&self.inner, &progress.tried);
            progress.current = begun.map_err(|e| format!("reading a sparse segment: {e}"))?;
        }
        let Some(compaction) = &mut progress.current else { return Ok(false) };
        let room = self.inner.room_to_move();
        if !self.inner.state().fits(compaction.segment(), room) {
            // Others have taken the room meanwhile: another one may fit.
            progress.current = None;
            return Ok(true);
        }
        let copies = compaction
            .next(&self.inner)
            .map_err(|e| format!("moving records out of segment {}: {e}", compaction.segment()))?;
        if copies.is_empty() {
            progress.tried.insert(compaction.segment());
            progress.current = None;
            return Ok(true);
        }
        self.write(copies).map(|()| true)
    }

    /// Recycles those of `segments` in which nothing is live.
    ///
    /// Their erase intents and deleted keys may concern other segments, so those are written again first.
    fn recycle(&self, segments: &BTreeSet<SegmentId>) -> Result<(), String> {
        let mut repeated = Vec::new();
        let mut empty = Vec::new();
        {
            let state = self.inner.state();
            for (id, segment) in state.idle_segments().filter(|(id, _)| segments.contains(id)) {
                empty.push(*id);
                for named in segment.intents_for.iter().filter(|named| *named != id) {
                    if let Some(other) = state.segments.get(named) {
                        repeated.extend(intents(&BTreeMap::from([(*named, other.erased.clone())])));
                    }
                }
                let keys: Vec<u128> =
                    segment.gone_keys.iter().filter(|k| state.gone.get(k) == Some(*id)).collect();
                for keys in keys.chunks(10_000) {
                    let head = codec::encode(&DeletedKeys { keys: keys.to_vec() });
                    // Rows up to the newest complete checkpoint are meant: a later one may bring a key again.
                    let at = LogPosition { index: LogIndex(state.complete), ..LogPosition::default() };
                    let record = Record { at, ..Record::of(Kind::Gone, head) };
                    repeated.push((record, WriteEffect::GoneAgain(keys.to_vec())));
                }
            }
        }
        if empty.is_empty() {
            return Ok(());
        }
        // All that is said again was overwritten long ago.
        repeated.push((Record::of(Kind::Intent, codec::encode(&Intent::none())), WriteEffect::None));
        // This also waits for the floor or the truncation that has emptied the segments.
        self.write(repeated)?;
        for id in empty {
            let io = |e: std::io::Error| format!("recycling segment {id}: {e}");
            // The superblock forgets the segment before its file is zeroed, or a start would find it damaged.
            if let Some(segment) = self.inner.retire(id).map_err(io)? {
                assert_eq!(segment.live_body_bytes, 0, "a segment with a live body is never recycled");
                tracing::debug!(segment = id.0, "recycled");
                let zeroing = Zeroing::of(&segment);
                self.inner
                    .recycle_file(segment.slot, segment.file, zeroing, segment.other_key)
                    .map_err(io)?;
            }
        }
        Ok(())
    }
}

fn intents(ranges: &BTreeMap<SegmentId, Vec<Range>>) -> Vec<(Record, WriteEffect)> {
    let mut records = Vec::new();
    for (segment, list) in ranges {
        for part in list.chunks(INTENT_RANGES_MAX) {
            let intent = Intent { segment: *segment, ranges: part.to_vec() };
            records.push((Record::of(Kind::Intent, codec::encode(&intent)), WriteEffect::Intent(*segment)));
        }
    }
    records
}

/// Overwrites ranges with zeros and syncs.
pub(crate) fn overwrite(file: &dyn crate::disk::DiskFile, ranges: &[Range]) -> std::io::Result<()> {
    debug_assert!(ranges.is_sorted(), "they are read ahead in runs");
    let longest = ranges.iter().map(|(_, len)| *len).max().unwrap_or(0);
    let zeros = vec![0; longest as usize];
    // Writing part of a page that is not cached first reads it, one page at a time.
    for run in ranges.chunk_by(|(start, len), (next, _)| *next <= start + len + PREFETCH_GAP_BYTES_MAX) {
        let (from, _) = run[0];
        let (last, len) = run[run.len() - 1];
        file.prefetch(from.into(), u64::from(last + len));
    }
    for (start, len) in ranges {
        file.write_at(&zeros[..*len as usize], *start as u64)?;
    }
    file.sync_data()
}
