//! Pure. Who was asked to come again later, and who did (greylisting, RFC 6647): the same on all nodes, since a sender may come back to another
//! one.
//!
//! | what is remembered | for | so that |
//! | --- | --- | --- |
//! | a *triplet*: a client's network, a sender and a recipient that were put off | a day | who comes back then is known |
//! | a network that came back | five weeks since it was last noted | nobody from there is put off |
//!
//! Both stand under 64 bits of a SHA-256, each in a row of the checkpoint. All of it is in memory, which has a bound; while it is reached,
//! nobody new is put off.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use aws_lc_rs::digest::{SHA256, digest};
use bincode::{Decode, Encode};
use holdfast_cluster::{Rows, SnapshotChunk};

use super::checkpointed_map::{Changes, CheckpointedMap, CheckpointedRow};
use super::sts_policies;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
use crate::smtp::address::{Mailbox, ReversePath};

/// Keys of rows from here on are of these, up to [`sts_policies::ROWS_FROM`].
pub(crate) const ROWS_FROM: u128 = 3 << 126;
/// What is remembered at the most: some 200 octets of memory each, on every node.
pub const MET_MAX: usize = 200_000;
/// Triplets among them, so that there is room for networks that came back.
const TRIPLETS_MAX: usize = MET_MAX / 4 * 3;
/// Longest time for which somebody is put off.
pub const DELAY_MAX_MS: u64 = 4 * 3_600_000;
/// Keys that one command names.
pub const NOTED_MAX: usize = 2000;
const _: () = assert!(DELAY_MAX_MS < TRIPLET_MS / 2);

/// A triplet that has not come back by then begins anew (RFC 6647 §5).
const TRIPLET_MS: u64 = 24 * 3_600_000;
/// A network from which no mail came for so long is a stranger again.
const NETWORK_MS: u64 = 35 * 24 * 3_600_000;
/// The time of a known network is noted again no sooner than this.
const RENEW_MS: u64 = 24 * 3_600_000;
/// What stands for a triplet or a network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct GreylistKey(pub u64);

/// Somebody who tries to send something.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GreylistKeys {
    /// The client's network, the sender and the recipient.
    pub triplet: GreylistKey,
    /// The client's network alone.
    pub network: GreylistKey,
}

/// What becomes of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GreylistDecision {
    /// It is taken.
    Pass,
    /// It is taken, and its network is to be noted.
    PassAndLearn,
    /// It is put off.
    Defer,
    /// It is put off, and its triplet is to be noted.
    DeferAndLearn,
}

/// A triplet or a network that was noted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
struct GreylistRow {
    at: ClusterTime,
    is_network: bool,
}

/// All of them.
#[derive(Default)]
pub(crate) struct Greylist {
    met: CheckpointedMap<GreylistRow>,
    triplets: usize,
}

impl GreylistKeys {
    /// By a client, whose network is its /24 or /64: large senders come back from another machine.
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
    const LEVEL: u8 = feature_level::GREYLIST;
    const ROWS: Range<u128> = ROWS_FROM..sts_policies::ROWS_FROM;
    const STEP: usize = 1000;

