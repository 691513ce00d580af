//! Pure. The audit log: a hash chain of the operators' acts, one checkpoint row per record.
//!
//! The oldest records go once there are [`RECORDS_MAX`]. Each record holds its predecessor's hash,
//! so the rest stays verifiable. A full disk refuses no record, because it needs operators most.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use data_encoding::HEXLOWER;
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};
use serde::{Deserialize, Serialize};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

/// The table's first row key.
const ROWS_FROM: u128 = 13 << 124;
/// Most records kept. An act takes two or three.
pub const RECORDS_MAX: usize = 100_000;
/// Records within [`FLOOD_DAYS`] at which only admins may add more. The rest is their reserve.
pub const FLOOD_RECORDS: usize = RECORDS_MAX / 10 * 9;
/// Days for which no role below admin can push a record out.
pub const FLOOD_DAYS: u64 = 30;
/// Most bytes of all texts of one event.
pub const EVENT_BYTES_MAX: usize = 900;
/// Rows per read and per snapshot chunk.
const BATCH: usize = 200;
const WHAT: &str = "row of the audit log";

/// The progress of an act. The order of variants is part of the log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The act is about to take effect.
    Started,
    /// The act has chosen its messages and is about to change them.
    Selected,
    /// The act succeeded.
    Done,
    /// The act was refused or stopped by an error.
    Failed,
    /// The operator left, time ran out, or the outcome is unknown.
    Interrupted,
}

impl Stage {
    /// Returns the name in JSON and in the hashed text.
    pub fn word(self) -> &'static str {
        match self {
            Stage::Started => "started",
            Stage::Selected => "selected",
            Stage::Done => "done",
            Stage::Failed => "failed",
            Stage::Interrupted => "interrupted",
        }
    }
}

/// One stage of one act. The order of fields is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct AuditEvent {
    /// The act's random id, shared by all its events. It is below 2^53, so JSON readers keep it.
    pub act: u64,
    /// The stage that the act has reached.
    pub stage: Stage,
    /// Wall time on `node`.
    pub unix_ms: u64,
    /// The node that carried the act out.
    pub node: u64,
    /// The operator's name.
    pub operator: String,
    /// The operator's role.
    pub role: String,
    /// The act in the words of the command line, without the local part of any address.
    pub action: String,
    /// Messages selected or changed so far.
    pub messages: u64,
}

impl AuditEvent {
    /// Identifies the event among repeated proposals.
    pub fn key(&self) -> (u64, Stage) {
        (self.act, self.stage)
    }

    /// True if the texts are bounded and free of control characters, which separate hashed fields.
    pub(crate) fn is_well_formed(&self) -> bool {
        let texts = [&self.operator, &self.role, &self.action];
        texts.iter().map(|text| text.len()).sum::<usize>() <= EVENT_BYTES_MAX
            && !texts.iter().any(|text| text.contains(char::is_control))
    }
}

/// An event in its place in the chain. The order of fields is part of the row format.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The position in the chain, from 1.
    pub number: u64,
    /// The predecessor's hash; empty in record 1.
    pub previous: String,
    /// The content.
    #[serde(flatten)]
    pub event: AuditEvent,
    /// SHA-256, in hexadecimal, of the other fields in their order, each followed by a line feed.
    pub hash: String,
}

impl AuditRecord {
    /// Returns the record that follows `last`.
    pub fn after(last: Option<&AuditRecord>, event: AuditEvent) -> AuditRecord {
        let (number, previous) = last.map_or((1, String::new()), |last| (last.number + 1, last.hash.clone()));
        let mut record = AuditRecord { number, previous, event, hash: String::new() };
        record.hash = record.computed_hash();
        record
    }

    /// True if the record matches its hash and follows `last`, where that is still known.
    pub fn continues(&self, last: Option<&AuditRecord>) -> bool {
        self.hash == self.computed_hash()
            && last.is_none_or(|last| {
                last.number.checked_add(1) == Some(self.number) && last.hash == self.previous
            })
    }

