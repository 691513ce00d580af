//! Gives mail a second attempt over the other IP version, if a host refuses our address.
//!
//! Providers ask more of IPv6 senders, and connectors and SPF records often list one version only.
//!
//! | the destination's other version | the refusal |
//! | --- | --- |
//! | has not seen this message | does not count; the message goes there at once |
//! | is IPv4, and failed for now | only defers |
//! | has refused the message too, is missing, or is unreachable IPv6 | counts |
//!
//! Such a refusal is X.7.23, X.7.25 to X.7.27, X.7.51, X.7.64, or a reply that mentions IPv6. The
//! destination's other mail then takes the other version for ten minutes. A refusal over IPv4 also
//! counts if only a host of another preference has IPv6.
//!
//! The address family orders hosts of equal preference. Under `ipv4` or `ipv6`, mail for a host
//! without such an address waits with 4.4.4.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use holdfast_base::own_hosts::source_for;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;

use super::candidate::Host;

/// Subjects and details of the statuses that may depend on our address: SPF (23), reverse DNS (25),
/// authentication (26, 27), and the connectors of Exchange Online (51, 64).
const STATUSES: [&str; 6] = [".7.23", ".7.25", ".7.26", ".7.27", ".7.51", ".7.64"];
/// Time for which a refusal is remembered.
const MEMORY: Duration = Duration::from_secs(600);
/// Most destinations, and most messages, that are remembered. The oldest goes first.
const ENTRIES_MAX: usize = 1000;
/// Immediate retries of a message that keeps meeting the same version. After them it pauses.
const RETRIES_MAX: u8 = 4;

/// True if a host's `reply`, which begins with its code, may not apply over the other version.
pub fn may_depend_on_family(reply: &str) -> bool {
    let mut words = reply.split(' ');
    let is_refusal = words.next().is_some_and(|code| code.len() == 3 && code.starts_with(['4', '5']));
    // Addresses are skipped, because senders choose them.
    let names_ipv6 = |word: &str| !word.contains('@') && word.to_ascii_lowercase().contains("ipv6");
    let status = words.clone().next().and_then(|status| status.get(1..)).unwrap_or_default();
    // A client's address literal in a reply about an unknown mailbox is no such hint.
    is_refusal && (STATUSES.contains(&status) || (!status.starts_with(".1.1") && words.any(names_ipv6)))
}

/// The kind of host that has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refuser {
    is_ipv6: bool,
    preference: u16,
}

impl Refuser {
    pub(crate) fn of(host: &Host) -> Refuser {
        Refuser { is_ipv6: host.address.is_ipv6(), preference: host.preference }
    }

    /// True if `host` may take the refused mail. A refusal over IPv4 is not taken to a backup MX.
    pub(crate) fn is_relieved_by(self, host: &Host) -> bool {
        host.address.is_ipv6() != self.is_ipv6 && (self.is_ipv6 || host.preference == self.preference)
    }
}

/// The state of the other version when a connection was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OtherFamily {
    /// It has no usable address.
    #[default]
    None,
    /// This address was not needed.
    Untried(SocketAddr),
    /// This address failed, and may work later.
    Down(SocketAddr),
}

impl OtherFamily {
    /// Forgets an address to which this machine has no route, as one without IPv6 has none.
    pub(crate) fn if_routed(self) -> OtherFamily {
        match self {
            OtherFamily::Untried(to) | OtherFamily::Down(to) if source_for(to).is_some() => self,
            _ => OtherFamily::None,
        }
    }
}

/// The fate of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecondChance {
    /// The refusal counts.
    None,
    /// The mail is tried again at once.
    Now,
    /// The mail is tried again after its pause.
    Later,
}

/// Values that expire.
struct Recent<K, V>(BTreeMap<K, (V, Instant)>);

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Recent(BTreeMap::new())
    }
}

impl<K: Ord + Clone, V: Copy> Recent<K, V> {
    fn get<Q: Ord + ?Sized>(&self, key: &Q, now: Instant) -> Option<V>
    where
        K: std::borrow::Borrow<Q>,
    {
        let (value, since) = self.0.get(key)?;
        (now.saturating_duration_since(*since) < MEMORY).then_some(*value)
    }

