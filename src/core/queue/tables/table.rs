//! Pure. The interface between the state machine and a replicated table with its own rows.

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use crate::queue::answer::CommandResult;
use crate::queue::message::ClusterTime;

/// First row key of the tables. Lower keys are those of messages and copies.
pub(crate) const TABLE_ROWS_FROM: u128 = 1 << 127;

/// Changes since the last checkpoint: new or changed rows, and the keys of deleted rows.
pub(crate) type RowChanges = (Vec<(u128, Vec<u8>)>, Vec<u128>);

/// A replicated table that lives in memory and is checkpointed row by row.
pub(crate) trait Table: Default + Send {
    /// The fields of the table's `Command` variant, as a tuple.
    type Command;
    /// The feature level that introduced the table; the first byte of each row.
    const LEVEL: u8;
    /// The table's row keys: at or above [`TABLE_ROWS_FROM`], and shared with no other table.
    const KEYS: Range<u128>;

    /// Decides on the leader whether to propose a command. `no_room` is set while disks are full.
    fn admits(&self, command: &Self::Command, no_room: bool) -> bool;

    /// Applies the committed command of log entry `at`. Must be deterministic.
    fn apply(&mut self, at: LogIndex, now: ClusterTime, command: Self::Command) -> CommandResult;

    /// Removes expired rows. Called at each tick.
    fn expire(&mut self, _now: ClusterTime) {}

    /// Takes the changes since the last call.
    fn delta(&mut self) -> RowChanges;

    /// Returns all current rows. The iterator owns a copy and is read without the queue's lock.
    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<Self>;

    /// Loads the table from the newest checkpoint.
    fn load(rows: Option<&dyn RowSource>) -> Result<Self, String>;

    /// Describes a row for a damage report; `None` if the row is not of this table.
    fn describe_row(row: &[u8]) -> Option<String>;
}

/// Returns the row key for `name`: the top byte of `rows_from`, then 120 bits of the name's SHA-256.
pub(super) fn named_row_key(rows_from: u128, name: &str) -> u128 {
    let hash = digest(&SHA256, name.as_bytes());
    rows_from | hash.as_ref()[..15].iter().fold(0, |key: u128, byte| key << 8 | u128::from(*byte))
}

/// Calls `each` for every row within `range`, reading `batch` rows at a time.
pub(super) fn read_rows(
    rows: Option<&dyn RowSource>,
    range: Range<u128>,
    batch: usize,
    mut each: impl FnMut(u128, &[u8]) -> Result<(), String>,
) -> Result<(), String> {
    let Some(rows) = rows else { return Ok(()) };
    let mut after = range.start - 1;
    loop {
        let mut keys = rows.keys(Some(after), batch);
        keys.retain(|key| range.contains(key));
        let Some(last) = keys.last() else { return Ok(()) };
        after = *last;
        for (key, row) in rows.read(&keys).map_err(|e| e.to_string())? {
            each(key, &row)?;
        }
    }
}
