//! Pure. The journal of a fleet's settings: the recent changes, one row each, and one row of state.
//!
//! The oldest change goes beyond any of three bounds. A replica that needs it takes a full copy.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};
use holdfast_storage::codec;

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::fleet::Primacy;
use crate::queue::message::ClusterTime;
use crate::queue::shared_settings::change::SettingsChange;
use crate::queue::shared_settings::position::{History, Place, Position};
use crate::queue::shared_settings::step::FollowedChange;

/// The key of the state's row. A change's key adds its serial.
const ROWS_FROM: u128 = 222 << 120;
/// The bytes after a row's level, which tell it from the rows of other tables.
const STATE_MARK: u8 = b'j';
const CHANGE_MARK: u8 = b'J';
/// Most encoded bytes of all changes.
const BYTES_MAX: usize = 64 << 20;
/// Most changes. A full copy is quicker than following more, each in a log entry of its own.
pub(crate) const CHANGES_MAX: usize = if cfg!(test) { 20 } else { 10_000 };
/// Time for which a change is kept. Deleted records live on in the journal for that long.
const KEPT_MS: u64 = 86_400_000;
/// Most lines about discarded changes, and the time for which they are kept.
pub const DISCARDED_MAX: usize = 20;
const DISCARDED_KEPT_MS: u64 = 7 * 86_400_000;
/// Rows that are read in one step.
const READ_BATCH: usize = 16;
const WHAT: &str = "row of the journal of settings";

/// Mark, the position before the oldest change, former primaries' ends, the copy, discarded changes.
type StateRow = (u8, Option<Position>, Vec<Position>, Option<u64>, Vec<String>, ClusterTime);
/// Mark, position, time and change.
type ChangeRow = (u8, Position, ClusterTime, Arc<SettingsChange>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    position: Position,
    /// The time of the change on this cluster's clock.
    at: ClusterTime,
    change: Arc<SettingsChange>,
    bytes: usize,
}

impl Entry {
    fn new(position: Position, at: ClusterTime, change: Arc<SettingsChange>) -> Entry {
        Entry { position, at, bytes: codec::encode(&change).len(), change }
    }

    fn row(&self) -> (u128, Vec<u8>) {
        let row: ChangeRow = (CHANGE_MARK, self.position, self.at, self.change.clone());
        (ROWS_FROM | u128::from(self.position.serial), encode_row(SettingsJournal::LEVEL, &row))
    }
}

/// The journal. It has no row outside a fleet.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct SettingsJournal {
    history: History,
    /// One for each position of `history` but the first.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The full copy that is under way.
    copy: Option<u64>,
    discarded: Vec<String>,
    discarded_at: ClusterTime,
    /// Serials whose rows changed since the last checkpoint; 0 stands for the state's row.
    dirty: BTreeSet<u64>,
}

impl SettingsJournal {
    /// Returns the positions that the settings have passed.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the present position; `None` before and during a full copy.
    pub fn head(&self) -> Option<Position> {
        self.history.head()
    }

    /// Returns the changes of this cluster that a full copy has undone in the last week, in words.
    pub fn discarded(&self) -> &[String] {
        &self.discarded
    }

    /// Returns the changes after `position`, until they pass `bytes_max`; `None` if it is not kept.
    pub fn after(
        &self,
        position: Position,
        now: ClusterTime,
        bytes_max: usize,
    ) -> Option<Vec<FollowedChange>> {
        let base = self.history.positions.front().filter(|_| self.history.place(position) == Place::Kept)?;
        let mut changes = Vec::new();
        let mut after = position;
        let mut bytes = 0;
        for entry in self.entries.range((position.serial - base.serial) as usize..) {
            if bytes > bytes_max {
                break;
            }
            let age_ms = now.0.saturating_sub(entry.at.0);
            let change = entry.change.clone();
            changes.push(FollowedChange { after, position: entry.position, age_ms, change });
            after = entry.position;
            bytes += entry.bytes;
        }
        Some(changes)
    }

    /// Returns the changes that `other` does not include, oldest first.
    pub fn missing_from(&self, other: &History) -> Vec<Arc<SettingsChange>> {
        let missing = self.entries.iter().filter(|entry| !other.includes(entry.position));
        missing.map(|entry| entry.change.clone()).collect()
    }

    /// Appends a change that this cluster has made as the primary.
    pub(crate) fn append(&mut self, primacy: Primacy, now: ClusterTime, change: SettingsChange) {
        let position = Position::after(self.head(), primacy, &codec::encode(&change));
        self.push(position, now, Arc::new(change));
    }

