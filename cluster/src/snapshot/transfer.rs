//! State of snapshot transfers. The leader tracks the entries that each follower needs next; the
//! follower collects the parts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use holdfast_storage::LogPosition;

use crate::clock;
use crate::limits::{SNAPSHOT_IDLE_TIMEOUT, SNAPSHOT_PART_TIMEOUT};
use crate::raft::state_machine_adapter::{IncomingRows, ReceivedSnapshot, StateMachineAdapter};
use crate::snapshot::parts::{SnapshotAssembler, SnapshotPart};
use crate::sync::lock;

/// Snapshots that this node sends.
#[derive(Debug, Default)]
pub(crate) struct OutgoingSnapshots {
    /// Per follower: the first index after its snapshot, and the time of its last activity.
    under_way: Mutex<BTreeMap<u64, (u64, Instant)>>,
}

impl OutgoingSnapshots {
    fn under_way(&self) -> MutexGuard<'_, BTreeMap<u64, (u64, Instant)>> {
        lock(&self.under_way)
    }

    /// Records that a snapshot at position `at` is being sent to follower `to`.
    pub(crate) fn begin(&self, to: u64, at: Option<LogPosition>) {
        let next = at.map_or(0, |at| at.index.0 + 1);
        let mut under_way = self.under_way();
        // An earlier snapshot may still be installed. Resending is no activity of the follower.
        let (before, _) = under_way.entry(to).or_insert((next, clock::now()));
        *before = next.min(*before);
    }

    /// Records activity: the follower is fetching, or has just installed the snapshot.
    pub(crate) fn still_fetching(&self, to: u64) {
        if let Some((_, heard)) = self.under_way().get_mut(&to) {
            *heard = clock::now();
        }
    }

    /// Forgets a failed transfer.
    pub(crate) fn end(&self, to: u64) {
        self.under_way().remove(&to);
    }

    /// Forgets all transfers.
    pub(crate) fn end_all(&self) {
        self.under_way().clear();
    }

    /// Forgets followers whose `matched` entry count has reached both their snapshot and
    /// `kept_from`. Normal retention covers them.
    pub(crate) fn forget_caught_up(&self, matched: &BTreeMap<u64, u64>, kept_from: u64) {
        let has_caught_up =
            |to: &u64, next: u64| matched.get(to).is_some_and(|has| *has >= next && *has >= kept_from);
        self.under_way().retain(|to, (next, _)| !has_caught_up(to, *next));
    }

    /// Returns the lowest index that a transfer needs. Drops idle followers, which get a new
    /// snapshot when they return.
    pub(crate) fn needed_from(&self, now: Instant) -> Option<u64> {
        let mut under_way = self.under_way();
        under_way.retain(|_, (_, heard)| now.saturating_duration_since(*heard) < SNAPSHOT_IDLE_TIMEOUT);
        under_way.values().map(|(next, _)| *next).min()
    }
}

/// A snapshot being received. Its rows are logged part by part, which blocks checkpoints.
#[derive(Default)]
pub(crate) struct IncomingSnapshot {
    assembler: SnapshotAssembler,
    incoming: Option<IncomingRows>,
    heard: Option<Instant>,
}

impl IncomingSnapshot {
    /// Adds a part. Part 0 discards any earlier snapshot.
    ///
    /// # Errors
    /// The reason for rejecting the part. The sender then starts over.
    pub(crate) async fn add_part(
        &mut self,
        state_machine: &StateMachineAdapter,
        of: (u64, Option<LogPosition>),
        number: u32,
        part: SnapshotPart,
    ) -> Result<(), String> {
        let rows = self.assembler.add(of, number, part)?;
        if number == 0 {
            self.incoming = None;
            self.incoming = Some(state_machine.replace().await);
        }
        self.heard = Some(clock::now());
        let incoming = self.incoming.as_mut().ok_or("it was given up meanwhile")?;
        state_machine.add_rows(incoming, rows).await.map_err(|e| e.to_string())
    }

