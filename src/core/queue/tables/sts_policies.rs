//! Pure. Fetched MTA-STS policies (RFC 8461), valid until they expire. They are replicated because
//! an attacker may keep the next leader from fetching them.
//!
//! Each policy is a checkpoint row, and all are in memory. While the table is full, a new domain's
//! policy is known only to the leader that fetched it.

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

/// The table's first row key.
const ROWS_FROM: u128 = 7 << 125;
/// Most bytes of all policies.
pub const POLICIES_BYTES_MAX: usize = 16 << 20;
/// Most bytes of one policy. A longer one stays with the leader that fetched it.
pub const POLICY_BYTES_MAX: usize = 2 << 10;
/// Memory per policy beyond its strings.
const OVERHEAD_BYTES: usize = 200;

/// A domain's policy as it was fetched.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FetchedPolicy {
    /// The domain.
    pub domain: String,
    /// The policy id from the domain's TXT record.
    pub id: String,
    /// The policy's text.
    pub text: String,
    /// Validity in milliseconds from `at`.
    pub max_age_ms: u64,
    /// Time of the fetch.
    pub at: ClusterTime,
}

/// The table of policies.
#[derive(Default)]
pub(crate) struct SharedStsPolicies {
    known: CheckpointedMap<FetchedPolicy>,
    bytes: usize,
}

/// The beginning of a domain's SHA-256.
fn key(domain: &str) -> u128 {
    let mut first = [0; 16];
    first.copy_from_slice(&digest(&SHA256, domain.as_bytes()).as_ref()[..16]);
    u128::from_be_bytes(first) >> 3
}

impl FetchedPolicy {
    fn bytes(&self) -> usize {
        self.domain.len() + self.id.len() + self.text.len() + OVERHEAD_BYTES
    }
}

impl CheckpointedRow for FetchedPolicy {
    type Key = u128;
    const WHAT: &'static str = "row of an MTA-STS policy";
    const LEVEL: u8 = SharedStsPolicies::LEVEL;
    const KEYS: Range<u128> = SharedStsPolicies::KEYS;
    const BATCH: usize = 100;

    fn expires_at(&self) -> ClusterTime {
        ClusterTime(self.at.0.saturating_add(self.max_age_ms))
    }

    fn row_key(key: u128) -> u128 {
        ROWS_FROM | key
    }

    fn key(row_key: u128) -> u128 {
        row_key & !ROWS_FROM
    }
}

impl SharedStsPolicies {
    /// Returns a domain's policy, unless it has expired.
    pub(crate) fn get(&self, domain: &str, now: ClusterTime) -> Option<&FetchedPolicy> {
        self.known.entries().get(&key(domain)).filter(|known| known.expires_at() > now)
    }

    /// Returns all policies, each dated 0 and valid for the time that it has left at `now`.
    pub(super) fn copy(&self, now: ClusterTime) -> Vec<FetchedPolicy> {
        let undated = |known: &FetchedPolicy| FetchedPolicy {
            at: ClusterTime(0),
            max_age_ms: known.expires_at().0.saturating_sub(now.0),
            ..known.clone()
        };
        self.known.entries().values().map(undated).collect()
    }

    /// True if `fetched` supersedes a stored policy, or is new and fits.
    pub(crate) fn would_change(&self, fetched: &FetchedPolicy) -> bool {
        match self.known.entries().get(&key(&fetched.domain)) {
            Some(known) => known.at < fetched.at,
            None => self.has_room(fetched),
        }
    }

    fn has_room(&self, fetched: &FetchedPolicy) -> bool {
        fetched.bytes() <= POLICY_BYTES_MAX && self.bytes + fetched.bytes() <= POLICIES_BYTES_MAX
    }

    /// Stores a policy; false if it does not fit. The domain's older policy is removed even if the
    /// new one is too large or has expired.
    pub(crate) fn store(&mut self, now: ClusterTime, fetched: FetchedPolicy) -> bool {
        let key = key(&fetched.domain);
        if self.known.entries().get(&key).is_some_and(|known| known.at >= fetched.at) {
            return true;
        }
        self.bytes -= self.known.remove(key).map_or(0, |known| known.bytes());
        let has_room = self.has_room(&fetched);
        if has_room && fetched.expires_at() > now {
            self.bytes += fetched.bytes();
            self.known.insert(key, fetched);
        }
        has_room
    }

    /// Formats the table for comparison.
    #[cfg(test)]
    pub(crate) fn all(&self) -> String {
        format!("{:?} {}", self.known, self.bytes)
    }
}

impl Table for SharedStsPolicies {
    type Command = (FetchedPolicy,);
    const LEVEL: u8 = feature_level::POLICIES;
    const KEYS: Range<u128> = ROWS_FROM..u128::MAX;

