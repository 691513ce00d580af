//! Pure. The greylist (RFC 6647). It is replicated because a sender may retry at another node.
//!
//! | row | lifetime | effect |
//! | --- | --- | --- |
//! | a deferred *triplet*: client network, sender, recipient | one day | a later retry passes |
//! | a network that retried | five weeks from its last renewal | all its clients pass |
//!
//! A row's key is 64 bits of a SHA-256. All rows are in memory; while the table is full, new
//! clients pass.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::checkpointed_map::{CheckpointedMap, CheckpointedRow};
use super::table::{RowChanges, Table};
use crate::queue::answer::CommandResult;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::smtp::address::{Mailbox, ReversePath};

/// The table's first row key.
const ROWS_FROM: u128 = 3 << 126;
/// Most rows. Each takes about 200 bytes of memory on every node.
pub const ROWS_MAX: usize = 200_000;
/// Most triplet rows; the rest is reserved for networks.
const TRIPLETS_MAX: usize = ROWS_MAX / 4 * 3;
/// Longest greylisting delay.
pub const DELAY_MAX_MS: u64 = 4 * 3_600_000;
/// Most keys in one command.
pub const KEYS_PER_COMMAND_MAX: usize = 2000;
const _: () = assert!(DELAY_MAX_MS < TRIPLET_MS / 2);

/// Lifetime of a triplet (RFC 6647 §5).
const TRIPLET_MS: u64 = 24 * 3_600_000;
/// Lifetime of a network's row without renewal.
const NETWORK_MS: u64 = 35 * 24 * 3_600_000;
/// Shortest time between renewals of a network's row.
const RENEW_MS: u64 = 24 * 3_600_000;

/// The hash of a triplet or a network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct GreylistKey(pub u64);

/// The keys of one delivery attempt by a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GreylistKeys {
    /// The client's network, the sender and the recipient.
    pub triplet: GreylistKey,
    /// The client's network alone.
    pub network: GreylistKey,
}

/// The greylist's decision on an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GreylistDecision {
    /// Accept.
    Pass,
    /// Accept, and record the network.
    PassAndLearn,
    /// Defer.
    Defer,
    /// Defer, and record the triplet.
    DeferAndLearn,
}

/// A recorded triplet or network.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
struct GreylistRow {
    at: ClusterTime,
    is_network: bool,
}

/// The table of triplets and networks.
#[derive(Default)]
pub(crate) struct Greylist {
    rows: CheckpointedMap<GreylistRow>,
    triplets: usize,
}

impl GreylistKeys {
    /// Hashes an attempt. The network is a /24 or /64, because large senders retry from other
    /// hosts.
    pub fn new(client: IpAddr, sender: &ReversePath, recipient: &Mailbox) -> GreylistKeys {
        let network = match client {
            IpAddr::V4(v4) => IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits() >> 8 << 8)),
            IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
                Some(v4) => return GreylistKeys::new(v4.into(), sender, recipient),
                None => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
            },
        };
        let triplet = format!("{network} <{sender}> <{recipient}>").to_lowercase();
        GreylistKeys { triplet: GreylistKey::of(&triplet), network: GreylistKey::of(&network.to_string()) }
    }
}

impl GreylistKey {
    fn of(text: &str) -> GreylistKey {
        let mut first = [0; 8];
        first.copy_from_slice(&digest(&SHA256, text.as_bytes()).as_ref()[..8]);
        GreylistKey(u64::from_be_bytes(first))
    }
}

impl CheckpointedRow for GreylistRow {
    type Key = GreylistKey;
    const WHAT: &'static str = "row of the greylist";
    const LEVEL: u8 = Greylist::LEVEL;
    const KEYS: Range<u128> = Greylist::KEYS;
    const BATCH: usize = 1000;

    fn expires_at(&self) -> ClusterTime {
        ClusterTime(self.at.0 + if self.is_network { NETWORK_MS } else { TRIPLET_MS })
    }

    fn row_key(key: GreylistKey) -> u128 {
        ROWS_FROM | u128::from(key.0)
    }

