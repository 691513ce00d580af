//! Scans all segments and classifies each fault: torn tail, new damage, or damage already salvaged.

use std::collections::BTreeMap;

use super::folding::Folding;
use super::recovery::{self, FoundRecord, Scan, TailVerdict, decode};
use super::state::{LogState, Segment};
use super::summary::{Locations, Summary};
use super::superblock::{SuperblockContents, SyncedEnds};
use crate::codec::{self, Intent, SalvageReset, SegmentHead, Vote};
use crate::disk::{Disk, DiskFile};
use crate::encryption::{Keyring, SegmentKeys};
use crate::erase::plan;
use crate::error::{Damage, OpenError};
use crate::limits::{BLOCK_BYTES, SCRUB_WINDOW_BYTES};
use crate::position::{LogIndex, SegmentId};
use crate::record::{Invalid, Kind, VERSION};

/// Bytes of a segment that a start reads at once.
const READ_STEP_BYTES: usize = 256 << 10;
/// Granularity in bytes of the search for unreadable ranges.
const UNREADABLE_STEP_BYTES: usize = BLOCK_BYTES as usize;

/// The records of all segments in order, and the faults found among them.
pub(super) struct Scanned {
    pub(super) records: Vec<FoundRecord>,
    /// The bodies and rows of the segments that a summary stands for. `records` has their other records.
    pub(super) summaries: Vec<Locations>,
    /// End of the log: the newest segment and its next free block.
    pub(super) end: (SegmentId, u32),
    /// Position up to which the log is known to be synced.
    pub(super) mark: (SegmentId, u32),
    /// A torn or ambiguous tail to be zeroed.
    pub(super) cut: Option<(SegmentId, u32)>,
    pub(super) ambiguous: bool,
    /// Ranges to erase again. Includes the newest intents even if they read as zeros, because those
    /// zeros may exist only in the page cache.
    pub(super) redo: BTreeMap<SegmentId, Vec<plan::Range>>,
    /// Damage since the last salvage.
    pub(super) damage: Damage,
    /// Ranges without a readable record.
    pub(super) holes: Vec<(SegmentId, u32, u32)>,
    /// Indexes of bodies that are damaged and not covered by an erase intent.
    pub(super) lost: Vec<LogIndex>,
}

impl Scanned {
    /// Fails if the log needs a salvage.
    pub(super) fn check(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        if self.damage.count == 0 {
            return Ok(());
        }
        let mut damage = self.damage_report();
        damage.places.iter_mut().for_each(|place| *place = format!("{}: {place}", disk.name()));
        Err(OpenError::Lost(Box::new(damage)))
    }

    /// True if nothing was found but what a crash leaves.
    pub(super) fn is_sound(&self) -> bool {
        self.damage.count == 0 && !self.ambiguous && self.holes.is_empty() && self.lost.is_empty()
    }

    /// Returns the damage, with the surviving vote and positions.
    pub(super) fn damage_report(&self) -> Damage {
        let mut report = self.damage.clone();
        for found in &self.records {
            match found.kind {
                Kind::Vote => report.vote = codec::decode::<Vote>("vote", &found.head).ok().or(report.vote),
                Kind::Entry => report.last = report.last.max(Some(found.at)),
                Kind::Floor => {
                    report.last = report.last.max(Some(found.at));
                    report.committed = report.committed.max(Some(found.at));
                }
                Kind::Committed => report.committed = report.committed.max(Some(found.at)),
                Kind::Reset => {
                    let Ok(reset) = codec::decode::<SalvageReset>("reset", &found.head) else { continue };
                    report.vote = reset.vote.or(report.vote);
                    report.last = report.last.max(reset.last);
                }
                _ => {}
            }
        }
        report
    }
}

/// Reads a segment file. Unreadable ranges are zeroed in the result and listed beside it.
pub(super) fn read_segment(file: &dyn DiskFile, size: u64) -> (Vec<u8>, Vec<(u32, u32)>) {
    let mut bytes = vec![0; size as usize];
    let mut window = vec![0; READ_STEP_BYTES];
    let mut unreadable: Vec<(u32, u32)> = Vec::new();
    for (base, part) in (0u32..).step_by(READ_STEP_BYTES).zip(bytes.chunks_mut(READ_STEP_BYTES)) {
        let window = &mut window[..part.len()];
        if file.read_at(window, u64::from(base)).is_ok() {
            // Pages that are never written take no memory.
            if !recovery::is_zeroed(window) {
                part.copy_from_slice(window);
            }
            continue;
        }
        for (from, block) in
            (base..).step_by(UNREADABLE_STEP_BYTES).zip(part.chunks_mut(UNREADABLE_STEP_BYTES))
        {
            if file.read_at(block, u64::from(from)).is_err() {
                block.fill(0);
                match unreadable.last_mut() {
                    Some((_, to)) if *to == from => *to = from + block.len() as u32,
                    _ => unreadable.push((from, from + block.len() as u32)),
                }
            }
        }
    }
    (bytes, unreadable)
}

