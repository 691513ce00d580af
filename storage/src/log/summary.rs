//! Summaries of sealed segments, from which a large log starts without reading its mail.
//!
//! A summary is a cache. One that is missing, damaged, foreign or of another version costs the time
//! to read its segment. It holds no mail, and lists what recycling could not drop:
//!
//! | records of the segment | in its summary |
//! | --- | --- |
//! | entries and bodies | the location of each live body; all are at or below the floor |
//! | rows | key, location, CRC and checkpoint |
//! | marks, committed positions, tables, checkpoint ends | nothing: later segments supersede them |
//! | all others | the record |
//!
//! The file `summary-N` is the encoded [`Summary`] of segment N, cut into the heads of records of
//! that segment. Each has the number of records as its index and [`FORMAT`] as its term.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use super::recovery::{FoundRecord, Scan};
use super::state::{LiveBody, RowPlace, Ticket};
use crate::codec::{self, TABLE_PART_BYTES};
use crate::disk::{Disk, DiskFile};
use crate::encryption::{KeyId, SegmentKeys};
use crate::erase::plan;
use crate::packed::{Columns, PAGE_ITEMS, Page};
use crate::position::{Location, LogIndex, LogPosition, SegmentId, Term};
use crate::record::{self, HEADER_BYTES, Kind, Record};

/// Version of the layout.
const FORMAT: Term = Term(1);

/// The ticket of every body that a summary lists.
pub(super) const SUMMARY_TICKET: Ticket = 1;

/// Items in rising order, with the sum of their live bytes.
pub(super) type SizedPage<K, V> = (Page<(K, V)>, u64);

/// The bodies and rows of a segment.
#[derive(Encode)]
pub(super) struct Locations {
    pub(super) segment: SegmentId,
    /// Bytes of the segment that were erased. If there are more by now, some `bodies` are too.
    pub(super) erased_bytes: u64,
    pub(super) bodies: Vec<SizedPage<LogIndex, LiveBody>>,
    /// The newest row of each key.
    pub(super) rows: Vec<SizedPage<u128, RowPlace>>,
    /// All other rows, by key.
    pub(super) older_rows: Vec<Page<(u128, RowPlace)>>,
    /// The keys of all rows.
    pub(super) row_keys: Vec<Page<u128>>,
    /// Numbers of the checkpoints that have a record in the segment.
    pub(super) checkpoints: BTreeSet<u64>,
}

impl<Context> Decode<Context> for Locations {
    fn decode<D: bincode::de::Decoder<Context = Context>>(
        decoder: &mut D,
    ) -> Result<Locations, bincode::error::DecodeError> {
        let (segment, erased_bytes, bodies, rows, older_rows, row_keys, checkpoints) =
            Decode::decode(decoder)?;
        Ok(Locations { segment, erased_bytes, bodies, rows, older_rows, row_keys, checkpoints })
    }
}

/// A record without a body: its kind, position, location and head.
type KeptRecord = (u8, LogPosition, Location, Vec<u8>);

/// The offset and bytes of a segment's last header, which tie a summary to that very segment.
type LastHeader = (u32, [u8; HEADER_BYTES]);

/// What a start needs of one segment.
pub(crate) struct Summary {
    end: u32,
    last_header: LastHeader,
    records: Vec<KeptRecord>,
    locations: Locations,
}

fn file_name(id: SegmentId) -> String {
    format!("summary-{:06}", id.0)
}

/// Sums the lengths of `ranges`.
pub(super) fn bytes_of(ranges: &[plan::Range]) -> u64 {
    ranges.iter().map(|(_, bytes)| u64::from(*bytes)).sum()
}

fn pages<T: Columns>(items: &[T]) -> Vec<Page<T>> {
    items.chunks(PAGE_ITEMS).map(Page::of).collect()
}

fn sized_pages<K: Columns, V: Columns>(items: &[(K, V)], bytes: fn(V) -> u32) -> Vec<SizedPage<K, V>> {
    let sum = |items: &[(K, V)]| items.iter().map(|(_, value)| u64::from(bytes(*value))).sum();
    items.chunks(PAGE_ITEMS).map(|items| (Page::of(items), sum(items))).collect()
}

fn header_at(file: &dyn DiskFile, offset: u32) -> Option<LastHeader> {
    let mut header = [0; HEADER_BYTES];
    file.read_at(&mut header, offset.into()).ok().map(|()| (offset, header))
}

