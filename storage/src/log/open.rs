//! Opens a data directory: loads the superblock, scans all segments and repairs the tail.
//!
//! No segment changes until the scan has checked the whole log.
//! A large log trusts the summaries of its segments, unless anything is amiss.
//! [`verdict`](super::recovery::verdict) tells a torn tail from damage.
//!
//! | finding | result |
//! | --- | --- |
//! | a batch that was never synced | shortened to its intact records; the rest is zeroed |
//! | a damaged body with a valid header | opened; the body is [lost](super::Log::lost) |
//! | any other fault | [`OpenError::Lost`]; a salvage keeps the bodies and voids the rest |

use super::batch;
use super::opened::{OpenedLog, check_owner, finish, io, rewrite, segment_of};
use super::replay::replay;
use super::salvage::salvage;
use super::scan::{Scanned, scan_all, scan_with_summaries};
use super::segment::{create, file_name, slot_of, zero_from};
use super::shared::{Identity, Options};
use super::state::LogState;
use super::superblock::{Superblock, SuperblockContents};
use crate::codec::SalvageReset;
use crate::disk::Disk;
use crate::encryption::Keyring;
use crate::error::{Damage, OpenError};
use crate::limits::{BATCH_BYTES_MAX, BLOCK_BYTES, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::position::SegmentId;

/// Contents and faults of a data directory, as [`survey`] finds them.
#[derive(Debug, Default)]
pub struct StoreReport {
    /// Segments in use.
    pub segments: usize,
    /// Records that were read.
    pub records: u64,
    /// Entries above the floor.
    pub entries: u64,
    /// Count and total bytes of the bodies that are not erased.
    pub bodies: (u64, u64),
    /// Rows of the newest complete checkpoint.
    pub rows: u64,
    /// True if the tail is torn, as after a kill. The next start cuts it off without loss.
    pub torn_tail: bool,
    /// True if the tail has damage that a kill does not explain.
    pub ambiguous_tail: bool,
    /// Damaged bodies. A node fetches the needed ones from its peers.
    pub lost_bodies: u64,
}

/// Reads a directory and verifies every record without changing a byte.
///
/// # Errors
/// The error that a start would fail with.
pub fn survey(disk: &dyn Disk, keys: &Keyring) -> Result<StoreReport, OpenError> {
    let Some(superblock) = Superblock::load(disk)? else {
        return Err(OpenError::Damaged {
            at: disk.name(),
            why: "no superblock: not a data directory".into(),
        });
    };
    let mut state = LogState::default();
    let scanned = scan_all(disk, keys, &superblock.contents, &superblock.ends, &mut state)?;
    scanned.check(disk)?;
    let lost_bodies = scanned.lost.len() as u64;
    let records = scanned.records.len() as u64;
    let torn_tail = scanned.cut.is_some() && !scanned.ambiguous;
    let ambiguous_tail = scanned.ambiguous;
    replay(scanned.records, Vec::new(), &mut state)?;
    Ok(StoreReport {
        segments: state.segments.len(),
        records,
        entries: state.slots.len() as u64,
        bodies: (
            state.bodies.len() as u64,
            state.bodies.iter().filter_map(|(_, (_, l))| l.map(|l| l.body_bytes as u64)).sum(),
        ),
        torn_tail,
        ambiguous_tail,
        lost_bodies,
        rows: state.rows.len() as u64,
    })
}

/// Opens or creates the log of `identity`, and resumes an interrupted salvage.
pub(super) fn open(disk: &dyn Disk, identity: &Identity, options: &Options) -> Result<OpenedLog, OpenError> {
    if let Some(opened) = open_with_summaries(disk, identity, options)? {
        return Ok(opened);
    }
    let mut superblock = match Superblock::load(disk)? {
        Some(superblock) => superblock,
        None => create_directory(disk, identity, options.segment_bytes)?,
    };
    check_owner(disk, identity, &superblock.contents)?;
    // Directory entries of a killed process may be visible but not yet durable.
    disk.sync_dir().map_err(io("syncing the directory"))?;
    if let Some(reset) = superblock.contents.pending.filter(|reset| reset.void_but.is_some()) {
        return salvage(disk, identity, options, &reset);
    }
    let mut state = LogState::default();
    let mut scanned = scan_all(disk, &options.keys, &superblock.contents, &superblock.ends, &mut state)?;
    detect_stale_superblock(disk, &superblock.contents, &mut scanned)?;
    // An ambiguous tail looks intact once an earlier start has cut it.
    scanned.damage.end_is_whole &= superblock.contents.pending.is_none();
    scanned.check(disk)?;
    if scanned.ambiguous && superblock.contents.pending.is_none() {
        // Record the ambiguity first, because the cut removes the evidence and a crash may follow.
        superblock.contents.pending = Some(SalvageReset::default());
        superblock.store().map_err(io("writing the superblock"))?;
    }
    scanned.ambiguous |= superblock.contents.pending.is_some();
    let size = superblock.contents.segment_bytes;
    zero_torn_tail(&state, &scanned, &options.keys, size)?;
    resync_tail(&state, &scanned, size)?;
    finish(disk, superblock, state, scanned)
}

/// Opens a large log without reading the summarized segments. Returns `None` for a small log, and
/// at any sign of damage, whose extent only a full read shows.
fn open_with_summaries(
    disk: &dyn Disk,
    identity: &Identity,
    options: &Options,
) -> Result<Option<OpenedLog>, OpenError> {
    let Some(superblock) = Superblock::load(disk)? else { return Ok(None) };
    let Superblock { contents, ends, .. } = &superblock;
    let size = contents.segment_bytes;
    if contents.segments.len() as u64 * size <= options.full_read_bytes_max || contents.pending.is_some() {
        return Ok(None);
    }
    check_owner(disk, identity, contents)?;
    disk.sync_dir().map_err(io("syncing the directory"))?;
    let mut state = LogState::default();
    let Some(mut scanned) = scan_with_summaries(disk, &options.keys, contents, ends, &mut state)? else {
        return Ok(None);
    };
    detect_stale_superblock(disk, contents, &mut scanned)?;
    if !scanned.is_sound() {
        return Ok(None);
    }
    zero_torn_tail(&state, &scanned, &options.keys, size)?;
    resync_tail(&state, &scanned, size)?;
    match finish(disk, superblock, state, scanned) {
        Err(OpenError::Lost(_)) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Shortens a torn batch to its intact records, then zeroes the rest of the segment.
fn zero_torn_tail(
    state: &LogState,
    scanned: &Scanned,
    keys: &Keyring,
    segment_bytes: u64,
) -> Result<(), OpenError> {
    let Some((id, from)) = scanned.cut else { return Ok(()) };
    let file = &state.segments[&id].file;
    if let Some((at, mark)) = batch::cut_mark(&scanned.records, keys.of_segment(id), from) {
        let shorter = file.write_at(&mark, at as u64).and_then(|()| file.sync_data());
        shorter.map_err(io("shortening a torn batch"))?;
    }
    zero_from(&**file, from as u64, segment_bytes).map_err(io("cutting a torn tail"))
}

/// Rewrites and syncs everything after the last mark, including zeros that a batch may have
/// reached.
///
/// The tail may exist only in the page cache after a kill between write and sync. A failed sync
/// has the same effect, because it marks unwritten pages clean.
fn resync_tail(state: &LogState, scanned: &Scanned, segment_bytes: u64) -> Result<(), OpenError> {
    for (id, segment) in state.segments.range(scanned.mark.0..) {
        let from = if *id == scanned.mark.0 { scanned.mark.1 as u64 / BLOCK_BYTES * BLOCK_BYTES } else { 0 };
        let end = if *id == scanned.end.0 {
            (scanned.end.1 as u64 + BATCH_BYTES_MAX as u64).min(segment_bytes)
        } else {
            segment.end as u64
        };
        if from < end {
            let again = rewrite(&*segment.file, from, end).and_then(|()| segment.file.sync_data());
            again.map_err(io("syncing the tail again"))?;
        }
    }
    Ok(())
}

/// Reports damage if a spare file holds a segment newer than the superblock knows. The superblock
/// is then an old copy.
fn detect_stale_superblock(
    disk: &dyn Disk,
    contents: &SuperblockContents,
    scanned: &mut Scanned,
) -> Result<(), OpenError> {
    for name in disk.list().map_err(io("listing the directory"))? {
        let Some(slot) = slot_of(&name).filter(|slot| contents.segments.iter().all(|(_, used)| used != slot))
        else {
            continue;
        };
        let mut bytes = vec![0; BLOCK_BYTES as usize];
        let file = disk.open(&file_name(slot)).map_err(io("opening a spare segment"))?;
        if file.read_at(&mut bytes, 0).is_ok()
            && let Some(id) = segment_of(&name, &bytes)?.filter(|id| *id > contents.newest)
        {
            scanned.damage.end_is_whole = false;
            scanned.damage.note(name, format!("it holds segment {id}, which the superblock does not know"));
        }
    }
    Ok(())
}

fn create_directory(
    disk: &dyn Disk,
    identity: &Identity,
    segment_bytes: u64,
) -> Result<Superblock, OpenError> {
    let io = |error| OpenError::Io { what: format!("creating a data directory in {}", disk.name()), error };
    // An interrupted first start leaves only a zeroed file in slot 0. Any other segment file
    // belongs to an existing log.
    for name in disk.list().map_err(io)?.into_iter().filter(|name| slot_of(name).is_some()) {
        if slot_of(&name) != Some(0) || !is_zero(disk, &name).map_err(io)? {
            let mut damage = Damage::default();
            damage.note(disk.name(), format!("{name} stands here without a superblock"));
            return Err(OpenError::Lost(Box::new(damage)));
        }
        disk.remove(&name).map_err(io)?;
    }
    let segment_bytes =
        segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX).next_multiple_of(BLOCK_BYTES);
    create(disk, 0, segment_bytes).map_err(io)?;
    let contents = SuperblockContents {
        sequence: 0,
        cluster: identity.cluster.clone(),
        node: identity.node,
        boots: 0,
        segment_bytes,
        segments: vec![(SegmentId(1), 0)],
        newest: SegmentId(1),
        pending: None,
    };
    Superblock::create(disk, contents).map_err(io)
}

/// True if the file holds only zeros.
fn is_zero(disk: &dyn Disk, name: &str) -> std::io::Result<bool> {
    let file = disk.open(name)?;
    let mut block = vec![0; BLOCK_BYTES as usize];
    for n in 0.. {
        match file.read_at(&mut block, n * BLOCK_BYTES) {
            Ok(()) if block.iter().any(|b| *b != 0) => return Ok(false),
            Ok(()) => {}
            // Shorter than a block: a file that was being created.
            Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(true),
            Err(e) => return Err(e),
        }
    }
    Ok(true)
}
