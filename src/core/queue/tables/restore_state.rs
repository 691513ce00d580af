//! Pure. Whether the cluster may be waiting for a restore, and how far that has come. One row.
//!
//! | state | strangers' unrouted recipients get | next state |
//! | --- | --- | --- |
//! | `Blank` | 451 | `Ordinary`, by its first route; `Loading` |
//! | `Ordinary` | 550 | `Loading`, while it has no route or customer |
//! | `Loading` | 451, as does all other mail | `Restored`; `Loading` of another backup |
//! | `Restored` | 451 until `restore --finish`, then 550 | as `Ordinary` |
//!
//! A cluster that forms at [`feature_level::RESTORE`] begins as `Blank`; an upgraded one never is.

use std::convert::Infallible;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

const ROW_KEY: u128 = 223 << 120;
/// The byte after the row's level, which tells it from the rows of other tables.
const MARK: u8 = b'B';

/// The digest that tells a backup from all others.
pub type BackupId = [u8; 32];

/// An unfinished restore. The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RestoreProgress {
    /// The backup.
    pub backup: BackupId,
    /// The backup's age at the beginning, by which lifetimes are shortened.
    pub age_ms: u64,
    /// The number of loaded parts.
    pub parts: u64,
    /// The number of the last loaded audit record. Later records are this cluster's own.
    pub audit_end: u64,
}

/// The state. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum RestoreState {
    /// The cluster has had a route, or is older than this table.
    #[default]
    Ordinary,
    /// The cluster has never had a route.
    Blank,
    /// A restore has begun.
    Loading(RestoreProgress),
    /// This backup was restored.
    Restored(BackupId),
}

/// The table.
#[derive(Default)]
pub(crate) struct RestoreTable {
    state: RestoreState,
    is_dirty: bool,
}

impl RestoreTable {
    pub(crate) fn get(&self) -> RestoreState {
        self.state
    }

    pub(crate) fn set(&mut self, state: RestoreState) {
        self.state = state;
        self.is_dirty = true;
    }

    /// Returns no row for the default, so that older versions can read the checkpoints.
    fn rows(&self) -> Vec<(u128, Vec<u8>)> {
        let row = || (ROW_KEY, encode_row(Self::LEVEL, &(MARK, self.state)));
        Vec::from_iter((self.state != RestoreState::Ordinary).then(row))
    }
}

impl Table for RestoreTable {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::RESTORE;
    const KEYS: Range<u128> = ROW_KEY..ROW_KEY + 1;

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        match (std::mem::take(&mut self.is_dirty), self.state) {
            (false, _) => RowChanges::default(),
            (true, RestoreState::Ordinary) => (Vec::new(), vec![ROW_KEY]),
            (true, _) => (self.rows(), Vec::new()),
        }
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.rows().into_iter().map(|row| SnapshotChunk { rows: vec![row], bodies: Vec::new() })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<RestoreTable, String> {
        let mut table = RestoreTable::default();
        read_rows(rows, Self::KEYS, 1, |_, row| {
            table.state = decode_row::<(u8, RestoreState)>("row of the restore's state", row)?.1;
            Ok(())
        })?;
        Ok(table)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, MARK]).then(|| "the state of a restore".into())
    }
}
