//! Keeps audit events on this node's disk until the cluster can commit them.
//!
//! The file is allocated at start and overwritten in place, so it works on a full disk. A slot
//! holds a CRC-32, a 16-bit length and an event; it is in use if and only if these agree. A crash
//! may leave a committed event behind, which the audit log then ignores as a repeat.
//!
//! It serves the acts that need no quorum (drain, resume, drills and certificate repair), and all
//! acts below feature level 9, where only `pki revoke` is refused. An event is synced before its
//! act begins, and joins the chain with its original time. Until then `audit` shows the answering
//! node's events without a number, and `--verify` counts each node's.
//!
//! The spool holds 1,023 events, is not encrypted, and is lost with its disk. If it is full or
//! cannot be written, acts still work, and their events go to standard error. A record in the chain
//! then marks an overflow.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the spool file")]

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Mutex;

use holdfast_base::sync::lock;
use holdfast_core::queue::tables::audit::{AuditEvent, EVENT_BYTES_MAX, Stage};
use holdfast_storage::codec::{decode, encode};

const FILE_NAME: &str = "audit-spool";
const FILE_MODE: u32 = 0o600;
/// Most waiting events. The last slot takes a record of the overflow.
const SLOTS: usize = 1024;
const SLOT_BYTES: usize = 1024;

// A slot's head and an event's numbers take less than 100 bytes.
const _: () = assert!(EVENT_BYTES_MAX + 100 <= SLOT_BYTES);

/// The events that wait for their commit.
pub(super) struct AuditSpool {
    /// Locked for a whole change. Without a file, events wait in memory alone.
    file: Mutex<Option<File>>,
    /// The events by slot. Never locked during a write.
    slots: Mutex<BTreeMap<usize, AuditEvent>>,
}

impl AuditSpool {
    /// Opens or creates the spool. A failure is logged and does not stop the node.
    pub(super) fn open(data_dir: &Path) -> AuditSpool {
        let path = data_dir.join(FILE_NAME);
        let mut bytes = Vec::new();
        let warn = |error: &io::Error| tracing::warn!(path = %path.display(), %error, "the audit spool cannot be prepared");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(FILE_MODE);
        let file =
            std::fs::create_dir_all(data_dir).and_then(|()| options.open(&path)).inspect_err(warn).ok();
        if let Some(file) = &file {
            drop(read_and_allocate(file, data_dir, &mut bytes).inspect_err(warn));
        }
        let slots =
            bytes.chunks(SLOT_BYTES).enumerate().filter_map(|(slot, bytes)| Some((slot, parse(bytes)?)));
        AuditSpool { file: Mutex::new(file), slots: Mutex::new(slots.collect()) }
    }

    /// Returns the waiting events, oldest first.
    pub(super) fn events(&self) -> Vec<AuditEvent> {
        let mut events: Vec<AuditEvent> = lock(&self.slots).values().cloned().collect();
        events.sort_by_key(|event| (event.unix_ms, event.stage));
        events
    }

    /// Adds an event and syncs it. After a failed write, the event still waits in memory.
    pub(super) fn add(&self, event: AuditEvent) -> io::Result<()> {
        let full = || io::Error::other("the spool is full");
        let file = lock(&self.file);
        let mut slots = lock(&self.slots);
        let slot = (0..SLOTS).find(|slot| !slots.contains_key(slot)).ok_or_else(full)?;
        let overflows = slots.len() == SLOTS - 1;
        let event = if overflows { overflow_at(&event) } else { event };
        let body = encode(&event);
        slots.insert(slot, event);
        drop(slots);
        let file = file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let bytes =
            [&crc32fast::hash(&body).to_le_bytes()[..], &(body.len() as u16).to_le_bytes(), &body].concat();
        file.write_all_at(&bytes, (slot * SLOT_BYTES) as u64)?;
        file.sync_data()?;
        if overflows { Err(full()) } else { Ok(()) }
    }

    /// Frees the slots of committed events.
    pub(super) fn remove(&self, committed: &[AuditEvent]) {
        let file = lock(&self.file);
        let mut freed = Vec::new();
        lock(&self.slots).retain(|slot, event| {
            let is_committed = committed.contains(event);
            freed.extend(is_committed.then_some(*slot));
            !is_committed
        });
        let Some(file) = file.as_ref() else { return };
        for slot in freed {
            // A slot that stays only repeats its event after a restart.
            drop(file.write_all_at(&[0; SLOT_BYTES], (slot * SLOT_BYTES) as u64));
        }
    }
}

fn read_and_allocate(mut file: &File, data_dir: &Path, bytes: &mut Vec<u8>) -> io::Result<()> {
    let missing = SLOTS * SLOT_BYTES - file.take((SLOTS * SLOT_BYTES) as u64).read_to_end(bytes)?;
    if missing > 0 {
        file.write_all(&vec![0; missing])?;
        file.sync_all()?;
        File::open(data_dir)?.sync_all()?;
    }
    file.set_permissions(PermissionsExt::from_mode(FILE_MODE))
}

fn parse(slot: &[u8]) -> Option<AuditEvent> {
    let (crc, rest) = slot.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let body = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
    let is_whole = !body.is_empty() && crc32fast::hash(body) == u32::from_le_bytes(*crc);
    is_whole.then(|| decode("audit event", body).ok())?
}

/// Returns the record that marks a gap beginning with `first_lost`.
fn overflow_at(first_lost: &AuditEvent) -> AuditEvent {
    AuditEvent {
        act: first_lost.act ^ 1,
        stage: Stage::Failed,
        operator: format!("node {}", first_lost.node),
        role: "node".into(),
        action: "audit spool full: further acts are only in this node's diagnostics".into(),
        messages: 0,
        ..*first_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(act: u64) -> AuditEvent {
        AuditEvent { unix_ms: act, ..AuditEvent::example(act, Stage::Started) }
    }

    #[test]
    fn spooled_events_survive_a_restart_and_a_torn_neighbour() {
        let dir = tempfile::tempdir().unwrap();
        let spool = AuditSpool::open(dir.path());
        (0..3).for_each(|act| spool.add(event(act)).unwrap());
        spool.remove(&[event(0)]);
        assert_eq!(AuditSpool::open(dir.path()).events(), [event(1), event(2)]);
        spool.add(event(3)).unwrap();
        lock(&spool.file).as_ref().unwrap().write_all_at(b"torn", SLOT_BYTES as u64 + 12).unwrap();
        assert_eq!(AuditSpool::open(dir.path()).events(), [event(2), event(3)]);
    }

    #[test]
    fn p8_a_spool_without_a_file_keeps_events_and_marks_its_overflow() {
        let spool = AuditSpool::open(tempfile::NamedTempFile::new().unwrap().path());
        (0..SLOTS as u64 + 9).for_each(|act| assert!(spool.add(event(act)).is_err()));
        let events = spool.events();
        assert_eq!((events.len(), &events[0]), (SLOTS, &event(0)));
        assert!(events[SLOTS - 1].action.starts_with("audit spool full"));
    }
}
