//! Pure. MTA-STS policies that were fetched (RFC 8461), the same on all nodes: whoever leads next may be kept from fetching them, and what is known
//! counts until its end.
//!
//! Each is a row of the checkpoint. All of them are in memory, which has a bound; while it is reached, new domains have none here, and
//! only the leader that fetched their policies knows them.

use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{Rows, SnapshotChunk};

use super::checkpointed_map::{Changes, CheckpointedMap, CheckpointedRow};
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

/// Keys of rows from here on are of these.
pub(crate) const ROWS_FROM: u128 = 7 << 125;
/// Octets of all of them.
pub const POLICIES_BYTES_MAX: usize = 16 << 20;
/// Octets of one. Longer ones are known to the leader that fetched them.
pub const POLICY_BYTES_MAX: usize = 2 << 10;
/// What one takes in memory beside its texts.
const OVERHEAD: usize = 200;

/// A domain's policy as it was fetched.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FetchedPolicy {
    /// The domain.
    pub domain: String,
    /// What its DNS calls the policy.
    pub id: String,
    /// Its lines.
    pub text: String,
    /// For how long it counts, ms.
    pub max_age_ms: u64,
    /// When it was fetched.
    pub at: ClusterTime,
}

/// All of them.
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
        self.domain.len() + self.id.len() + self.text.len() + OVERHEAD
    }
}

impl CheckpointedRow for FetchedPolicy {
    type Key = u128;
    const WHAT: &'static str = "row of an MTA-STS policy";
    const LEVEL: u8 = feature_level::POLICIES;
    const ROWS: Range<u128> = ROWS_FROM..u128::MAX;
    const STEP: usize = 100;

    fn ends(&self) -> ClusterTime {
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
    /// What is known of a domain's policy.
    pub(crate) fn of(&self, domain: &str, now: ClusterTime) -> Option<&FetchedPolicy> {
        self.known.entries().get(&key(domain)).filter(|known| known.ends() > now)
    }

    /// Whether one changes anything: there is room for it, or it makes another void.
    pub(crate) fn concerns(&self, fetched: &FetchedPolicy) -> bool {
        match self.known.entries().get(&key(&fetched.domain)) {
            Some(known) => known.at < fetched.at,
            None => self.has_room(fetched),
        }
    }

    fn has_room(&self, fetched: &FetchedPolicy) -> bool {
        fetched.bytes() <= POLICY_BYTES_MAX && self.bytes + fetched.bytes() <= POLICIES_BYTES_MAX
    }

    /// Keeps one in place of what was fetched of its domain before, which counts no more, even if this one does not either; whether there is room for it.
    pub(crate) fn note(&mut self, now: ClusterTime, fetched: FetchedPolicy) -> bool {
        let key = key(&fetched.domain);
        if self.known.entries().get(&key).is_some_and(|known| known.at >= fetched.at) {
            return true;
        }
        self.bytes -= self.known.remove(key).map_or(0, |known| known.bytes());
        let has_room = self.has_room(&fetched);
        if has_room && fetched.ends() > now {
            self.bytes += fetched.bytes();
            self.known.insert(key, fetched);
        }
        has_room
    }

    /// Forgets those that count no more.
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        while let Some(known) = self.known.expire(now) {
            self.bytes -= known.bytes();
        }
    }

    /// What changed since the last call.
    pub(crate) fn delta(&mut self) -> Changes {
        self.known.delta()
    }

    /// All rows, to be made some at a time; goes on without this.
    pub(crate) fn steps(&self) -> impl Iterator<Item = SnapshotChunk> + use<> {
        self.known.steps()
    }

    /// What the newest checkpoint has.
    pub(crate) fn of_checkpoint(rows: Option<&dyn Rows>) -> Result<SharedStsPolicies, String> {
        let known: CheckpointedMap<FetchedPolicy> = CheckpointedMap::of_checkpoint(rows)?;
        let bytes = known.entries().values().map(FetchedPolicy::bytes).sum();
        Ok(SharedStsPolicies { known, bytes })
    }