    fn ends(&self) -> ClusterTime {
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
    /// What becomes of an attempt at this time, if who is put off is to stay away so long.
    pub(crate) fn check(&self, now: ClusterTime, attempt: GreylistKeys, delay_ms: u64) -> GreylistDecision {
        let age = |key: GreylistKey, is_network: bool| {
            let met = self
                .met
                .entries()
                .get(&key)
                .filter(|met| met.is_network == is_network && met.ends() > now)?;
            Some(now.0.saturating_sub(met.at.0))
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
        self.met.entries().len() < MET_MAX && (is_network || self.triplets < TRIPLETS_MAX)
    }

    /// Notes triplets that were put off for the first time, and networks that came back.
    pub(crate) fn note(&mut self, now: ClusterTime, triplets: Vec<GreylistKey>, networks: Vec<GreylistKey>) {
        for key in triplets {
            // Its first attempt counts.
            if !self.met.entries().contains_key(&key) {
                self.put(key, GreylistRow { at: now, is_network: false });
            }
        }
        for key in networks {
            self.put(key, GreylistRow { at: now, is_network: true });
        }
    }

    fn put(&mut self, key: GreylistKey, met: GreylistRow) {
        if !self.met.entries().contains_key(&key) && !self.has_room(met.is_network) {
            return;
        }
        let old = self.met.insert(key, met);
        self.triplets += usize::from(!met.is_network);
        self.triplets -= usize::from(old.is_some_and(|old| !old.is_network));
    }

    /// Forgets whose time is over.
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        while let Some(met) = self.met.expire(now) {
            self.triplets -= usize::from(!met.is_network);
        }
    }

    /// What changed since the last call.
    pub(crate) fn delta(&mut self) -> Changes {
        self.met.delta()
    }

    /// All rows, to be made some at a time; goes on without this.
    pub(crate) fn steps(&self) -> impl Iterator<Item = SnapshotChunk> + use<> {
        self.met.steps()
    }

    /// What the newest checkpoint has.
    pub(crate) fn of_checkpoint(rows: Option<&dyn Rows>) -> Result<Greylist, String> {
        let met: CheckpointedMap<GreylistRow> = CheckpointedMap::of_checkpoint(rows)?;
        let triplets = met.entries().values().filter(|met| !met.is_network).count();
        Ok(Greylist { met, triplets })
    }

    /// What is remembered, for a comparison.
    #[cfg(test)]
    pub(crate) fn all(&self) -> String {
        format!("{:?} {}", self.met, self.triplets)
    }
}

/// A name for people of what a row is, if it is one of these.
pub(crate) fn owner(row: &[u8]) -> Option<String> {
    (row.first() == Some(&feature_level::GREYLIST)).then(|| "a client that was put off".into())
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
        let meet =
            |list: &Greylist, minutes: u64, a| list.check(ClusterTime(minutes * MINUTE), a, 5 * MINUTE);
        assert_eq!(meet(&list, 0, a), GreylistDecision::DeferAndLearn);
        list.note(ClusterTime(0), vec![a.triplet], vec![]);
        assert_eq!(meet(&list, 4, a), GreylistDecision::Defer);
        list.note(ClusterTime(4 * MINUTE), vec![a.triplet], vec![]);
        assert_eq!(
            meet(&list, 5, a),
            GreylistDecision::PassAndLearn,
            "its first attempt counts, on whichever node"
        );
        assert_eq!(
            meet(&list, 5, attempt("192.0.2.9", "A@b.example", "R@c.example")),
            GreylistDecision::PassAndLearn
        );
        assert_eq!(
            meet(&list, 5, attempt("192.0.3.1", "a@b.example", "r@c.example")),
            GreylistDecision::DeferAndLearn
        );
        let other = attempt("192.0.2.1", "x@y.example", "s@c.example");
        assert_eq!(meet(&list, 5, other), GreylistDecision::DeferAndLearn);
        list.note(ClusterTime(5 * MINUTE), vec![], vec![a.network]);
        assert_eq!(meet(&list, 6, other), GreylistDecision::Pass, "its network has shown that it comes back");
        assert_eq!(
            meet(&list, 24 * 60 + 5, other),
            GreylistDecision::PassAndLearn,
            "and is noted again once a day"
        );
    }

    #[test]
    fn who_does_not_come_back_is_forgotten() {
        let mut list = Greylist::default();
        let a = attempt("2001:db8:1:2::1", "", "r@c.example");
        assert_eq!(a, attempt("2001:db8:1:2:3::9", "", "r@c.example"));
        list.note(ClusterTime(0), vec![a.triplet], vec![a.network]);
        list.expire(ClusterTime(TRIPLET_MS - 1));
        assert_eq!(list.met.entries().len(), 2);
        list.expire(ClusterTime(TRIPLET_MS));
        assert_eq!(list.met.entries().len(), 1);
        assert_eq!(list.check(ClusterTime(NETWORK_MS), a, 0), GreylistDecision::DeferAndLearn);
        list.expire(ClusterTime(NETWORK_MS));
        assert!(list.met.entries().is_empty());
        let (rows, gone) = list.delta();
        assert_eq!((rows.len(), gone.len()), (0, 2));
    }

    /// P8: whoever comes from everywhere fills it, and then nobody is put off who could not be remembered.
    #[test]
    fn p8_what_is_remembered_of_strangers_is_bounded() {
        let mut list = Greylist::default();
        for n in 0..MET_MAX as u64 {
            list.note(ClusterTime(n), vec![GreylistKey(n)], vec![]);
        }
        assert_eq!(list.met.entries().len(), TRIPLETS_MAX);
        let a = attempt("192.0.2.1", "a@b.example", "r@c.example");
        assert_eq!(list.check(ClusterTime(0), a, MINUTE), GreylistDecision::Pass);
        for n in 0..MET_MAX as u64 {
            list.note(ClusterTime(n), vec![], vec![GreylistKey(n << 32)]);
        }
        assert_eq!(list.met.entries().len(), MET_MAX, "there is room for networks");
        list.expire(ClusterTime(2 * TRIPLET_MS));
        assert_eq!(list.check(ClusterTime(0), a, MINUTE), GreylistDecision::DeferAndLearn);
    }

    /// What is written is read by every later version: these octets are never to change.
    #[test]
    fn golden_rows() {
        let mut list = Greylist::default();
        list.note(ClusterTime(300), vec![], vec![GreylistKey(5)]);
        let (key, row) = &list.delta().0[0];
        assert_eq!((*key, &row[..]), ((3 << 126) + 5, &[6, 251, 44, 1, 1][..]));
        assert!(owner(row).is_some());
        assert_eq!(attempt("192.0.2.1", "a@b.example", "r@c.example").network, GreylistKey::of("192.0.2.0"));
    }
}