/// Reads the records of a sealed segment that ends at `end`, a window at a time.
pub(crate) fn read_records(
    file: &dyn DiskFile,
    keys: &SegmentKeys,
    end: u32,
) -> std::io::Result<(Vec<FoundRecord>, Vec<recovery::Gap>)> {
    let mut records = Vec::new();
    let mut holes = Vec::new();
    let mut base = 0;
    let mut window = vec![0; SCRUB_WINDOW_BYTES.min(end as usize)];
    while base < end {
        let bytes = window.len().min((end - base) as usize);
        file.read_at(&mut window[..bytes], base as u64)?;
        let scan = recovery::scan_part(keys, base, &window[..bytes]);
        base = scan.next_window(base, base + bytes as u32, end);
        records.extend(scan.records.into_iter().filter(|found| found.location.offset < base));
        holes.extend(scan.holes.into_iter().filter(|hole| hole.from < base));
    }
    Ok((records, holes))
}

/// Scans all segments, adds them to `state` and classifies their faults. Writes nothing.
pub(super) fn scan_all(
    disk: &dyn Disk,
    keys: &Keyring,
    contents: &SuperblockContents,
    ends: &SyncedEnds,
    state: &mut LogState,
) -> Result<Scanned, OpenError> {
    classify(scan_segments(disk, keys, contents, None, state)?, ends, state)
}

/// Scans like [`scan_all`], but skips the segments that have a summary, and folds the others. Returns
/// `None` if the log has been salvaged, because summaries do not show what a salvage has voided.
pub(super) fn scan_with_summaries(
    disk: &dyn Disk,
    keys: &Keyring,
    contents: &SuperblockContents,
    ends: &SyncedEnds,
    state: &mut LogState,
) -> Result<Option<Scanned>, OpenError> {
    let (scans, summaries) = scan_segments(disk, keys, contents, Some(ends), state)?;
    if last_salvage(&scans)? != SegmentId(0) && !summaries.is_empty() {
        return Ok(None);
    }
    classify((scans, summaries), ends, state).map(Some)
}

fn classify(
    (mut scans, summaries): Scans,
    ends: &SyncedEnds,
    state: &mut LogState,
) -> Result<Scanned, OpenError> {
    // A rebuilt superblock is empty if no segment could be identified.
    let newest = scans.last().map_or(SegmentId(0), |(id, _)| *id);
    let mark = scans.iter().map(|(_, scan)| recovery::highest_mark(&scan.records)).max().unwrap_or_default();
    let mark = mark.max(ends.last_key_value().map(|(id, end)| (*id, *end)).unwrap_or_default());
    check_keys_and_versions(&scans)?;
    let whole = end_is_whole(&scans)?;
    let short = short_ends(&scans)?;
    let cut = cut_tail(&mut scans, mark)?;
    // Read intents after the cut: an intent in the tail was never synced, so it erased nothing.
    let intents = intents_of(&scans)?;
    let again = newest_intents(&scans)?;
    let counts_from = last_salvage(&scans)?;
    let mut scanned = Scanned {
        records: Vec::new(),
        summaries,
        end: (newest, 0),
        mark,
        cut: cut.map(|(at, _)| at),
        ambiguous: cut.is_some_and(|(_, verdict)| verdict == TailVerdict::Ambiguous),
        redo: BTreeMap::new(),
        damage: Damage { end_is_whole: whole, ..Damage::default() },
        holes: Vec::new(),
        lost: Vec::new(),
    };
    scanned.damage.end_is_whole &= !scanned.ambiguous;
    let none = Vec::new();
    for (id, scan) in scans {
        let erased = intents.get(&id).unwrap_or(&none);
        for hole in &scan.holes {
            scanned.holes.push((id, hole.from, hole.to));
            if id >= counts_from {
                let at = format!("segment {id} offset {}{}", hole.from, missing_entries(&scan.records, hole));
                scanned.damage.note(at, &hole.why);
            }
        }
        if let Some((end, why)) = short.get(&id).filter(|_| id >= counts_from) {
            scanned.damage.note(format!("segment {id} offset {end}"), why);
        }
        if let Some(end) =
            ends.get(&id).filter(|end| id >= counts_from && scan.end < **end && scan.holes.is_empty())
        {
            let why = format!("its records end here, and it was synced up to {end}");
            scanned.damage.note(format!("segment {id} offset {}", scan.end), why);
            // The missing records may be newer than the surviving ones.
            scanned.damage.end_is_whole = false;
        }
        for found in &scan.records {
            let range = (found.location.body_offset() as u32, found.location.body_bytes);
            let may_be_left =
                !found.body_zeroed || again.get(&id).is_some_and(|list| plan::covers(list, range));
            if range.1 > 0 && may_be_left && plan::covers(erased, range) {
                scanned.redo.entry(id).or_default().push(range);
            }
            if !found.body_intact && !plan::covers(erased, range) {
                scanned.lost.push(found.at.index);
            }
        }
        if let Some(segment) = state.segments.get_mut(&id) {
            segment.end = scan.end;
            segment.erased = erased.clone();
            if let Some(ranges) = again.get(&id)
                && scanned.summaries.iter().any(|summary| summary.segment == id)
            {
                scanned.redo.insert(id, ranges.clone());
            }
        }
        scanned.end = (id, scan.end);
        scanned.records.extend(scan.records);
    }
    Ok(scanned)
}