impl Summary {
    /// Summarizes all `records` of the segment in `file`. Returns `None` if a body that is not
    /// `erased` is damaged, is above `floor`, or stands twice.
    pub(crate) fn of(
        file: &dyn DiskFile,
        end: u32,
        records: &[FoundRecord],
        erased: &[plan::Range],
        floor: Option<LogIndex>,
    ) -> Option<Summary> {
        let Location { segment, offset, .. } = records.last()?.location;
        let mut kept = Vec::new();
        let mut bodies = Vec::new();
        let mut all_rows = Vec::new();
        let mut checkpoints = BTreeSet::new();
        for found in records {
            let FoundRecord { kind, at, location, .. } = *found;
            if matches!(kind, Kind::Row | Kind::Gone | Kind::Table) {
                checkpoints.insert(at.index.0);
            }
            match kind {
                Kind::Entry | Kind::Body if found.has_no_body(erased) => {}
                Kind::Entry | Kind::Body if !found.body_intact || Some(at.index) > floor => return None,
                Kind::Entry | Kind::Body => bodies.push((at.index, (SUMMARY_TICKET, Some(location)))),
                Kind::Row => all_rows.push(found.row()?),
                Kind::Mark | Kind::Committed | Kind::Table | Kind::CheckpointEnd => {}
                _ => kept.push((kind as u8, at, location, found.head.to_vec())),
            }
        }
        bodies.sort_by_key(|(index, _)| *index);
        if bodies.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }
        all_rows.sort_by_key(|(key, place)| (*key, place.checkpoint));
        let mut rows = Vec::new();
        let mut older_rows = Vec::new();
        for (newest, older) in all_rows.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::split_last) {
            rows.push(*newest);
            older_rows.extend_from_slice(older);
        }
        let locations = Locations {
            segment,
            erased_bytes: bytes_of(erased),
            bodies: sized_pages(&bodies, |(_, location)| location.map_or(0, |at| at.body_bytes)),
            rows: sized_pages(&rows, |place| place.location.head_bytes),
            older_rows: pages(&older_rows),
            row_keys: pages(&Vec::from_iter(all_rows.iter().map(|(key, _)| *key))),
            checkpoints,
        };
        Some(Summary { end, last_header: header_at(file, offset)?, records: kept, locations })
    }

    /// Writes the file, without a sync: a torn one is ignored.
    pub(crate) fn store(&self, disk: &dyn Disk, keys: &SegmentKeys) -> std::io::Result<()> {
        let encoded = codec::encode(&(self.end, self.last_header, &self.records, &self.locations));
        let parts = encoded.chunks(TABLE_PART_BYTES);
        let at = LogPosition { term: FORMAT, index: LogIndex(parts.len() as u64) };
        let mut bytes = Vec::new();
        for part in parts {
            let offset = bytes.len() as u32;
            record::write(&mut bytes, &Record { at, ..Record::of(Kind::Table, part.to_vec()) }, keys, offset);
        }
        disk.create(&file_name(keys.segment()))?.write_at(&bytes, 0)
    }

    /// Reads the summary of the segment in `segment_file`, which ends at `end`, if it has a valid
    /// one under the active key.
    pub(super) fn load(
        disk: &dyn Disk,
        keys: &SegmentKeys,
        segment_file: &dyn DiskFile,
        end: u32,
    ) -> Option<(Scan, Locations)> {
        let encoded = read_heads(&*disk.open(&file_name(keys.segment())).ok()?, keys)?;
        let (summarized_end, last_header, records, locations): (u32, LastHeader, _, _) =
            codec::decode_large("summary", &encoded).ok()?;
        if summarized_end != end || header_at(segment_file, last_header.0)? != last_header {
            return None;
        }
        Summary { end, last_header, records, locations }.unpack(keys.active_key())
    }

    /// Returns the kept records, which count as encrypted by `key`, and the locations.
    pub(super) fn unpack(self, key: Option<KeyId>) -> Option<(Scan, Locations)> {
        let Summary { end, records, locations, .. } = self;
        let found = |(kind, at, location, head): KeptRecord| {
            Some(FoundRecord { key, ..FoundRecord::without_body(Kind::parse(kind)?, at, location, head) })
        };
        let records = records.into_iter().map(found).collect::<Option<_>>()?;
        Some((Scan { segment: locations.segment, records, end, holes: Vec::new(), last_batch: 0 }, locations))
    }
}

/// Reads and joins the heads of a summary file's records.
fn read_heads(file: &dyn DiskFile, keys: &SegmentKeys) -> Option<Vec<u8>> {
    let mut heads = Vec::new();
    let mut stored = Vec::new();
    let mut offset = 0;
    for part in 1.. {
        let header = record::read_header(&header_at(file, offset)?.1, keys.segment(), offset).ok()?;
        if header.at.term != FORMAT || header.key != keys.active_key() {
            return None;
        }
        stored.resize(header.head_bytes as usize, 0);
        file.read_at(&mut stored, u64::from(offset) + HEADER_BYTES as u64).ok()?;
        heads.extend_from_slice(&header.decrypt_head(&stored, keys).ok()?.text);
        if part >= header.at.index.0 {
            break;
        }
        offset = offset.checked_add(header.stored_bytes() as u32)?;
    }
    Some(heads)
}

/// Removes the summary files of all segments that `is_kept` does not name. Failures are logged.
pub(crate) fn remove_all_but(disk: &dyn Disk, is_kept: &dyn Fn(SegmentId) -> bool) {
    let segment_of = |name: &str| name.strip_prefix("summary-")?.parse().ok().map(SegmentId);
    let removed = disk.list().and_then(|mut names| {
        names.retain(|name| segment_of(name).is_some_and(|id| !is_kept(id)));
        names.iter().try_for_each(|name| disk.remove(name))?;
        if names.is_empty() { Ok(()) } else { disk.sync_dir() }
    });
    if let Err(error) = removed {
        tracing::warn!(%error, "summaries of segments could not be removed");
    }
}