    /// Takes the snapshot, provided that exactly `parts` parts have arrived.
    pub(crate) fn complete(
        &mut self,
        of: (u64, Option<LogPosition>),
        parts: u32,
    ) -> Result<ReceivedSnapshot, String> {
        let IncomingSnapshot { mut assembler, incoming, .. } = std::mem::take(self);
        let (tables, bodies) = assembler.complete(of, parts)?;
        Ok(ReceivedSnapshot { tables, incoming: incoming.ok_or("it was given up meanwhile")?, bodies })
    }

    /// Discards a stalled snapshot, so that checkpoints resume.
    pub(crate) fn expire_if_stalled(&mut self, now: Instant) {
        if self.heard.is_some_and(|heard| now.saturating_duration_since(heard) > 2 * SNAPSHOT_PART_TIMEOUT) {
            *self = IncomingSnapshot::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_storage::{LogIndex, Term};

    use openraft::RaftSnapshotBuilder;
    use openraft::testing::log::StoreBuilder;

    use super::*;
    use crate::contract::Builder;

    /// P1: a stalled snapshot does not block checkpoints forever, and its rows never take effect.
    #[tokio::test]
    async fn p1_a_snapshot_that_stops_coming_is_given_up() {
        let ((), store, mut state_machine) = Builder.build().await.unwrap();
        let of = (2, Some(LogPosition { term: Term(3), index: LogIndex(70) }));
        let part = SnapshotPart { rows: vec![(5, vec![1; 9])], ..SnapshotPart::default() };
        let mut incoming_snapshot = IncomingSnapshot::default();
        incoming_snapshot.add_part(&state_machine, of, 0, part.clone()).await.unwrap();
        incoming_snapshot.add_part(&state_machine, of, 1, part.clone()).await.unwrap();
        let soon = Duration::from_millis(100);
        assert!(tokio::time::timeout(soon, state_machine.build_snapshot()).await.is_err(), "it goes on");
        incoming_snapshot.expire_if_stalled(clock::now());
        assert!(
            tokio::time::timeout(soon, state_machine.build_snapshot()).await.is_err(),
            "it was just heard of"
        );
        incoming_snapshot.expire_if_stalled(clock::now() + 2 * SNAPSHOT_PART_TIMEOUT + soon);
        state_machine.build_snapshot().await.unwrap();
        assert!(incoming_snapshot.add_part(&state_machine, of, 2, part).await.is_err(), "it begins anew");
        assert_eq!(store.log.row_keys(None, 9), []);
    }

    #[test]
    fn p1_the_entries_behind_a_snapshot_are_kept_for_as_long_as_it_is_fetched() {
        let outgoing_snapshots = OutgoingSnapshots::default();
        let at = |index| Some(LogPosition { term: Term(1), index: LogIndex(index) });
        let now = clock::now();
        assert_eq!(outgoing_snapshots.needed_from(now), None);
        outgoing_snapshots.begin(2, at(70));
        outgoing_snapshots.begin(3, at(50));
        assert_eq!(outgoing_snapshots.needed_from(now), Some(51));
        outgoing_snapshots.begin(3, at(90));
        assert_eq!(outgoing_snapshots.needed_from(now), Some(51), "the one before may still be installed");
        let ms = Duration::from_millis(1);
        assert_eq!(outgoing_snapshots.needed_from(now + SNAPSHOT_IDLE_TIMEOUT - ms), Some(51));
        let later = clock::now() + SNAPSHOT_IDLE_TIMEOUT + ms;
        std::thread::sleep(Duration::from_millis(20));
        outgoing_snapshots.still_fetching(2);
        assert_eq!(outgoing_snapshots.needed_from(later), Some(71), "the other is given up");
        assert_eq!(outgoing_snapshots.needed_from(later + SNAPSHOT_IDLE_TIMEOUT), None);
    }
}