/// Each segment with its id, and the locations of those that a summary stands for.
type Scans = (Vec<(SegmentId, Scan)>, Vec<Locations>);

/// Scans each segment that the superblock lists, and adds those with a file to `state`. With
/// `summarized`, a summary stands in for its segment if that ends there, and others are folded.
fn scan_segments(
    disk: &dyn Disk,
    keys: &Keyring,
    contents: &SuperblockContents,
    summarized: Option<&SyncedEnds>,
    state: &mut LogState,
) -> Result<Scans, OpenError> {
    let (mut scans, mut summaries) = Scans::default();
    let mut folding = summarized.map(|_| Folding::default());
    for (id, slot) in contents.segments.iter().rev() {
        let name = super::segment::file_name(*slot);
        let file = match disk.open(&name) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                scans.push((*id, Scan::missing(*id, contents.segment_bytes as u32)));
                continue;
            }
            Err(error) => {
                return Err(OpenError::Io { what: format!("opening {}/{name}", disk.name()), error });
            }
        };
        let own_keys = keys.of_segment(*id);
        let end = summarized.and_then(|ends| ends.get(id)).filter(|_| *id != contents.newest);
        let (scan, stored) = end.and_then(|end| Summary::load(disk, &own_keys, &*file, *end)).unzip();
        let scan = scan.unwrap_or_else(|| scan_file(&*file, &own_keys, contents.segment_bytes));
        let folded = folding.as_mut().and_then(|folding| {
            folding.note(&scan);
            folding.fold(&scan, stored.is_none().then_some(&*file))
        });
        let mut segment = Segment::new(*slot, file);
        segment.has_summary = stored.is_some();
        segment.end = scan.end;
        segment.other_key = scan.records.iter().any(|found| found.key != keys.active_key());
        state.segments.insert(*id, segment);
        let (short_scan, folded) = folded.unzip();
        scans.push((*id, short_scan.unwrap_or(scan)));
        summaries.extend(stored.or(folded));
    }
    scans.reverse();
    summaries.reverse();
    Ok((scans, summaries))
}

fn scan_file(file: &dyn DiskFile, keys: &SegmentKeys, segment_bytes: u64) -> Scan {
    let (bytes, unreadable) = read_segment(file, segment_bytes);
    let mut scan = recovery::scan(keys, &bytes);
    scan.holes.extend(unreadable.into_iter().map(|(from, to)| recovery::Gap {
        from,
        to,
        why: Invalid::Bad("it cannot be read"),
        by_crash: false,
        zero_block: false,
    }));
    scan
}

/// Fails on a missing key or a newer format, which must not be mistaken for a torn tail.
fn check_keys_and_versions(scans: &[(SegmentId, Scan)]) -> Result<(), OpenError> {
    for (id, scan) in scans {
        scan.check_key()?;
        if let Some(Invalid::Newer(found)) =
            scan.holes.iter().map(|h| &h.why).find(|why| matches!(why, Invalid::Newer(_)))
        {
            let what = format!("segment {id}");
            return Err(OpenError::NewerFormat { what, found: *found, known: VERSION });
        }
    }
    Ok(())
}

/// Returns the segment of the last salvage, or segment 0. That salvage dealt with earlier damage.
fn last_salvage(scans: &[(SegmentId, Scan)]) -> Result<SegmentId, OpenError> {
    let mut last = SegmentId(0);
    for found in scans.iter().flat_map(|(_, scan)| &scan.records).filter(|f| f.kind == Kind::Reset) {
        if decode::<SalvageReset>("reset", found)?.void_but.is_some() {
            last = last.max(found.location.segment);
        }
    }
    Ok(last)
}