    /// Appends a change. Without a position before it, only its own position is kept.
    pub(crate) fn push(&mut self, position: Position, at: ClusterTime, change: Arc<SettingsChange>) {
        if self.head().is_some() {
            let entry = Entry::new(position, at, change);
            self.bytes += entry.bytes;
            self.entries.push_back(entry);
            self.dirty.insert(position.serial);
        }
        self.history.push(position);
        self.copy = None;
        self.dirty.insert(0);
        while self.bytes > BYTES_MAX || self.entries.len() > CHANGES_MAX {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.history.positions.pop_front();
            self.bytes -= entry.bytes;
            self.dirty.extend([0, entry.position.serial]);
        }
    }

    /// Forgets all changes and keeps the position, so that every replica takes a full copy.
    pub(crate) fn forget_all(&mut self) {
        while !self.entries.is_empty() {
            self.forget_oldest();
        }
    }

    /// Enters the `ends` of a merged branch. Every replica gets them with a full copy.
    pub(crate) fn finish_merge(&mut self, ends: Vec<Position>) {
        self.forget_all();
        self.history.add_ends(ends);
        self.dirty.insert(0);
    }

    pub(crate) fn is_copying(&self, copy: u64) -> bool {
        self.copy == Some(copy)
    }

    pub(crate) fn begin_copy(&mut self, copy: u64, discarded: Vec<String>, now: ClusterTime) {
        self.forget_all();
        self.history = History::default();
        self.copy = Some(copy);
        if !discarded.is_empty() {
            self.discarded = discarded;
            self.discarded_at = now;
            self.discarded.truncate(DISCARDED_MAX);
        }
        self.dirty.insert(0);
    }

    pub(crate) fn finish_copy(&mut self, head: Position, ends: Vec<Position>) {
        self.history = History { positions: [head].into(), ends };
        self.copy = None;
        self.dirty.insert(0);
    }

    fn state_row(&self) -> Option<(u128, Vec<u8>)> {
        let base = self.history.positions.front().copied();
        let ends = self.history.ends.clone();
        let row: StateRow = (STATE_MARK, base, ends, self.copy, self.discarded.clone(), self.discarded_at);
        (base.is_some() || self.copy.is_some()).then(|| (ROWS_FROM, encode_row(Self::LEVEL, &row)))
    }

    fn row(&self, serial: u64) -> Option<(u128, Vec<u8>)> {
        if serial == 0 {
            return self.state_row();
        }
        let offset = serial.checked_sub(self.entries.front()?.position.serial)?;
        self.entries.get(offset as usize).map(Entry::row)
    }
}

impl Table for SettingsJournal {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::FLEET;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 64);

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn expire(&mut self, now: ClusterTime) {
        while self.entries.front().is_some_and(|entry| entry.at.0 + KEPT_MS <= now.0) {
            self.forget_oldest();
        }
        if !self.discarded.is_empty() && self.discarded_at.0 + DISCARDED_KEPT_MS <= now.0 {
            self.discarded.clear();
            self.dirty.insert(0);
        }
    }

    fn delta(&mut self) -> RowChanges {
        let (mut rows, mut gone) = RowChanges::default();
        for serial in std::mem::take(&mut self.dirty) {
            match self.row(serial) {
                Some(row) => rows.push(row),
                None => gone.push(ROWS_FROM | u128::from(serial)),
            }
        }
        (rows, gone)
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let rows =
            self.state_row().into_iter().chain(self.entries.clone().into_iter().map(|entry| entry.row()));
        rows.map(|row| SnapshotChunk { rows: vec![row], bodies: Vec::new() })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<SettingsJournal, String> {
        let mut found = SettingsJournal::default();
        read_rows(rows, Self::KEYS, READ_BATCH, |key, row| {
            if key == ROWS_FROM {
                let (_, base, ends, copy, discarded, discarded_at): StateRow = decode_row(WHAT, row)?;
                let history = History { positions: base.into_iter().collect(), ends };
                found =
                    SettingsJournal { history, copy, discarded, discarded_at, ..SettingsJournal::default() };
            } else {
                let (_, position, at, change): ChangeRow = decode_row(WHAT, row)?;
                let entry = Entry::new(position, at, change);
                found.bytes += entry.bytes;
                found.history.positions.push_back(position);
                found.entries.push_back(entry);
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        matches!(row, [Self::LEVEL, STATE_MARK | CHANGE_MARK, ..]).then(|| "the journal of settings".into())
    }
}