    fn key(row_key: u128) -> GreylistKey {
        GreylistKey(row_key as u64)
    }
}

impl Greylist {
    /// Decides whether an attempt passes: it must come at least `delay_ms` after the first.
    pub(crate) fn check(&self, now: ClusterTime, attempt: GreylistKeys, delay_ms: u64) -> GreylistDecision {
        let age = |key: GreylistKey, is_network: bool| {
            let row = self
                .rows
                .entries()
                .get(&key)
                .filter(|row| row.is_network == is_network && row.expires_at() > now)?;
            Some(now.0.saturating_sub(row.at.0))
        };
        match (age(attempt.network, true), age(attempt.triplet, false)) {
            (Some(age), _) if age < RENEW_MS => GreylistDecision::Pass,
            (Some(_), _) => GreylistDecision::PassAndLearn,
            (None, Some(age)) if age >= delay_ms => GreylistDecision::PassAndLearn,
            (None, Some(_)) => GreylistDecision::Defer,
            (None, None) if !self.has_room(false) => GreylistDecision::Pass,
            (None, None) => GreylistDecision::DeferAndLearn,
        }
    }

    fn has_room(&self, is_network: bool) -> bool {
        self.rows.entries().len() < ROWS_MAX && (is_network || self.triplets < TRIPLETS_MAX)
    }

    /// Records newly deferred triplets, and networks that retried.
    pub(crate) fn learn(&mut self, now: ClusterTime, triplets: Vec<GreylistKey>, networks: Vec<GreylistKey>) {
        for key in triplets {
            // The delay runs from the first attempt.
            if !self.rows.entries().contains_key(&key) {
                self.put(key, GreylistRow { at: now, is_network: false });
            }
        }
        for key in networks {
            self.put(key, GreylistRow { at: now, is_network: true });
        }
    }

    fn put(&mut self, key: GreylistKey, row: GreylistRow) {
        if !self.rows.entries().contains_key(&key) && !self.has_room(row.is_network) {
            return;
        }
        let old = self.rows.insert(key, row);
        self.triplets += usize::from(!row.is_network);
        self.triplets -= usize::from(old.is_some_and(|old| !old.is_network));
    }

    /// Formats the table for comparison.
    #[cfg(test)]
    pub(crate) fn all(&self) -> String {
        format!("{:?} {}", self.rows, self.triplets)
    }
}

