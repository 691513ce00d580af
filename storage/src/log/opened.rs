//! The last steps and the result that a normal open and a salvage share.

use std::collections::BTreeSet;

use super::heads::LogHeads;
use super::replay::{Recovered, replay};
use super::scan::Scanned;
use super::segment::slot_of;
use super::shared::Identity;
use super::state::LogState;
use super::superblock::{Superblock, SuperblockContents};
use crate::codec::SalvageReset;
use crate::disk::{Disk, DiskFile};
use crate::erase::overwrite;
use crate::error::OpenError;
use crate::position::SegmentId;
use crate::record::{self, Invalid, VERSION};

/// Range without a readable record: segment, start offset, end offset.
pub(crate) type Hole = (SegmentId, u32, u32);

/// A replayed log, ready for its threads to start.
pub(super) struct OpenedLog {
    pub(super) state: LogState,
    pub(super) superblock: Superblock,
    pub(super) next_slot: u32,
    pub(super) unused_slots: Vec<u32>,
    pub(super) heads: LogHeads,
    /// End of the log: the active segment and the offset of its next batch.
    pub(super) synced: (SegmentId, u32),
    pub(super) recovered: Recovered,
    /// The reset of a salvage, and the ranges to overwrite once that reset is durable.
    pub(super) salvage: Option<(SalvageReset, Vec<Hole>)>,
}

/// Repeats interrupted erasures, replays the records and counts this start in the superblock.
pub(super) fn finish(
    disk: &dyn Disk,
    mut superblock: Superblock,
    mut state: LogState,
    mut scanned: Scanned,
) -> Result<OpenedLog, OpenError> {
    let redo = std::mem::take(&mut scanned.redo);
    for (id, ranges) in &redo {
        overwrite(&*state.segments[id].file, ranges).map_err(io("erasing again after a crash"))?;
    }
    let ambiguous_tail = scanned.ambiguous;
    let synced = scanned.end;
    let mut damage = scanned.damage_report();
    let (heads, mut recovered) = match replay(scanned.records, scanned.summaries, &mut state) {
        // Valid records that do not fit together mean that records between them are lost.
        Err(OpenError::Damaged { at, why }) => {
            damage.note(at, why);
            return Err(OpenError::Lost(Box::new(damage)));
        }
        replayed => replayed?,
    };
    superblock.contents.boots += 1;
    superblock.ends = state.segments.iter().map(|(id, segment)| (*id, segment.end)).collect();
    superblock.store().map_err(io("writing the superblock"))?;
    recovered.boots = superblock.contents.boots;
    recovered.ambiguous_tail = ambiguous_tail;
    if cfg!(debug_assertions) {
        state.check();
    }
    let slots: BTreeSet<u32> = superblock.contents.segments.iter().map(|(_, slot)| *slot).collect();
    let on_disk: Vec<u32> =
        disk.list().map_err(io("listing the directory"))?.iter().filter_map(|name| slot_of(name)).collect();
    let next_slot = on_disk.iter().chain(&slots).max().map_or(0, |s| s + 1);
    let unused_slots = on_disk.into_iter().filter(|slot| !slots.contains(slot)).collect();
    Ok(OpenedLog { state, superblock, next_slot, unused_slots, heads, synced, recovered, salvage: None })
}

/// Rewrites `from..to` unchanged, so that the next sync puts it on the medium.
pub(super) fn rewrite(file: &dyn DiskFile, from: u64, to: u64) -> std::io::Result<()> {
    let mut bytes = vec![0; (to - from) as usize];
    file.read_at(&mut bytes, from)?;
    file.write_at(&bytes, from)
}

pub(super) fn io(what: &'static str) -> impl Fn(std::io::Error) -> OpenError {
    move |error| OpenError::Io { what: what.into(), error }
}

pub(super) fn check_owner(
    disk: &dyn Disk,
    identity: &Identity,
    found: &SuperblockContents,
) -> Result<(), OpenError> {
    if found.cluster == identity.cluster && found.node == identity.node {
        return Ok(());
    }
    Err(OpenError::WrongIdentity {
        dir: disk.name(),
        cluster: identity.cluster.clone(),
        node: identity.node,
        found_cluster: found.cluster.clone(),
        found_node: found.node,
    })
}

/// Reads the segment id from the first block of a file.
pub(super) fn segment_of(name: &str, bytes: &[u8]) -> Result<Option<SegmentId>, OpenError> {
    record::segment_of(bytes).map_err(|invalid| match invalid {
        Invalid::Newer(found) => OpenError::NewerFormat { what: name.into(), found, known: VERSION },
        other => OpenError::Damaged { at: name.into(), why: other.to_string() },
    })
}