/// Names the entries lost in `hole`. Operators find their messages in the mail log by index.
fn missing_entries(records: &[FoundRecord], hole: &recovery::Gap) -> String {
    let entries = || records.iter().filter(|f| f.kind == Kind::Entry);
    let before = entries().rfind(|f| f.location.offset < hole.from).map(|f| f.at.index.0);
    let behind = entries().find(|f| f.location.offset >= hole.to).map(|f| f.at.index.0);
    match (before, behind) {
        (Some(a), Some(b)) if b == a + 2 => format!(", entry {}", a + 1),
        (Some(a), Some(b)) if b > a + 2 => format!(", entries {} to {}", a + 1, b - 1),
        (Some(a), Some(b)) => format!(", between the entries {a} and {b}"),
        (Some(a), None) => format!(", behind entry {a}"),
        (None, Some(b)) => format!(", before entry {b}"),
        (None, None) => String::new(),
    }
}

/// Ranges that intents name, by segment.
fn intents_of(scans: &[(SegmentId, Scan)]) -> Result<BTreeMap<SegmentId, Vec<plan::Range>>, OpenError> {
    let mut intents: BTreeMap<SegmentId, Vec<plan::Range>> = BTreeMap::new();
    for found in scans.iter().flat_map(|(_, scan)| &scan.records).filter(|f| f.kind == Kind::Intent) {
        let intent: Intent = decode("intent", found)?;
        intents.entry(intent.segment).or_default().extend(intent.ranges);
    }
    intents.values_mut().for_each(plan::merge);
    Ok(intents)
}

/// Start of a faulty tail, and its verdict.
type Cut = ((SegmentId, u32), TailVerdict);

/// Removes a torn or ambiguous tail from the scan of the newest segment.
fn cut_tail(scans: &mut [(SegmentId, Scan)], mark: (SegmentId, u32)) -> Result<Option<Cut>, OpenError> {
    let intents = intents_of(scans)?;
    let Some((id, scan)) = scans.last_mut() else { return Ok(None) };
    let none = Vec::new();
    let erased = intents.get(id).unwrap_or(&none);
    let covered =
        |f: &FoundRecord| plan::covers(erased, (f.location.body_offset() as u32, f.location.body_bytes));
    // A damaged body without an erase intent counts like a damaged header.
    let bodies = scan.records.iter().filter(|f| !f.body_intact && !covered(f));
    let bodies = bodies.map(|f| (f.location.offset, f.zero_block, "the body's CRC is wrong".to_string()));
    // A segment starts zeroed, so a crash cannot leave garbage at offset 0.
    let holes = scan.holes.iter().filter(|h| h.by_crash && (h.from > 0 || h.zero_block));
    let holes = holes.map(|h| (h.from, h.zero_block, h.why.to_string()));
    // The tail begins at the first fault that no batch follows.
    let tail = bodies.chain(holes).filter(|(from, _, _)| scan.last_batch <= *from).min();
    let Some((offset, zero_block, why)) = tail else { return Ok(None) };
    let verdict = recovery::verdict(true, (*id, offset), mark, zero_block, false);
    if verdict == TailVerdict::Damaged {
        return Ok(None);
    }
    tracing::warn!(segment = id.0, offset, why, "the tail of the log was cut off");
    scan.records.retain(|f| f.location.offset < offset);
    // A crash does not make a file short or unreadable.
    scan.holes.retain(|h| h.from < offset || !h.by_crash || h.from == 0 && !h.zero_block);
    let end = scan.records.last().map_or(0, FoundRecord::end);
    scan.end = end.next_multiple_of(BLOCK_BYTES as usize) as u32;
    Ok(Some(((*id, end as u32), verdict)))
}

/// Returns the ranges of the last erase round unless it is recorded as synced. Each earlier round
/// was synced before the next began.
fn newest_intents(scans: &[(SegmentId, Scan)]) -> Result<BTreeMap<SegmentId, Vec<plan::Range>>, OpenError> {
    let mut ranges: BTreeMap<SegmentId, Vec<plan::Range>> = BTreeMap::new();
    for found in scans.iter().rev().flat_map(|(_, scan)| scan.records.iter().rev()) {
        match found.kind {
            Kind::Intent => {
                let intent: Intent = decode("intent", found)?;
                if intent.ranges.is_empty() {
                    break;
                }
                ranges.entry(intent.segment).or_default().extend(intent.ranges);
            }
            // Only the opening records of a batch or segment can separate the intents of a round.
            Kind::Entry | Kind::Body | Kind::Row | Kind::Gone | Kind::Table | Kind::CheckpointEnd
                if !ranges.is_empty() =>
            {
                break;
            }
            _ => {}
        }
    }
    ranges.values_mut().for_each(plan::merge);
    Ok(ranges)
}

