//! Pure. Remembers the forks of this cluster's history.
//!
//! | row | says | is removed |
//! | --- | --- | --- |
//! | term | so many messages waited when a leader began | after [`TERMS_MAX`] later ones |
//! | report | what a node saved from a history that gave way, and what was lost | 30 days after its acknowledgment |
//! | sighting | a machine has another history, and has not handed it over. It is a report with its node's id | with that node's report, or as a report is |
//! | saved | a message of such a history is in the queue, or has been | after 30 days |
//!
//! Saved mail gets a new id, because the cluster could still issue its old one. Its [`Origin`]
//! makes it count once, also after a crash, and if several nodes offer it.

use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, LogPosition, RowSource, SnapshotChunk};
use serde::{Deserialize, Serialize};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::{ClusterTime, Envelope, Message, MessageId};
use crate::queue::origin::Origin;

const TERMS_FROM: u128 = (223 << 120) + (1 << 116);
const REPORTS_FROM: u128 = TERMS_FROM + (1 << 64);
const SAVED_FROM: u128 = TERMS_FROM + (1 << 112);

/// Leaders whose beginning is remembered.
const TERMS_MAX: usize = 256;
/// Time for which saved messages and acknowledged reports are remembered.
const REMEMBER_MS: u64 = 30 * 24 * 3600 * 1000;
/// Most rows that one tick removes.
const EXPIRE_MAX: usize = 5000;
/// Most lost changes that a report lists.
pub const LOST_CHANGES_MAX: usize = 500;
/// Most characters of one of them.
pub const LOST_CHANGE_CHARS_MAX: usize = 400;

impl Origin {
    /// Returns the origin of `message`, which may have been saved before.
    pub fn of(message: &Message) -> Origin {
        Origin::of_accepted(message.id, &message.envelope, message.size)
    }

    /// Returns the origin of the message that an `Accept` with these fields makes.
    pub(crate) fn of_accepted(id: MessageId, envelope: &Envelope, size: u64) -> Origin {
        envelope.extensions.tagged.origin.as_deref().copied().unwrap_or_else(|| {
            let addresses = Vec::from_iter(envelope.recipients.iter().map(|it| &it.address));
            let digests = &envelope.extensions.tagged.digests;
            let facts = (size, envelope.arrival_unix_s, &envelope.sender, addresses, digests);
            Origin { id: id.0, check: crc32fast::hash(&holdfast_storage::codec::encode(&facts)) }
        })
    }

    /// Returns the id that its sender was told.
    pub fn id(self) -> MessageId {
        MessageId(self.id)
    }

    fn key(self) -> u128 {
        u128::from(self.check) << 80 | self.id & ((1 << 80) - 1)
    }
}

/// What became of a history that gave way on one node. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
pub struct ForkReport {
    /// The node that had that history.
    pub node: u64,
    /// The last entry that both histories are known to share.
    pub last_shared_index: u64,
    /// The histories had parted by this time, in seconds since 1970.
    pub parted_by_unix_s: u64,
    /// The time of this report.
    pub reported_unix_s: u64,
    /// Waiting messages that only that history had, and that the cluster has now.
    pub saved: u64,
    /// Those of them that were put on hold, because a change of their route was lost.
    pub held: u64,
    /// Messages that the cluster does not deliver again, because that history had settled them.
    pub settled: u64,
    /// Messages that both histories deliver; `None` if that cannot be told.
    pub twice: Option<u64>,
    /// Damaged messages and places in that history's log.
    pub damaged: u64,
    /// The changes of settings that only that history had. Withdrawn rights come first.
    pub lost_changes: Vec<String>,
    /// The number of those beyond [`LOST_CHANGES_MAX`].
    pub more_lost_changes: u64,
    /// The operator who has acknowledged it.
    pub acknowledged_by: Option<String>,
}

impl ForkReport {
    /// True if the report with this `id` is a sighting, of which only the node and the time count.
    pub fn is_sighting(&self, id: u64) -> bool {
        id == self.node
    }
}

/// A change of the table. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum ForkStep {
    /// Adds the report with this id unless it is there, or a sighting unless its node has an unread report.
    Report(u64, ForkReport),
    /// Records that an operator has read the report with this id.
    Acknowledge(u64, String),
}

/// Implements [`CheckpointedRow`] for a row with the field `until`, and keys of so many bits.
macro_rules! row {
    ($row:ident, $what:literal, $key:ty, $from:expr, $bits:literal, $batch:literal) => {
        impl CheckpointedRow for $row {
            type Key = $key;
            const WHAT: &'static str = $what;
            const LEVEL: u8 = feature_level::FORKS;
            const KEYS: Range<u128> = $from..$from + (1 << $bits);
            const BATCH: usize = $batch;

            fn expires_at(&self) -> ClusterTime {
                self.until
            }

            fn row_key(key: $key) -> u128 {
                $from + u128::from(key)
            }

            fn key(row_key: u128) -> $key {
                (row_key - $from) as $key
            }
        }
    };
}

const NEVER: ClusterTime = ClusterTime(u64::MAX);

