//! Pure. The results of recent record changes, so that a repeated proposal gets the first result.
//!
//! Failures are kept too: a late copy of a refused change must not succeed after all.

use std::convert::Infallible;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::{ClusterTime, MessageId};

/// The table's first row key.
const ROWS_FROM: u128 = 218 << 120;
/// The byte after a row's level, which tells it from the rows of other tables.
const TAG: u8 = b'C';

/// A checkpoint row. The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct Row {
    tag: u8,
    result: CommandResult,
    expires_at: ClusterTime,
}

impl CheckpointedRow for Row {
    type Key = MessageId;
    const WHAT: &'static str = "row of a change's result";
    const LEVEL: u8 = ChangeResults::LEVEL;
    const KEYS: Range<u128> = ChangeResults::KEYS;
    const BATCH: usize = 1000;

    fn expires_at(&self) -> ClusterTime {
        self.expires_at
    }

    fn row_key(id: MessageId) -> u128 {
        ROWS_FROM | id.0
    }

    fn key(row_key: u128) -> MessageId {
        MessageId(row_key & !ROWS_FROM)
    }
}

/// The results by the id of their change.
#[derive(Default, Debug)]
pub(crate) struct ChangeResults(CheckpointedMap<Row>);

impl ChangeResults {
    pub(crate) fn get(&self, id: MessageId) -> Option<CommandResult> {
        self.0.entries().get(&id).map(|row| row.result.clone())
    }

    pub(crate) fn insert(&mut self, id: MessageId, result: CommandResult, expires_at: ClusterTime) {
        self.0.insert(id, Row { tag: TAG, result, expires_at });
    }
}

impl Table for ChangeResults {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::RECORDS;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 80);

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn expire(&mut self, now: ClusterTime) {
        while self.0.expire(now).is_some() {}
    }

    fn delta(&mut self) -> RowChanges {
        self.0.delta()
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.0.snapshot()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<ChangeResults, String> {
        CheckpointedMap::load(rows).map(ChangeResults)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, TAG]).then(|| "the result of a change in the panel".into())
    }
}