impl Table for Greylist {
    type Command = (Vec<GreylistKey>, Vec<GreylistKey>);
    const LEVEL: u8 = feature_level::GREYLIST;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 64);

    fn admits(&self, _: &Self::Command, no_room: bool) -> bool {
        !no_room
    }

    fn apply(&mut self, _: LogIndex, now: ClusterTime, (triplets, networks): Self::Command) -> CommandResult {
        self.learn(now, triplets, networks);
        CommandResult::Done
    }

    fn expire(&mut self, now: ClusterTime) {
        while let Some(row) = self.rows.expire(now) {
            self.triplets -= usize::from(!row.is_network);
        }
    }

    fn delta(&mut self) -> RowChanges {
        self.rows.delta()
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        self.rows.snapshot()
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Greylist, String> {
        let rows: CheckpointedMap<GreylistRow> = CheckpointedMap::load(rows)?;
        let triplets = rows.entries().values().filter(|row| !row.is_network).count();
        Ok(Greylist { rows, triplets })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        (row.first() == Some(&Self::LEVEL)).then(|| "a client that was put off".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    fn attempt(client: &str, sender: &str, recipient: &str) -> GreylistKeys {
        let sender = ReversePath(Mailbox::parse(sender).ok());
        GreylistKeys::new(client.parse().unwrap(), &sender, &Mailbox::parse(recipient).unwrap())
    }

    #[test]
    fn who_comes_back_in_time_is_known() {
        let mut list = Greylist::default();
        let a = attempt("192.0.2.1", "a@b.example", "r@c.example");
        let check =
            |list: &Greylist, minutes: u64, a| list.check(ClusterTime(minutes * MINUTE), a, 5 * MINUTE);
        assert_eq!(check(&list, 0, a), GreylistDecision::DeferAndLearn);
        list.learn(ClusterTime(0), vec![a.triplet], vec![]);
        assert_eq!(check(&list, 4, a), GreylistDecision::Defer);
        list.learn(ClusterTime(4 * MINUTE), vec![a.triplet], vec![]);
        assert_eq!(
            check(&list, 5, a),
            GreylistDecision::PassAndLearn,
            "its first attempt counts, on whichever node"
        );
        assert_eq!(
            check(&list, 5, attempt("192.0.2.9", "A@b.example", "R@c.example")),
            GreylistDecision::PassAndLearn
        );
        assert_eq!(
            check(&list, 5, attempt("192.0.3.1", "a@b.example", "r@c.example")),
            GreylistDecision::DeferAndLearn
        );
        let other = attempt("192.0.2.1", "x@y.example", "s@c.example");
        assert_eq!(check(&list, 5, other), GreylistDecision::DeferAndLearn);
        list.learn(ClusterTime(5 * MINUTE), vec![], vec![a.network]);
        assert_eq!(
            check(&list, 6, other),
            GreylistDecision::Pass,
            "its network has shown that it comes back"
        );
        assert_eq!(
            check(&list, 24 * 60 + 5, other),
            GreylistDecision::PassAndLearn,
            "and is noted again once a day"
        );
    }

    #[test]
    fn who_does_not_come_back_is_forgotten() {
        let mut list = Greylist::default();
        let a = attempt("2001:db8:1:2::1", "", "r@c.example");
        assert_eq!(a, attempt("2001:db8:1:2:3::9", "", "r@c.example"));
        list.learn(ClusterTime(0), vec![a.triplet], vec![a.network]);
        list.expire(ClusterTime(TRIPLET_MS - 1));
        assert_eq!(list.rows.entries().len(), 2);
        list.expire(ClusterTime(TRIPLET_MS));
        assert_eq!(list.rows.entries().len(), 1);
        assert_eq!(list.check(ClusterTime(NETWORK_MS), a, 0), GreylistDecision::DeferAndLearn);
        list.expire(ClusterTime(NETWORK_MS));
        assert!(list.rows.entries().is_empty());
        let (rows, gone) = list.delta();
        assert_eq!((rows.len(), gone.len()), (0, 2));
    }

    /// P8: the table is bounded, and a client that cannot be recorded is not deferred.
    #[test]
    fn p8_what_is_remembered_of_strangers_is_bounded() {
        let mut list = Greylist::default();
        for n in 0..ROWS_MAX as u64 {
            list.learn(ClusterTime(n), vec![GreylistKey(n)], vec![]);
        }
        assert_eq!(list.rows.entries().len(), TRIPLETS_MAX);
        let a = attempt("192.0.2.1", "a@b.example", "r@c.example");
        assert_eq!(list.check(ClusterTime(0), a, MINUTE), GreylistDecision::Pass);
        for n in 0..ROWS_MAX as u64 {
            list.learn(ClusterTime(n), vec![], vec![GreylistKey(n << 32)]);
        }
        assert_eq!(list.rows.entries().len(), ROWS_MAX, "there is room for networks");
        list.expire(ClusterTime(2 * TRIPLET_MS));
        assert_eq!(list.check(ClusterTime(0), a, MINUTE), GreylistDecision::DeferAndLearn);
    }

    /// Pins the bytes of rows, which every later version must read.
    #[test]
    fn golden_rows() {
        let mut list = Greylist::default();
        list.learn(ClusterTime(300), vec![], vec![GreylistKey(5)]);
        let (key, row) = &list.delta().0[0];
        assert_eq!((*key, &row[..]), ((3 << 126) + 5, &[6, 251, 44, 1, 1][..]));
        assert!(Greylist::describe_row(row).is_some());
        assert_eq!(attempt("192.0.2.1", "a@b.example", "r@c.example").network, GreylistKey::of("192.0.2.0"));
    }
}
