//! Pure. Two sets of ids that custody needs beside its rows.
//!
//! | mark | says | is removed |
//! | --- | --- | --- |
//! | adopted | if no row of this message is here, it is settled | by `Forget`, after a day |
//! | notice | this DSN waits here, and reports on that message | with the DSN's row |

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::update::Fingerprint;
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::{ClusterTime, Message, MessageId};
use crate::queue::tables::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use crate::queue::tables::table::{RowChanges, Table};

const ADOPTED_FROM: u128 = 220 << 120;
const NOTICES_FROM: u128 = ADOPTED_FROM + (1 << 100);
/// The bytes after a row's level, which tell it from the rows of other tables.
const ADOPTED_MARK: u8 = b'A';
const NOTICE_MARK: u8 = b'N';

/// Least time for which an adopted id is remembered.
const REMEMBER_MS: u64 = 24 * 3600 * 1000;
/// Most ids that one command forgets.
const FORGET_MAX: usize = 5000;

/// The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct Adopted(u8, Fingerprint, ClusterTime);

impl CheckpointedRow for Adopted {
    type Key = MessageId;
    const WHAT: &'static str = "row of an adopted id";
    const LEVEL: u8 = feature_level::FLEET;
    const KEYS: Range<u128> = ADOPTED_FROM..NOTICES_FROM;
    const BATCH: usize = 5000;

    fn expires_at(&self) -> ClusterTime {
        ClusterTime(self.2.0 + REMEMBER_MS)
    }

    fn row_key(id: MessageId) -> u128 {
        ADOPTED_FROM + id.0
    }

    fn key(row_key: u128) -> MessageId {
        MessageId(row_key - ADOPTED_FROM)
    }
}

/// The message that a DSN reports on. The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
struct Subject(u8, MessageId);

impl CheckpointedRow for Subject {
    type Key = MessageId;
    const WHAT: &'static str = "row of a waiting DSN";
    const LEVEL: u8 = feature_level::FLEET;
    const KEYS: Range<u128> = NOTICES_FROM..NOTICES_FROM + (1 << 100);
    const BATCH: usize = 5000;

    fn expires_at(&self) -> ClusterTime {
        ClusterTime(u64::MAX)
    }

    fn row_key(id: MessageId) -> u128 {
        NOTICES_FROM + id.0
    }

    fn key(row_key: u128) -> MessageId {
        MessageId(row_key - NOTICES_FROM)
    }
}

/// The table.
#[derive(Default)]
pub(crate) struct Marks {
    adopted: CheckpointedMap<Adopted>,
    subjects: CheckpointedMap<Subject>,
    /// The same pairs as in `subjects`, with the message first.
    notices: BTreeSet<(MessageId, MessageId)>,
}

impl Marks {
    /// Returns the fingerprint of an adopted message.
    pub(super) fn adopted(&self, id: MessageId) -> Option<Fingerprint> {
        self.adopted.entries().get(&id).map(|mark| mark.1)
    }

    pub(super) fn mark_adopted(&mut self, message: &Message, now: ClusterTime) {
        let fingerprint = Fingerprint::of(message);
        if self.adopted(message.id) != Some(fingerprint) {
            self.adopted.insert(message.id, Adopted(ADOPTED_MARK, fingerprint, now));
        }
    }

    /// Forgets that `id` was adopted, so that an offer of it is taken again.
    pub(crate) fn unmark_adopted(&mut self, id: MessageId) {
        self.adopted.remove(id);
    }

    pub(super) fn can_forget(&self, now: ClusterTime) -> bool {
        self.adopted.first_expiry().is_some_and(|at| at <= now)
    }

    pub(super) fn forget(&mut self, now: ClusterTime) {
        (0..FORGET_MAX).map_while(|_| self.adopted.expire(now)).for_each(drop);
    }

    /// Returns the DSNs about `id` that wait here.
    pub(super) fn notices_of(&self, id: MessageId) -> Vec<MessageId> {
        self.notices.range((id, MessageId(0))..=(id, MessageId(u128::MAX))).map(|(_, dsn)| *dsn).collect()
    }

    /// Notes a row that has come into this cluster.
    pub(crate) fn row_added(&mut self, message: &Message) {
        if let Some(subject) = message.envelope.extensions.tagged.notice_of {
            self.subjects.insert(message.id, Subject(NOTICE_MARK, subject));
            self.notices.insert((subject, message.id));
        }
    }

    /// Notes a row that has left this cluster.
    pub(crate) fn row_removed(&mut self, id: MessageId) {
        if let Some(Subject(_, subject)) = self.subjects.remove(id) {
            self.notices.remove(&(subject, id));
        }
    }
}

impl Table for Marks {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::FLEET;
    const KEYS: Range<u128> = ADOPTED_FROM..Subject::KEYS.end;

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        let (mut rows, mut gone) = self.adopted.delta();
        let (more_rows, more_gone) = self.subjects.delta();
        rows.extend(more_rows);
        gone.extend(more_gone);
        (rows, gone)
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.adopted.snapshot().chain(self.subjects.snapshot())
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Marks, String> {
        let subjects: CheckpointedMap<Subject> = CheckpointedMap::load(rows)?;
        let notices = subjects.entries().iter().map(|(dsn, subject)| (subject.1, *dsn)).collect();
        Ok(Marks { adopted: CheckpointedMap::load(rows)?, subjects, notices })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        match row {
            [feature_level::FLEET, ADOPTED_MARK, ..] => Some("the id of an adopted message".into()),
            [feature_level::FLEET, NOTICE_MARK, ..] => Some("the subject of a waiting DSN".into()),
            _ => None,
        }
    }
}
