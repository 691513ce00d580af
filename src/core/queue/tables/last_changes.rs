//! Pure. The position of the last change of each setting of a fleet, deletions included.
//!
//! A merge reads from it what each side has changed, long after the journal has forgotten that.

use std::convert::Infallible;
use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};
use holdfast_storage::codec;

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::mailboxes::ListChange;
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::queue::shared_settings::change::SettingsChange;
use crate::queue::shared_settings::position::Position;

const ROWS_FROM: u128 = (222 << 120) + (1 << 100);

/// The byte after a row's level, which tells it from the rows of other tables.
const MARK: u8 = b'L';

/// Most settings whose last change is known. The oldest change gives way.
pub const LAST_CHANGES_MAX: usize = 100_000;

/// Most names of one change of a list that are noted one by one.
const NAMES_MAX: usize = 200;

/// A setting. The order of variants is part of the format.
#[derive(Clone, Copy, Debug, Encode)]
pub enum Setting<'a> {
    /// A record, by its key.
    Record(&'a str),
    /// A route, by its name.
    Route(&'a str),
    /// A pause, by its name.
    Pause(&'a str),
    /// A domain's list. Every change of the list counts.
    List(&'a str),
    /// A name in a domain's list.
    Mailbox(&'a str, &'a str),
    /// All names of a domain's list, for a change of too many to note.
    AllMailboxes(&'a str),
}

/// A hash that names a [`Setting`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct SettingId(pub u64);

impl Setting<'_> {
    /// Returns its id.
    pub fn id(self) -> SettingId {
        let hash = digest(&SHA256, &codec::encode(&self));
        SettingId(hash.as_ref()[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }
}

/// The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct Row(u8, Position);

impl CheckpointedRow for Row {
    type Key = SettingId;
    const WHAT: &'static str = "row of a setting's last change";
    const LEVEL: u8 = feature_level::MERGES;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 64);
    const BATCH: usize = 5000;

    /// No row expires. This is the order in which they give way.
    fn expires_at(&self) -> ClusterTime {
        ClusterTime(self.1.serial)
    }

    fn row_key(id: SettingId) -> u128 {
        ROWS_FROM + u128::from(id.0)
    }

    fn key(row_key: u128) -> SettingId {
        SettingId((row_key - ROWS_FROM) as u64)
    }
}

/// The table. It has no row outside a fleet.
#[derive(Default)]
pub(crate) struct LastChanges(CheckpointedMap<Row>);

impl LastChanges {
    pub(crate) fn all(&self) -> Vec<(SettingId, Position)> {
        self.0.entries().iter().map(|(id, row)| (*id, row.1)).collect()
    }

    /// Notes the settings that the change at `position` touches.
    pub(crate) fn note(&mut self, position: Position, change: &SettingsChange) {
        let mut note = |setting: Setting<'_>| self.insert(setting.id(), position);
        let SettingsChange { records, lists, routes, pauses } = change;
        records.iter().for_each(|write| note(Setting::Record(&write.key)));
        routes.iter().for_each(|(name, _)| note(Setting::Route(name)));
        pauses.iter().for_each(|(name, _)| note(Setting::Pause(name)));
        for (domain, changes) in lists {
            note(Setting::List(domain));
            for change in changes {
                match change {
                    ListChange::Add(names) | ListChange::Remove(names) if names.len() <= NAMES_MAX => {
                        names.iter().for_each(|name| note(Setting::Mailbox(domain, name)));
                    }
                    ListChange::Add(_) | ListChange::Remove(_) | ListChange::Drop => {
                        note(Setting::AllMailboxes(domain))
                    }
                    ListChange::Enforce => {}
                }
            }
        }
    }

    pub(crate) fn insert(&mut self, id: SettingId, position: Position) {
        self.0.insert(id, Row(MARK, position));
        self.truncate(LAST_CHANGES_MAX);
    }

    /// Forgets all but the `count` newest changes.
    pub(crate) fn truncate(&mut self, count: usize) {
        while self.0.entries().len() > count {
            self.0.expire(ClusterTime(u64::MAX));
        }
    }
}

impl Table for LastChanges {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::MERGES;
    const KEYS: Range<u128> = Row::KEYS;

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        self.0.delta()
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.0.snapshot()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<LastChanges, String> {
        CheckpointedMap::load(rows).map(LastChanges)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        row.starts_with(&[Self::LEVEL, MARK]).then(|| "the last change of a setting".into())
    }
}