    fn computed_hash(&self) -> String {
        let AuditEvent { act, stage, unix_ms, node, operator, role, action, messages } = &self.event;
        let number = self.number;
        let previous = &self.previous;
        let stage = stage.word();
        let text = format!(
            "{number}\n{previous}\n{act}\n{stage}\n{unix_ms}\n{node}\n{operator}\n{role}\n{action}\n{messages}\n"
        );
        HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())
    }

    fn row(&self) -> (u128, Vec<u8>) {
        (row_key(self.number), encode_row(AuditLog::LEVEL, self))
    }
}

fn row_key(number: u64) -> u128 {
    ROWS_FROM | u128::from(number)
}

/// The table of audit records.
#[derive(Default)]
pub struct AuditLog {
    records: VecDeque<Arc<AuditRecord>>,
    /// The keys of the events in `records`.
    keys: BTreeSet<(u64, Stage)>,
    /// The numbers of the records in the last checkpoint.
    checkpointed: Range<u64>,
    /// The lowest number that a restore has given to another record since then.
    rewritten_from: Option<u64>,
}

impl AuditLog {
    /// The records, oldest first.
    pub fn records(&self) -> &VecDeque<Arc<AuditRecord>> {
        &self.records
    }

    /// True if the newest `count` records began within the last [`FLOOD_DAYS`].
    pub fn is_flooded(&self, count: usize, now_unix_ms: u64) -> bool {
        let first = self.records.len().checked_sub(count).and_then(|at| self.records.get(at));
        first.is_some_and(|first| now_unix_ms.saturating_sub(first.event.unix_ms) < FLOOD_DAYS * 86_400_000)
    }

    fn numbers(&self) -> Range<u64> {
        self.records
            .front()
            .zip(self.records.back())
            .map_or(0..0, |(first, last)| first.number..last.number + 1)
    }

    fn append(&mut self, event: AuditEvent, records_max: usize) {
        if !self.keys.contains(&event.key()) {
            self.push(AuditRecord::after(self.records.back().map(Arc::as_ref), event), records_max);
        }
    }

    fn push(&mut self, record: AuditRecord, records_max: usize) {
        self.keys.insert(record.event.key());
        self.records.push_back(Arc::new(record));
        if self.records.len() > records_max
            && let Some(oldest) = self.records.pop_front()
        {
            self.keys.remove(&oldest.event.key());
        }
    }

    /// Removes the records after number `end`, and returns their events.
    fn take_after(&mut self, end: u64) -> Vec<AuditEvent> {
        self.rewritten_from = Some(self.rewritten_from.unwrap_or(u64::MAX).min(end + 1));
        let later = self.records.split_off(self.records.partition_point(|record| record.number <= end));
        for record in &later {
            self.keys.remove(&record.event.key());
        }
        later.iter().map(|record| record.event.clone()).collect()
    }

    /// Puts a backup's records after number `end`, 0 at first, and returns the new end. They keep
    /// their hashes, and the cluster's own records are chained after them.
    pub(crate) fn insert_restored(&mut self, mut end: u64, records: Vec<AuditRecord>) -> u64 {
        if records.is_empty() {
            return end;
        }
        let own = self.take_after(end);
        for record in records {
            // A gap is closed, but the hash still shows it to `audit --verify`.
            end = if end == 0 { record.number } else { end + 1 };
            self.push(AuditRecord { number: end, ..record }, RECORDS_MAX);
        }
        own.into_iter().for_each(|event| self.append(event, RECORDS_MAX));
        end
    }

    /// Drops an unfinished restore's records, which end at number `end`.
    pub(crate) fn drop_restored(&mut self, end: u64) {
        if end > 0 {
            let own = self.take_after(end);
            self.take_after(0);
            own.into_iter().for_each(|event| self.append(event, RECORDS_MAX));
        }
    }

    /// Asserts that the chain is whole and holds each event once.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn check(&self) {
        let mut last = None;
        for record in &self.records {
            assert!(record.continues(last) && self.keys.contains(&record.event.key()), "{record:?}");
            last = Some(record);
        }
        assert_eq!(self.keys.len(), self.records.len());
    }
}

