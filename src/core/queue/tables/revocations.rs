//! Pure. Revoked operators, one checkpoint row per name. A revocation never expires.
//!
//! The revoking operator must outlast the revocation, so one admin always remains, even if two
//! revoke each other at once.

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::row_codec::decode_row;
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

/// The table's first row key.
const ROWS_FROM: u128 = 27 << 123;
/// Bits of a row key that come from the name.
const KEY_BITS: u32 = 120;
/// Most revoked names; further names are refused.
pub const REVOCATIONS_MAX: usize = 10_000;

/// The revocation of a name's certificates. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Revocation {
    /// The revoked operator.
    pub name: String,
    /// Certificates issued up to this time are refused; later ones are valid.
    pub until_unix_ms: u64,
    /// The revoking operator.
    pub by: String,
    /// Time of issue of the revoking operator's certificate.
    pub by_issued_unix_ms: u64,
}

/// The table of revocations.
#[derive(Default, Debug)]
pub struct Revocations(CheckpointedMap<Revocation>);

fn key(name: &str) -> u128 {
    let mut first = [0; 16];
    first.copy_from_slice(&digest(&SHA256, name.as_bytes()).as_ref()[..16]);
    u128::from_be_bytes(first) >> (u128::BITS - KEY_BITS)
}

impl CheckpointedRow for Revocation {
    type Key = u128;
    const WHAT: &'static str = "row of a revoked operator";
    const LEVEL: u8 = Revocations::LEVEL;
    const KEYS: Range<u128> = Revocations::KEYS;
    const BATCH: usize = 1000;

    fn expires_at(&self) -> ClusterTime {
        ClusterTime(u64::MAX)
    }

    fn row_key(key: u128) -> u128 {
        ROWS_FROM | key
    }

    fn key(row_key: u128) -> u128 {
        row_key & !ROWS_FROM
    }
}

impl Revocations {
    /// Returns the revocation that covers a certificate of `name`, if there is one.
    pub fn covering(&self, name: &str, issued_unix_ms: u64) -> Option<&Revocation> {
        self.0.entries().get(&key(name)).filter(|revocation| issued_unix_ms <= revocation.until_unix_ms)
    }

    /// Adds a backup's revocation, unless a later one covers it. Returns false for want of room.
    pub(crate) fn merge(&mut self, new: Revocation) -> bool {
        let key = key(&new.name);
        let known = self.0.entries();
        let has_room = known.len() < REVOCATIONS_MAX || known.contains_key(&key);
        if has_room && self.covering(&new.name, new.until_unix_ms).is_none() {
            self.0.insert(key, new);
        }
        has_room
    }

    /// Returns all revocations, ordered by name.
    pub fn all(&self) -> Vec<Revocation> {
        let mut all: Vec<Revocation> = self.0.entries().values().cloned().collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }
}

impl Table for Revocations {
    type Command = (Revocation,);
    const LEVEL: u8 = feature_level::AUDIT;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << KEY_BITS);

    fn admits(&self, _: &Self::Command, _no_room: bool) -> bool {
        true
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, (new,): Self::Command) -> CommandResult {
        let key = key(&new.name);
        let known = self.0.entries();
        if self.covering(&new.name, new.until_unix_ms).is_some() {
            CommandResult::Done
        } else if new.by == new.name || self.covering(&new.by, new.by_issued_unix_ms).is_some() {
            CommandResult::Conflict
        } else if known.len() >= REVOCATIONS_MAX && !known.contains_key(&key) {
            CommandResult::NoRoom
        } else {
            self.0.insert(key, new);
            CommandResult::Done
        }
    }

    fn delta(&mut self) -> RowChanges {
        self.0.delta()
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.0.snapshot()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Revocations, String> {
        CheckpointedMap::load(rows).map(Revocations)
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        if row.first() != Some(&Self::LEVEL) {
            return None;
        }
        Some(format!("the revocation of {}", decode_row::<Revocation>(Revocation::WHAT, row).ok()?.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocations_leave_one_admin_never_shrink_and_are_bounded() {
        let mut table = Revocations::default();
        let mut revoke = |name: &str, until_unix_ms, by: &str| {
            let revocation =
                Revocation { name: name.into(), until_unix_ms, by: by.into(), by_issued_unix_ms: 1 };
            table.apply(LogIndex(1), ClusterTime(0), (revocation,))
        };
        assert_eq!(revoke("day", 10, "day"), CommandResult::Conflict);
        assert_eq!(revoke("night", 10, "day"), CommandResult::Done);
        assert_eq!(revoke("day", 10, "night"), CommandResult::Conflict);
        assert_eq!(revoke("night", 5, "day"), CommandResult::Done);
        (1..REVOCATIONS_MAX).for_each(|n| assert_eq!(revoke(&n.to_string(), 10, "day"), CommandResult::Done));
        assert_eq!(revoke("more", 10, "day"), CommandResult::NoRoom);
        assert_eq!(revoke("1", 20, "day"), CommandResult::Done);
        let covered =
            [("day", 1), ("night", 10), ("night", 11)].map(|(name, at)| table.covering(name, at).is_some());
        assert_eq!(covered, [false, true, false]);
    }
}