/// Keyed by the index of a term's first command. The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct TermRow {
    term: u64,
    waiting: u64,
    until: ClusterTime,
}

/// The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct ReportRow {
    report: ForkReport,
    until: ClusterTime,
}

/// Keyed by an [`Origin`].
#[derive(Clone, Debug, Encode, Decode)]
struct SavedRow {
    until: ClusterTime,
}

row!(TermRow, "row of a term", u64, TERMS_FROM, 64, 1000);
row!(ReportRow, "report of a fork", u64, REPORTS_FROM, 64, 1);
row!(SavedRow, "row of a saved message", u128, SAVED_FROM, 112, 5000);

/// The table.
#[derive(Default, Debug)]
pub struct Forks {
    terms: CheckpointedMap<TermRow>,
    reports: CheckpointedMap<ReportRow>,
    saved: CheckpointedMap<SavedRow>,
}

impl Forks {
    /// Lists the reports with their ids.
    pub fn reports(&self) -> impl Iterator<Item = (u64, &ForkReport)> {
        self.reports.entries().iter().map(|(id, row)| (*id, &row.report))
    }

    /// True if a report or a sighting of `node` is not acknowledged.
    pub fn has_unread(&self, node: u64) -> bool {
        self.reports().any(|(_, it)| it.node == node && it.acknowledged_by.is_none())
    }

    /// True if a sighting of `node` is not acknowledged.
    pub fn awaits_mail_of(&self, node: u64) -> bool {
        self.reports.entries().get(&node).is_some_and(|row| row.report.acknowledged_by.is_none())
    }

    /// Returns the first command of the first term after entry `index`, with the number of messages
    /// that waited then; `None` if there is none, or it may have been forgotten.
    pub fn next_term(&self, index: LogIndex) -> Option<(LogIndex, u64)> {
        let terms = self.terms.entries();
        terms.range(..=index.0).next()?;
        terms.range(index.0 + 1..).next().map(|(first, row)| (LogIndex(*first), row.waiting))
    }

    /// Notes a command, before which `waiting` messages are in the queue.
    pub(crate) fn note_command(&mut self, at: LogPosition, waiting: impl FnOnce() -> u64) {
        if self.terms.entries().last_key_value().is_some_and(|(_, row)| row.term == at.term.0) {
            return;
        }
        self.terms.insert(at.index.0, TermRow { term: at.term.0, waiting: waiting(), until: NEVER });
        if let Some(oldest) = self.terms.entries().keys().rev().nth(TERMS_MAX) {
            self.terms.remove(*oldest);
        }
    }

    /// True if the message of `origin` was saved before.
    pub fn is_saved(&self, origin: Origin) -> bool {
        self.saved.entries().contains_key(&origin.key())
    }

    pub(crate) fn note_saved(&mut self, origin: Origin, now: ClusterTime) {
        self.saved.insert(origin.key(), SavedRow { until: ClusterTime(now.0 + REMEMBER_MS) });
    }
}

impl Table for Forks {
    type Command = (ForkStep,);
    const LEVEL: u8 = feature_level::FORKS;
    const KEYS: Range<u128> = TERMS_FROM..SavedRow::KEYS.end;

    fn admits(&self, _: &(ForkStep,), _: bool) -> bool {
        true
    }

    fn apply(&mut self, _: LogIndex, now: ClusterTime, (step,): (ForkStep,)) -> CommandResult {
        match step {
            ForkStep::Report(id, report) if report.is_sighting(id) => {
                if !self.has_unread(report.node) {
                    self.reports.insert(id, ReportRow { report, until: NEVER });
                }
            }
            ForkStep::Report(id, report) => {
                if !self.reports.entries().contains_key(&id) {
                    self.reports.remove(report.node);
                    self.reports.insert(id, ReportRow { report, until: NEVER });
                }
            }
            ForkStep::Acknowledge(id, by) => {
                let Some(row) = self.reports.entries().get(&id) else { return CommandResult::Conflict };
                if row.report.acknowledged_by.is_none() {
                    let report = ForkReport { acknowledged_by: Some(by), ..row.report.clone() };
                    self.reports.insert(id, ReportRow { report, until: ClusterTime(now.0 + REMEMBER_MS) });
                }
            }
        }
        CommandResult::Done
    }

    fn expire(&mut self, now: ClusterTime) {
        self.reports.expire(now);
        (0..EXPIRE_MAX).map_while(|_| self.saved.expire(now)).for_each(drop);
    }

    fn delta(&mut self) -> RowChanges {
        let deltas = [self.terms.delta(), self.reports.delta(), self.saved.delta()];
        let (rows, gone): (Vec<_>, Vec<_>) = deltas.into_iter().unzip();
        (rows.concat(), gone.concat())
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.terms.snapshot().chain(self.reports.snapshot()).chain(self.saved.snapshot())
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Forks, String> {
        Ok(Forks {
            terms: CheckpointedMap::load(rows)?,
            reports: CheckpointedMap::load(rows)?,
            saved: CheckpointedMap::load(rows)?,
        })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        (row.first() == Some(&feature_level::FORKS)).then(|| "a note on forks of the history".into())
    }
}