    /// What is known, for a comparison.
    #[cfg(test)]
    pub(crate) fn all(&self) -> String {
        format!("{:?} {}", self.known, self.bytes)
    }
}

/// A name for people of what a row is, if it is one of these.
pub(crate) fn owner(row: &[u8]) -> Option<String> {
    (row.first() == Some(&feature_level::POLICIES)).then(|| "an MTA-STS policy".into())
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
        let (first, second) = (fetched("a.example", 10, 100), fetched("a.example", 20, 300));
        assert!(policies.note(ClusterTime(200), first.clone()));
        assert_eq!(policies.of("a.example", ClusterTime(300)), Some(&first));
        assert_eq!(policies.of("b.example", ClusterTime(300)), None);
        assert!(policies.note(ClusterTime(300), second.clone()));
        assert!(!policies.concerns(&first) && policies.note(ClusterTime(400), first), "it comes late");
        assert_eq!(policies.of("a.example", ClusterTime(1299)), Some(&second));
        assert_eq!(policies.of("a.example", ClusterTime(1300)), None, "also before the next tick");
        policies.expire(ClusterTime(1300));
        assert_eq!((policies.bytes, policies.known.entries().len()), (0, 0));
        let (rows, gone) = policies.delta();
        assert_eq!((rows.len(), gone.len()), (0, 1));
    }

    /// Who takes a policy back says so with one that counts for no time at all.
    #[test]
    fn a_policy_that_is_taken_back_counts_no_more() {
        let mut policies = SharedStsPolicies::default();
        policies.note(ClusterTime(0), fetched("a.example", 10, 0));
        let none = FetchedPolicy { max_age_ms: 0, ..fetched("a.example", 10, 5) };
        assert!(policies.concerns(&none) && policies.note(ClusterTime(5), none));
        assert_eq!((policies.of("a.example", ClusterTime(5)), policies.bytes), (None, 0));
    }

    /// P8: who has many domains keeps others out of it at the worst, and takes nobody's place.
    #[test]
    fn p8_what_is_known_of_policies_is_bounded() {
        let mut policies = SharedStsPolicies::default();
        assert!(!policies.note(ClusterTime(0), fetched("long.example", POLICY_BYTES_MAX, 0)));
        let most = POLICIES_BYTES_MAX / (1500 + OVERHEAD);
        let taken =
            (0..2 * most).filter(|n| policies.note(ClusterTime(0), fetched(&n.to_string(), 1500, 0))).count();
        assert!((most - 50..=most).contains(&taken), "{taken}");
        assert!(policies.of("0", ClusterTime(1)).is_some());
        assert!(policies.note(ClusterTime(1), fetched("0", 1500, 1)), "one that is known is renewed");
        let longer = fetched("1", POLICY_BYTES_MAX, 1);
        assert!(policies.concerns(&longer) && !policies.concerns(&fetched("new", 1500, 1)));
        assert!(!policies.note(ClusterTime(1), longer));
        assert_eq!(policies.of("1", ClusterTime(1)), None, "what was there counts no more");
        assert!(policies.bytes <= POLICIES_BYTES_MAX);
    }

    /// What is written is read by every later version: these octets are never to change.
    #[test]
    fn golden_rows() {
        let mut policies = SharedStsPolicies::default();
        policies.note(ClusterTime(300), FetchedPolicy { domain: "a.example".into(), ..fetched("", 2, 300) });
        let (key, row) = &policies.delta().0[0];
        assert_eq!(*key, 328_469_417_975_922_457_314_115_958_462_034_892_821);
        assert_eq!(&row[..], b"\x08\x09a.example\x011\x02xx\xfb\xe8\x03\xfb\x2c\x01");
        assert!(owner(row).is_some());
    }
}
