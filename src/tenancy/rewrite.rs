//! Pure. Writes that were planned without the queue's lock.

use holdfast_cluster::LogIndex;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::tables::records::Record;

use super::activity::{self, RingId};
use super::error::{ServiceError, ServiceResult};
use super::transaction::Transaction;

/// Writes that count only if the records from which they were made are unchanged.
#[derive(Default)]
pub struct Rewrite {
    seen: Vec<(String, LogIndex)>,
    writes: Vec<RecordWrite>,
    /// The ring concerned, and true if it loses entries that a log store has not fetched.
    ring: Option<(RingId, bool)>,
}

impl Rewrite {
    /// Begins one of a ring's blocks. `has_dropped` is true if it loses entries that a log store has not fetched.
    pub(super) fn of_ring(ring: RingId, has_dropped: bool) -> Rewrite {
        Rewrite { ring: Some((ring, has_dropped)), ..Rewrite::default() }
    }

    /// True if it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds it to `tx`.
    pub fn apply(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        for (key, version) in &self.seen {
            tx.bytes(key);
            if tx.queue().records().version(key) != *version {
                return Err(ServiceError::Changed);
            }
        }
        self.writes.iter().for_each(|it| tx.write(&it.key, it.value.clone(), it.ttl_ms));
        if let Some((ring, has_dropped)) = self.ring.as_ref().filter(|_| !self.is_empty()) {
            activity::guard_blocks(tx, &ring.log);
            if *has_dropped {
                ring.note_dropped(tx);
            }
        }
        Ok(())
    }

    pub(super) fn write(
        &mut self,
        key: String,
        old: Option<&Record>,
        value: Option<Vec<u8>>,
        ttl_ms: Option<u64>,
    ) {
        self.seen.push((key.clone(), old.map_or(LogIndex(0), |it| it.changed_by)));
        self.writes.push(RecordWrite { key, value, ttl_ms });
    }
}
