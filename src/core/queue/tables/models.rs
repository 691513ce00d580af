//! Pure. The bodies that hold the filter's learned models. One row lists them.
//!
//! A model is content, because its hashed words can be tested by guessing. So its bytes lie only
//! in bodies, which are erased. A record says which model counts.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

const ROW_KEY: u128 = (223 << 120) + 1;
/// The byte after the row's level, which tells it from the rows of other tables.
const MARK: u8 = b'L';
const WHAT: &str = "row of the learned models";
/// Most parts of one model.
pub const PARTS_MAX: u16 = 32;
/// Most models at once: the one in use, and those that are being stored.
const MODELS_MAX: usize = 8;

/// The SHA-256 of a model's bytes.
pub type ModelId = [u8; 32];

/// A change of the table. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ModelStep {
    /// Stores this entry's body as the part of this number, from 0.
    Store(ModelId, u16),
    /// Erases a model, unless a part of it was stored after this entry.
    Erase(ModelId, LogIndex),
}

/// The parts of one model.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct StoredModel {
    /// The entry that holds each part.
    pub parts: BTreeMap<u16, LogIndex>,
    /// The last entry that stored one.
    pub changed_by: LogIndex,
    /// The time of that entry.
    pub changed_at: ClusterTime,
}

impl StoredModel {
    /// Returns the entries of its first `count` parts, if it has them all.
    pub fn bodies(&self, count: u16) -> Option<Vec<LogIndex>> {
        (0..count).map(|number| self.parts.get(&number).copied()).collect()
    }
}

/// The table.
#[derive(Default)]
pub(crate) struct Models {
    pub(crate) all: BTreeMap<ModelId, StoredModel>,
    is_dirty: bool,
}

impl Models {
    /// Applies the step of entry `at`, and adds the bodies that are no longer needed to `erase`.
    pub(crate) fn step(
        &mut self,
        (at, now): (LogIndex, ClusterTime),
        step: ModelStep,
        erase: &mut Vec<LogIndex>,
    ) -> CommandResult {
        match step {
            ModelStep::Store(id, number) => {
                if number >= PARTS_MAX || self.all.len() >= MODELS_MAX && !self.all.contains_key(&id) {
                    erase.push(at);
                    return CommandResult::NoRoom;
                }
                let model = self.all.entry(id).or_default();
                // The newer copy stays, so storing a model again mends a damaged part.
                erase.extend(model.parts.insert(number, at));
                model.changed_by = at;
                model.changed_at = now;
            }
            ModelStep::Erase(id, seen) if self.all.get(&id).is_some_and(|it| it.changed_by <= seen) => {
                erase.extend(self.all.remove(&id).into_iter().flat_map(|it| it.parts.into_values()));
            }
            ModelStep::Erase(..) => return CommandResult::Conflict,
        }
        self.is_dirty = true;
        CommandResult::Done
    }

    /// Lists the bodies of all parts.
    pub(crate) fn bodies(&self) -> Vec<LogIndex> {
        self.all.values().flat_map(|it| it.parts.values().copied()).collect()
    }

    /// Lists the bodies that `row` needs, if it is this table's.
    pub(crate) fn bodies_of_row(row: &[u8]) -> Vec<LogIndex> {
        let decoded = Self::describe_row(row).and_then(|_| decode_row::<(u8, _)>(WHAT, row).ok());
        decoded.map(|(_, all)| Models { all, is_dirty: false }.bodies()).unwrap_or_default()
    }

    fn rows(&self) -> Vec<(u128, Vec<u8>)> {
        let row = || (ROW_KEY, encode_row(Self::LEVEL, &(MARK, &self.all)));
        Vec::from_iter((!self.all.is_empty()).then(row))
    }
}

impl Table for Models {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::PROTECTION;
    const KEYS: Range<u128> = ROW_KEY..ROW_KEY + 1;

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        match (std::mem::take(&mut self.is_dirty), self.all.is_empty()) {
            (false, _) => RowChanges::default(),
            (true, true) => (Vec::new(), vec![ROW_KEY]),
            (true, false) => (self.rows(), Vec::new()),
        }
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let bodies = self.bodies();
        self.rows().pop().map(|row| SnapshotChunk { rows: vec![row], bodies }).into_iter()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Models, String> {
        let mut table = Models::default();
        read_rows(rows, Self::KEYS, 1, |_, row| {
            table.all = decode_row::<(u8, _)>(WHAT, row)?.1;
            Ok(())
        })?;
        Ok(table)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, MARK]).then(|| "the filter's learned model".into())
    }
}

#[cfg(test)]
#[test]
fn each_body_is_listed_or_erased() {
    let mut table = Models::default();
    let mut erased = Vec::new();
    let steps = [
        ModelStep::Store([1; 32], 0),
        ModelStep::Store([1; 32], 0),
        ModelStep::Store([1; 32], PARTS_MAX),
        ModelStep::Store([2; 32], 1),
        ModelStep::Erase([2; 32], LogIndex(3)),
        ModelStep::Erase([1; 32], LogIndex(2)),
    ];
    for (step, at) in steps.into_iter().zip(1..) {
        table.step((LogIndex(at), ClusterTime(0)), step, &mut erased);
    }
    assert_eq!(erased, [1, 3, 2].map(LogIndex));
    let row = table.delta().0.remove(0).1;
    assert_eq!(Models::bodies_of_row(&row), [LogIndex(4)]);
    let steps = [ModelStep::Store([1; 32], 2), ModelStep::Erase([1; 32], LogIndex(3))];
    let commands = steps.map(|step| crate::queue::Command::Model { step }.encode());
    crate::queue::golden::assert_golden("models-22", &[commands.concat(), row].concat());
}
