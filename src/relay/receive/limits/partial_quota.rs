//! Quota on the replicated bytes of unfinished messages, per untrusted network.
//!
//! The cluster holds at most [`PIECE_BYTES_MAX`] of them, and slow senders must not use that up. A
//! network gets no more than it leaves free (dynamic thresholds, Choudhury and Hahne, 1998). With
//! several messages it gets at most a quarter of the quota.
//!
//! Messages over 256 KiB are replicated while they arrive, and untrusted clients share 512 MiB for
//! them. A single message may exceed the quarter while as much stays free, or no other uses the
//! quota.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use holdfast_base::sync::lock;
use holdfast_core::queue::pieces::PIECE_BYTES_MAX;

use super::rate_limiter::{NetworkScope, network, scopes};

/// What all strangers may have at one node: who may relay finds room beside those of several nodes.
const UNTRUSTED_BYTES_MAX: u64 = PIECE_BYTES_MAX / 8;
/// What several messages of one network may have of it.
const NETWORK_BYTES_MAX: u64 = UNTRUSTED_BYTES_MAX / 4;

/// Octets by network, and of all.
#[derive(Debug, Default)]
pub(crate) struct PartialQuota(Mutex<(BTreeMap<NetworkScope, u64>, u64)>);

/// What one message has of it, until that is over.
#[derive(Debug)]
pub(crate) struct PartialShare {
    quota: Arc<PartialQuota>,
    network: Option<NetworkScope>,
    bytes: u64,
}

impl PartialQuota {
    /// A message from this client, if it counts, of which nothing is replicated.
    pub(crate) fn begin(self: &Arc<Self>, client: Option<IpAddr>) -> PartialShare {
        // All that one site may have counts as one.
        let widest = client.and_then(|client| scopes(network(client)).last());
        PartialShare { quota: self.clone(), network: widest.map(|(scope, _)| scope), bytes: 0 }
    }

    /// Whether most of it is taken.
    pub(crate) fn is_crowded(&self) -> bool {
        lock(&self.0).1 > UNTRUSTED_BYTES_MAX / 4 * 3
    }
}

impl PartialShare {
    /// Counts more of the message, unless its network has too much. One that has all for itself may be of any length.
    pub(crate) fn try_reserve(&mut self, bytes: u64) -> bool {
        let Some(network) = self.network else { return true };
        let mut held = lock(&self.quota.0);
        let (by_network, all) = &mut *held;
        let own = by_network.get(&network).copied().unwrap_or(0);
        let is_more_than_is_left = own + bytes > UNTRUSTED_BYTES_MAX.saturating_sub(*all + bytes);
        let is_more_than_its_share = own > self.bytes && own + bytes > NETWORK_BYTES_MAX;
        if *all > self.bytes && (is_more_than_is_left || is_more_than_its_share) {
            return false;
        }
        by_network.insert(network, own + bytes);
        *all += bytes;
        self.bytes += bytes;
        true
    }

    /// Gives all of it back.
    pub(crate) fn clear(&mut self) {
        let mut held = lock(&self.quota.0);
        let (by_network, all) = &mut *held;
        if let Some(network) = self.network
            && let Some(own) = by_network.get_mut(&network)
        {
            *own -= self.bytes;
            *all -= self.bytes;
            self.bytes = 0;
            if *own == 0 {
                by_network.remove(&network);
            }
        }
    }
}

impl Drop for PartialShare {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Takes what it can get, by the MiB.
    fn greedy(share: &mut PartialShare) -> u64 {
        std::iter::from_fn(|| share.try_reserve(MIB).then_some(MIB)).take(1000).sum()
    }

    #[test]
    fn p8_a_network_gets_only_its_share_of_space_for_unfinished_mail() {
        let all = Arc::new(PartialQuota::default());
        let client = |n| Some([192, 0, 2, n].into());
        let mut one = all.begin(client(1));
        let mut two = all.begin(client(1));
        assert!(one.try_reserve(MIB) && greedy(&mut two) == NETWORK_BYTES_MAX - MIB && !one.try_reserve(MIB));
        assert!(all.begin(None).try_reserve(2 * UNTRUSTED_BYTES_MAX), "who may relay");
        drop(two);
        // Whoever has few networks leaves room for large messages of others, though it takes all it can get with each.
        let mut greediest: Vec<PartialShare> = (4..20).map(|n| all.begin(client(n / 2))).collect();
        greediest.iter_mut().step_by(2).for_each(|share| assert!(share.try_reserve(MIB)));
        greediest
            .iter_mut()
            .skip(1)
            .step_by(2)
            .take(3)
            .for_each(|share| assert!(greedy(share) > UNTRUSTED_BYTES_MAX / 5));
        let mut next = all.begin(client(10));
        assert!((0..50).all(|_| next.try_reserve(MIB)), "{:?}", all.0.lock().unwrap());
        assert!(all.is_crowded());
        drop((greediest, next));
        assert!(!all.is_crowded());
        assert!(one.try_reserve(2 * UNTRUSTED_BYTES_MAX), "it has all for itself");
        drop(one);
        assert_eq!(*all.0.lock().unwrap(), Default::default());
        // A site may have very many networks (RFC 6177).
        let mut other = all.begin(client(11));
        assert!(other.try_reserve(MIB));
        let mut site: Vec<PartialShare> =
            (0..9).map(|n| all.begin(Some([0x2001, 0xdb8, 7, n, 0, 0, 0, 1].into()))).collect();
        assert!(site.iter_mut().all(|share| share.try_reserve(MIB)));
        assert_eq!(site.iter_mut().map(greedy).sum::<u64>(), NETWORK_BYTES_MAX - 9 * MIB);
        assert!(all.begin(Some([0x2001, 0xdb8, 8, 0, 0, 0, 0, 1].into())).try_reserve(MIB));
    }
}