/// True if the last vote and the last entry certainly survived.
///
/// The newest segment must have its head, which precedes the vote and the next index. The entries
/// must reach that index, without a hole from the last entry's segment on.
fn end_is_whole(scans: &[(SegmentId, Scan)]) -> Result<bool, OpenError> {
    let Some((_, newest)) = scans.last() else { return Ok(false) };
    if !newest.records.iter().take(2).any(|f| f.kind == Kind::SegmentHead) {
        return Ok(false);
    }
    let mut last: Option<(SegmentId, u64)> = None;
    for (id, found) in scans.iter().flat_map(|(id, scan)| scan.records.iter().map(move |f| (*id, f))) {
        match found.kind {
            Kind::Entry | Kind::Floor => last = last.max(Some((id, found.at.index.0))),
            Kind::Reset if decode::<SalvageReset>("reset", found)?.void_but.is_some() => last = None,
            _ => {}
        }
    }
    let opens_with = newest.records.iter().find(|f| f.kind == Kind::Truncate).map_or(0, |f| f.at.index.0);
    let from = last.map_or(SegmentId(0), |(id, _)| id);
    let holes = scans.iter().filter(|(id, _)| *id >= from).any(|(_, scan)| !scan.holes.is_empty());
    Ok(!holes && last.map_or(0, |(_, index)| index + 1) >= opens_with)
}

/// Finds segments that end earlier than their successor's head records. A tail lost to zeros
/// otherwise looks like a normal end.
fn short_ends(scans: &[(SegmentId, Scan)]) -> Result<BTreeMap<SegmentId, (u32, String)>, OpenError> {
    let mut short = BTreeMap::new();
    for (id, scan) in scans {
        let Some(head) = scan.records.iter().find(|f| f.kind == Kind::SegmentHead) else { continue };
        let head: SegmentHead = decode("segment head", head)?;
        let Some((before, end)) = head.previous else { continue };
        // The predecessor may have been recycled.
        if let Some((_, scan)) = scans.iter().find(|(other, _)| *other == before)
            && scan.holes.is_empty()
            && scan.end < end
        {
            short.insert(before, (scan.end, format!("segment {id} says that it ended at {end}")));
        }
    }
    Ok(short)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::BatchMark;
    use crate::disk::sim::SimDisk;
    use crate::log::{Entry, open_for_test as open};
    use crate::position::{LogPosition, Term};
    use crate::record::{self, Record};

    fn entry(index: u64) -> Entry {
        let at = LogPosition { term: Term(1), index: LogIndex(index) };
        Entry { at, head: "head".into(), body: vec![b'x'; 9000].into() }
    }

    /// The power goes while a batch is written that brings an entry and, behind it, an intent. Of
    /// the intent nobody was told.
    #[test]
    fn p9_an_intent_in_a_torn_tail_says_nothing() {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        log.append(vec![entry(0)], Box::new(|_| {}));
        drop(log);
        let log = open(&disk);
        let place =
            log.inner.state().bodies.get(&LogIndex(0)).and_then(|(_, place)| place).expect("it is on disk");
        let (segment, start) = log.inner.state().synced;
        drop(log);
        let mut batch = Vec::new();
        let keys = Keyring::default().of_segment(segment);
        let mut add = |record: Record| {
            let offset = start + batch.len() as u32;
            record::write(&mut batch, &record, &keys, offset);
        };
        add(Record::of(Kind::Mark, codec::encode(&BatchMark { synced: (segment, start) })));
        let Entry { at, head, body } = entry(1);
        add(Record { kind: Kind::Entry, at, head, body });
        let ranges = vec![(place.body_offset() as u32, place.body_bytes)];
        add(Record::of(Kind::Intent, codec::encode(&Intent { segment, ranges })));
        // Of three blocks the second did not come to the disk.
        let file = disk.open("segment-000000").expect("it is there");
        let first = &batch[..4096];
        let last = &batch[8192..];
        file.write_at(first, start as u64).expect("a sound disk");
        file.write_at(last, start as u64 + 8192).expect("a sound disk");
        for start in 1..3 {
            let log = open(&disk);
            assert_eq!(log.last().map(|at| at.index), Some(LogIndex(0)));
            let is_there = log.body(LogIndex(0)).is_ok_and(|body| body[..] == [b'x'; 9000]);
            assert!(is_there, "start {start}");
        }
    }
}