    fn admits(&self, (fetched,): &Self::Command, no_room: bool) -> bool {
        !no_room && self.would_change(fetched)
    }

    fn apply(&mut self, _: LogIndex, now: ClusterTime, (fetched,): Self::Command) -> CommandResult {
        if self.store(now, fetched) { CommandResult::Done } else { CommandResult::NoRoom }
    }

    fn expire(&mut self, now: ClusterTime) {
        while let Some(known) = self.known.expire(now) {
            self.bytes -= known.bytes();
        }
    }

    fn delta(&mut self) -> RowChanges {
        self.known.delta()
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.known.snapshot()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<SharedStsPolicies, String> {
        let known: CheckpointedMap<FetchedPolicy> = CheckpointedMap::load(rows)?;
        let bytes = known.entries().values().map(FetchedPolicy::bytes).sum();
        Ok(SharedStsPolicies { known, bytes })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        (row.first() == Some(&Self::LEVEL)).then(|| "an MTA-STS policy".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fetched(domain: &str, bytes: usize, at: u64) -> FetchedPolicy {
        FetchedPolicy {
            domain: domain.into(),
            id: "1".into(),
            text: "x".repeat(bytes),
            max_age_ms: 1000,
            at: ClusterTime(at),
        }
    }

    #[test]
    fn a_policy_is_known_until_its_end_or_the_next() {
        let mut policies = SharedStsPolicies::default();
        let first = fetched("a.example", 10, 100);
        let second = fetched("a.example", 20, 300);
        assert!(policies.store(ClusterTime(200), first.clone()));
        assert_eq!(policies.get("a.example", ClusterTime(300)), Some(&first));
        assert_eq!(policies.get("b.example", ClusterTime(300)), None);
        assert!(policies.store(ClusterTime(300), second.clone()));
        assert!(!policies.would_change(&first) && policies.store(ClusterTime(400), first), "it comes late");
        assert_eq!(policies.get("a.example", ClusterTime(1299)), Some(&second));
        assert_eq!(policies.get("a.example", ClusterTime(1300)), None, "also before the next tick");
        policies.expire(ClusterTime(1300));
        assert_eq!((policies.bytes, policies.known.entries().len()), (0, 0));
        let (rows, gone) = policies.delta();
        assert_eq!((rows.len(), gone.len()), (0, 1));
    }

    /// A domain revokes its policy with a `max_age` of zero.
    #[test]
    fn a_policy_that_is_taken_back_counts_no_more() {
        let mut policies = SharedStsPolicies::default();
        policies.store(ClusterTime(0), fetched("a.example", 10, 0));
        let none = FetchedPolicy { max_age_ms: 0, ..fetched("a.example", 10, 5) };
        assert!(policies.would_change(&none) && policies.store(ClusterTime(5), none));
        assert_eq!((policies.get("a.example", ClusterTime(5)), policies.bytes), (None, 0));
    }

    /// P8: a full table refuses new domains and evicts none.
    #[test]
    fn p8_what_is_known_of_policies_is_bounded() {
        let mut policies = SharedStsPolicies::default();
        assert!(!policies.store(ClusterTime(0), fetched("long.example", POLICY_BYTES_MAX, 0)));
        let most = POLICIES_BYTES_MAX / (1500 + OVERHEAD_BYTES);
        let taken = (0..2 * most)
            .filter(|n| policies.store(ClusterTime(0), fetched(&n.to_string(), 1500, 0)))
            .count();
        assert!((most - 50..=most).contains(&taken), "{taken}");
        assert!(policies.get("0", ClusterTime(1)).is_some());
        assert!(policies.store(ClusterTime(1), fetched("0", 1500, 1)), "one that is known is renewed");
        let longer = fetched("1", POLICY_BYTES_MAX, 1);
        assert!(policies.would_change(&longer) && !policies.would_change(&fetched("new", 1500, 1)));
        assert!(!policies.store(ClusterTime(1), longer));
        assert_eq!(policies.get("1", ClusterTime(1)), None, "what was there counts no more");
        assert!(policies.bytes <= POLICIES_BYTES_MAX);
    }

    /// Pins the bytes of rows, which every later version must read.
    #[test]
    fn golden_rows() {
        let mut policies = SharedStsPolicies::default();
        policies.store(ClusterTime(300), FetchedPolicy { domain: "a.example".into(), ..fetched("", 2, 300) });
        let (key, row) = &policies.delta().0[0];
        assert_eq!(*key, 328_469_417_975_922_457_314_115_958_462_034_892_821);
        assert_eq!(&row[..], b"\x08\x09a.example\x011\x02xx\xfb\xe8\x03\xfb\x2c\x01");
        assert!(SharedStsPolicies::describe_row(row).is_some());
    }
}