impl Table for AuditLog {
    type Command = (Vec<AuditEvent>,);
    const LEVEL: u8 = feature_level::AUDIT;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 64);

    fn admits(&self, _: &Self::Command, _no_room: bool) -> bool {
        true
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, (events,): Self::Command) -> CommandResult {
        if !events.iter().all(AuditEvent::is_well_formed) {
            return CommandResult::Malformed;
        }
        events.into_iter().for_each(|event| self.append(event, RECORDS_MAX));
        CommandResult::Done
    }

    fn delta(&mut self) -> RowChanges {
        let now = self.numbers();
        let before = std::mem::replace(&mut self.checkpointed, now.clone());
        let changed_from = before.end.min(self.rewritten_from.take().unwrap_or(u64::MAX));
        let first_new = self.records.partition_point(|record| record.number < changed_from);
        let rows = self.records.range(first_new..).map(|record| record.row());
        let gone = (before.start..before.end.min(now.start)).chain(now.end.max(before.start)..before.end);
        (rows.collect(), gone.map(row_key).collect())
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let mut all = self.records.clone().into_iter();
        std::iter::from_fn(move || {
            let rows: Vec<_> = all.by_ref().take(BATCH).map(|record| record.row()).collect();
            (!rows.is_empty()).then_some(SnapshotChunk { rows, bodies: Vec::new() })
        })
    }

    /// Loads a broken chain too: it must not stop mail, and `audit --verify` reports it.
    fn load(rows: Option<&dyn RowSource>) -> Result<AuditLog, String> {
        let mut log = AuditLog::default();
        read_rows(rows, Self::KEYS, BATCH, |_, row| {
            let record: AuditRecord = decode_row(WHAT, row)?;
            log.keys.insert(record.event.key());
            log.records.push_back(Arc::new(record));
            Ok(())
        })?;
        log.records.make_contiguous().sort_by_key(|record| record.number);
        log.checkpointed = log.numbers();
        Ok(log)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        if row.first() != Some(&Self::LEVEL) {
            return None;
        }
        Some(format!("audit record {}", decode_row::<AuditRecord>(WHAT, row).ok()?.number))
    }
}

#[cfg(any(test, feature = "sim"))]
impl AuditEvent {
    /// Returns an event for tests.
    pub fn example(act: u64, stage: Stage) -> AuditEvent {
        let operator = "oncall".into();
        let role = "queue".into();
        let action = "queue remove --all".into();
        AuditEvent { act, stage, unix_ms: 1_790_000_000_000, node: 2, operator, role, action, messages: 3 }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn p8_old_audit_records_leave_memory_and_checkpoints() {
        for interval in [1, 3, 5, 12] {
            let mut log = AuditLog::default();
            let mut stored = BTreeMap::new();
            for act in 1..=60 {
                log.append(AuditEvent::example(act, Stage::Done), 5);
                log.append(AuditEvent::example(act, Stage::Done), 5);
                log.check();
                if act % interval == 0 {
                    let (rows, gone) = log.delta();
                    rows.into_iter().for_each(|(key, row)| assert!(stored.insert(key, row).is_none()));
                    gone.iter().for_each(|key| assert!(stored.remove(key).is_some()));
                    assert_eq!(stored, log.snapshot().flat_map(|chunk| chunk.rows).collect());
                }
            }
            assert_eq!(log.numbers(), 56..61);
        }
    }

    #[test]
    fn an_audit_log_is_flooded_only_by_recent_records() {
        let mut log = AuditLog::default();
        let day_ms = 86_400_000;
        for day in [0, 40, 41] {
            log.append(AuditEvent { unix_ms: day * day_ms, ..AuditEvent::example(day, Stage::Done) }, 5);
        }
        let flooded =
            [(4, 41), (3, 41), (2, 69), (2, 70)].map(|(count, day)| log.is_flooded(count, day * day_ms));
        assert_eq!(flooded, [false, false, true, false]);
    }

    #[test]
    fn an_oversized_or_ambiguous_audit_event_is_refused() {
        for action in ["a\nb".into(), "a".repeat(EVENT_BYTES_MAX)] {
            let events = vec![AuditEvent { action, ..AuditEvent::example(1, Stage::Done) }];
            assert_eq!(
                AuditLog::default().apply(LogIndex(1), ClusterTime(0), (events,)),
                CommandResult::Malformed
            );
        }
    }
}
