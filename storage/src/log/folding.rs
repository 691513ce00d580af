//! Summarizes a segment in memory as soon as a start has read it, so that a large log without
//! summary files opens in the memory of one that has them.
//!
//! The segments are read newest first, because only later records tell what is left of a segment.
//! One that a summary cannot stand for keeps its records, and so is replayed as in a small log.

use std::collections::BTreeMap;

use super::recovery::{FoundRecord, Scan, decode};
use super::summary::{Locations, Summary};
use crate::codec::Intent;
use crate::disk::DiskFile;
use crate::erase::plan;
use crate::position::{LogIndex, SegmentId};
use crate::record::Kind;

/// Number of the newest segments that keep their records, because they show where the log ends.
const WHOLE_SEGMENTS: usize = 2;

/// What the segments that were read so far say of older ones.
#[derive(Default)]
pub(super) struct Folding {
    segments_read: usize,
    erased: BTreeMap<SegmentId, Vec<plan::Range>>,
    floor: Option<LogIndex>,
    /// Number of the newest complete checkpoint.
    complete: u64,
    /// The lowest index from which entries were truncated.
    truncated_from: Option<LogIndex>,
}

impl Folding {
    /// Takes note of the next older segment.
    pub(super) fn note(&mut self, scan: &Scan) {
        // The log's last batch may yet be cut off as torn.
        let certain_end = if self.segments_read == 0 { scan.last_batch } else { u32::MAX };
        self.segments_read += 1;
        for found in scan.records.iter().filter(|found| found.location.offset < certain_end) {
            match found.kind {
                Kind::Floor => self.floor = self.floor.max(Some(found.at.index)),
                Kind::CheckpointEnd => self.complete = self.complete.max(found.at.index.0),
                // The classification reports one that cannot be decoded.
                Kind::Intent => {
                    if let Ok(intent) = decode::<Intent>("intent", found) {
                        self.erased.entry(intent.segment).or_default().extend(intent.ranges);
                    }
                }
                _ => {}
            }
        }
    }

    /// Ends the segment that was noted last. Returns its summary, if it was read from `file` and may have one.
    pub(super) fn fold(&mut self, scan: &Scan, file: Option<&dyn DiskFile>) -> Option<(Scan, Locations)> {
        let mut erased = self.erased.remove(&scan.segment).unwrap_or_default();
        plan::merge(&mut erased);
        let mut is_settled = self.segments_read > WHOLE_SEGMENTS && scan.holes.is_empty();
        for found in scan.records.iter().rev() {
            is_settled &= self.is_settled(found, &erased);
            if found.kind == Kind::Truncate {
                let index = found.at.index;
                self.truncated_from = Some(self.truncated_from.map_or(index, |from| from.min(index)));
            }
        }
        let file = file.filter(|_| is_settled)?;
        Summary::of(file, scan.end, &scan.records, &erased, self.floor)?.unpack(None)
    }

    /// True if the replay would learn nothing from `found` that a summary omits.
    fn is_settled(&self, found: &FoundRecord, erased: &[plan::Range]) -> bool {
        let index = found.at.index;
        match found.kind {
            Kind::Entry if Some(index) > self.floor => false,
            Kind::Entry | Kind::Body if found.location.body_bytes == 0 => true,
            // An erasure that a crash has interrupted must be repeated.
            Kind::Entry | Kind::Body if found.has_no_body(erased) => found.body_zeroed,
            // A summary would list the body of a truncated entry as live.
            Kind::Entry | Kind::Body => self.truncated_from.is_none_or(|from| index < from),
            Kind::Row | Kind::Gone | Kind::Table | Kind::CheckpointEnd => index.0 < self.complete,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::disk::Disk;
    use crate::disk::sim::SimDisk;
    use crate::position::{Location, LogPosition, Term};

    fn record(kind: Kind, index: u64) -> FoundRecord {
        let at = LogPosition { term: Term(1), index: LogIndex(index) };
        FoundRecord::without_body(kind, at, Location::default(), Vec::new())
    }

    fn mail(index: u64) -> FoundRecord {
        let location = Location { segment: SegmentId(1), body_bytes: 100, ..Location::default() };
        FoundRecord { location, body_zeroed: false, ..record(Kind::Entry, index) }
    }

    /// True if the first of three segments is folded. The newest has a batch at `last_batch`.
    fn is_folded(first: &[FoundRecord], newest: &[FoundRecord], last_batch: u32) -> bool {
        let file = SimDisk::new(1).create("segment").expect("a sound disk");
        file.write_at(&[0; 4096], 0).expect("a sound disk");
        let mut folding = Folding::default();
        let folded = [(3, newest), (2, &[]), (1, first)].map(|(id, records)| {
            let records = records.to_vec();
            let scan = Scan { segment: SegmentId(id), records, end: 4096, holes: Vec::new(), last_batch };
            folding.note(&scan);
            folding.fold(&scan, Some(&*file)).is_some()
        });
        assert_eq!(folded[..2], [false; 2]);
        folded[2]
    }

    #[test]
    fn p1_p3_only_a_segment_whose_records_are_settled_is_folded() {
        let later = [record(Kind::Floor, 5), record(Kind::CheckpointEnd, 3), record(Kind::Truncate, 6)];
        let and = |one: FoundRecord| [&later[..], &[one]].concat();
        assert!(is_folded(&[mail(5), record(Kind::Table, 2)], &later, 1));
        assert!(!is_folded(&[mail(5)], &later, 0), "the floor may be cut off");
        assert!(!is_folded(&[record(Kind::Entry, 6)], &later, 1), "the entry is needed");
        assert!(!is_folded(&[record(Kind::Table, 3)], &later, 1), "the table is needed");
        assert!(!is_folded(&[mail(5)], &and(record(Kind::Truncate, 5)), 1), "the body is dead");
        assert!(!is_folded(&[mail(5), record(Kind::Truncate, 4)], &later, 1), "the body is dead");
        assert!(is_folded(&[record(Kind::Truncate, 4), mail(5)], &later, 1));

        let ranges = vec![(mail(5).location.body_offset() as u32, 100)];
        let head = codec::encode(&Intent { segment: SegmentId(1), ranges }).into();
        let erased = and(FoundRecord { head, ..record(Kind::Intent, 0) });
        let zeroed = FoundRecord { body_intact: false, body_zeroed: true, ..mail(5) };
        assert!(!is_folded(&[mail(5)], &erased, 1), "the erasure is unfinished");
        assert!(is_folded(std::slice::from_ref(&zeroed), &erased, 1));
        assert!(!is_folded(&[zeroed], &later, 1), "the body is damaged");
    }
}