    fn set(&mut self, key: K, value: V, now: Instant) {
        self.0.insert(key, (value, now));
        if self.0.len() > ENTRIES_MAX {
            let oldest = self.0.iter().min_by_key(|(_, (_, since))| *since).map(|(key, _)| key.clone());
            self.0.retain(|key, _| Some(key) != oldest.as_ref());
        }
    }
}

/// The recent refusals, by destination and by message.
#[derive(Default)]
pub(crate) struct FamilyRefusals {
    avoided: Mutex<Recent<String, Refuser>>,
    /// The number of refusals over IPv4 and over IPv6.
    counts: Mutex<Recent<(MessageId, String), [u8; 2]>>,
}

impl FamilyRefusals {
    /// Returns the kind of host that new connections to `destination` avoid.
    pub(crate) fn avoided(&self, destination: &str, now: Instant) -> Option<Refuser> {
        lock(&self.avoided).get(destination, now)
    }

    /// Notes that `by` refused message `id`, and decides what follows.
    pub(crate) fn judge(
        &self,
        (id, destination): (MessageId, &str),
        by: Refuser,
        other: OtherFamily,
        now: Instant,
    ) -> SecondChance {
        let key = (id, destination.to_owned());
        let own = usize::from(by.is_ipv6);
        let mut all = lock(&self.counts);
        let mut counts = all.get(&key, now).unwrap_or_default();
        counts[own] = counts[own].saturating_add(1);
        all.set(key, counts, now);
        drop(all);
        if other == OtherFamily::None || counts[1 - own] > 0 {
            lock(&self.avoided).0.remove(destination);
            return SecondChance::None;
        }
        lock(&self.avoided).set(destination.into(), by, now);
        if matches!(other, OtherFamily::Down(_)) || counts[own] > RETRIES_MAX {
            SecondChance::Later
        } else {
            SecondChance::Now
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_base::clock;

    use super::*;

    #[test]
    fn refusals_of_our_address_are_told_from_others() {
        for (reply, expected) in [
            ("450 4.7.26 must pass SPF or DKIM", true),
            ("550 5.7.25 no reverse DNS", true),
            ("550 5.7.51 not from a listed address", true),
            ("550 5.2.1 no mail is taken over IPv6.", true),
            ("550 5.1.1 unknown user, client [IPv6:2001:db8::1]", false),
            ("550 5.7.1 <ipv6@a.example> is not wanted", false),
            ("550 5.7.250 other", false),
            ("250 2.0.0 taken over IPv6", false),
            ("4.4.4 host a has no IPv6 address", false),
        ] {
            assert_eq!(may_depend_on_family(reply), expected, "{reply}");
        }
    }

    #[test]
    fn each_message_gets_both_families_and_no_more() {
        let refusals = FamilyRefusals::default();
        let now = clock::now();
        let untried = OtherFamily::Untried(([192, 0, 2, 1], 25).into());
        let judge = |id, is_ipv6, other| {
            refusals.judge((MessageId(id), "d"), Refuser { is_ipv6, preference: 10 }, other, now)
        };
        assert_eq!([judge(1, true, untried), judge(2, false, untried)], [SecondChance::Now; 2]);
        assert_eq!(refusals.avoided("d", now).map(|by| by.is_ipv6), Some(false));
        assert_eq!((refusals.avoided("d", now + MEMORY), refusals.avoided("e", now)), (None, None));
        assert_eq!([judge(1, false, untried), judge(3, false, OtherFamily::None)], [SecondChance::None; 2]);
        assert_eq!(refusals.avoided("d", now), None);
        assert_eq!(judge(4, true, OtherFamily::Down(([192, 0, 2, 1], 25).into())), SecondChance::Later);
        let at_once = (0..300).filter(|_| judge(5, true, untried) == SecondChance::Now).count();
        assert_eq!(at_once, usize::from(RETRIES_MAX));
        (6..2000).for_each(|id| assert_eq!(judge(id, true, untried), SecondChance::Now));
        assert_eq!(lock(&refusals.counts).0.len(), ENTRIES_MAX);
    }
}
