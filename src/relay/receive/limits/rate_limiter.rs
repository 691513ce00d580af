//! Pure. A leaky bucket for each client network.
//!
//! A network above its rate is delayed, and rejected at twice the rate. The bucket drains evenly:
//! from the point of rejection it is empty after two quiet minutes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Networks that are kept in mind. With more of them all are forgotten that owe little, and if that frees nothing, all.
const NETWORKS_MAX: usize = 50_000;
/// Who is slowed down most waits so long.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(5);
const MINUTE_MS: u64 = 60_000;

/// How a client that did it once more is to be treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Throttle {
    /// Like anybody.
    Free,
    /// After a pause.
    Slow(Duration),
    /// 421 4.7.0.
    Reject,
}

/// What one network owes: each time counts for a minute divided by the rate.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    owed_ms: u64,
    at: Duration,
}

impl Bucket {
    fn now(self, now: Duration) -> u64 {
        self.owed_ms.saturating_sub(now.saturating_sub(self.at).as_millis() as u64)
    }
}

/// Whose doings are counted together: those of an address or a /64, or of all that one site may have (`true`).
pub(crate) type NetworkScope = (IpAddr, bool);

/// A site of many networks may do so many times what one may.
const NETWORKS_OF_A_SITE: u32 = 4;

/// The /48 that a site may have (RFC 6177) as a second scope, of an address that stands for a network; and how much more than one each may do.
pub(crate) fn scopes(counted: IpAddr) -> impl Iterator<Item = (NetworkScope, u32)> {
    let site = match counted {
        IpAddr::V6(v6) if v6.to_bits() << 64 == 0 => Some(Ipv6Addr::from_bits(v6.to_bits() >> 80 << 80)),
        _ => None,
    };
    let site = site.map(|site| ((site.into(), true), NETWORKS_OF_A_SITE));
    std::iter::once(((counted, false), 1)).chain(site)
}

/// What each network and each site owes.
#[derive(Debug, Default)]
pub struct RateLimiter {
    buckets: BTreeMap<NetworkScope, Bucket>,
    /// The most that one of them can owe beyond two minutes; with 0 whoever has enough owes no more for trying again.
    beyond_ms: u64,
}

/// Whom an address stands for: itself, or the /64 that one customer has at least (RFC 6177).
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => match v6.to_ipv4_mapped() {
            Some(v4) => v4.into(),
            None => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        },
        v4 => v4,
    }
}

impl RateLimiter {
    /// Whoever has enough can owe more, two minutes again: of things that many connections can do at once.
    pub fn with_burst_penalty() -> RateLimiter {
        RateLimiter { beyond_ms: 2 * MINUTE_MS, ..RateLimiter::default() }
    }

    /// Whether a client's network has enough, without doing it once more.
    pub fn is_exhausted(&self, client: IpAddr, now: Duration) -> bool {
        let owes_much =
            |scope| self.buckets.get(&scope).is_some_and(|bucket| bucket.now(now) > 2 * MINUTE_MS);
        scopes(network(client)).any(|(scope, _)| owes_much(scope))
    }

    /// A client did it once more; so many times a minute are free, and with 0 all are. `now` is the time since anything.
    pub fn charge(&mut self, client: IpAddr, per_minute: u32, now: Duration) -> Throttle {
        let mut throttle = Throttle::Free;
        for (scope, times) in scopes(network(client)) {
            // What somebody does beyond that is no debt of its neighbours.
            if throttle != Throttle::Reject {
                throttle = throttle.max(self.charge_scope(scope, per_minute.saturating_mul(times), now));
            }
        }
        throttle
    }

    /// Does it once more for a client if that is free; who does it too often owes nothing for the rest.
    pub fn try_charge(&mut self, client: IpAddr, per_minute: u32, now: Duration) -> bool {
        let is_free = |(scope, times): (NetworkScope, u32)| {
            let one_ms = MINUTE_MS / u64::from(per_minute.saturating_mul(times)).max(1);
            self.buckets.get(&scope).map_or(0, |bucket| bucket.now(now)) + one_ms <= MINUTE_MS
        };
        scopes(network(client)).all(is_free) && self.charge(client, per_minute, now) == Throttle::Free
    }

    fn charge_scope(&mut self, client: NetworkScope, per_minute: u32, now: Duration) -> Throttle {
        let Some(one_ms) = MINUTE_MS.checked_div(per_minute.into()) else { return Throttle::Free };
        if self.buckets.len() >= NETWORKS_MAX && !self.buckets.contains_key(&client) {
            self.buckets.retain(|_, bucket| bucket.now(now) > MINUTE_MS / 2);
            if self.buckets.len() >= NETWORKS_MAX {
                self.buckets.clear();
            }
        }
        let owed = self.buckets.get(&client).map_or(0, |bucket| bucket.now(now));
        let owed_ms = (owed + one_ms.max(1)).min(2 * MINUTE_MS + one_ms + self.beyond_ms);
        self.buckets.insert(client, Bucket { owed_ms, at: now });
        match owed_ms {
            ..=MINUTE_MS => Throttle::Free,
            _ if owed_ms > 2 * MINUTE_MS => Throttle::Reject,
            _ => Throttle::Slow(PAUSE_MAX * (owed_ms - MINUTE_MS) as u32 / MINUTE_MS as u32),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_client_over_its_rate_is_slowed_and_then_rejected() {
        let mut rates = RateLimiter::default();
        let client = "192.0.2.1".parse().unwrap();
        let mut charge = |now| rates.charge(client, 60, now);
        assert!((0..60).all(|_| charge(s(0)) == Throttle::Free));
        let slow: Vec<Throttle> = (0..60).map(|_| charge(s(0))).collect();
        assert!(slow.iter().all(|throttle| matches!(throttle, Throttle::Slow(_))));
        assert_eq!(slow.last(), Some(&Throttle::Slow(PAUSE_MAX)));
        assert!((0..1000).all(|_| charge(s(0)) == Throttle::Reject));
        std::assert_matches!(charge(s(3)), Throttle::Slow(_), "a thousand more cost no more time");
        assert_eq!(charge(s(130)), Throttle::Free);
        // A site's addresses are without end: its network counts.
        let addresses = (0..60).map(|n| std::net::IpAddr::from([0x2001, 0xdb8, 1, 2, 0, 0, 0, n]));
        assert!(addresses.clone().all(|address| rates.charge(address, 60, s(0)) == Throttle::Free));
        assert!(addresses.clone().all(|address| rates.charge(address, 60, s(0)) != Throttle::Free));
        assert_eq!(rates.charge("192.0.2.2".parse().unwrap(), 60, s(0)), Throttle::Free, "another one");
        // And so does all that a site has, which may do four times as much.
        let networks = |n: u16| std::net::IpAddr::from([0x2001, 0xdb8, 2, n, 0, 0, 0, 1]);
        assert!((0..240).all(|n| rates.charge(networks(n), 60, s(0)) == Throttle::Free));
        assert!((240..480).all(|n| rates.charge(networks(n), 60, s(0)) != Throttle::Free));
        assert!(
            rates.charge(networks(0), 60, s(0)) == Throttle::Reject
                && rates.is_exhausted(networks(999), s(0))
        );
        assert!((0..1000).all(|_| rates.charge(client, 0, s(0)) == Throttle::Free), "no limit");
    }

    /// Refused attempts cost nothing; otherwise a client that never stops would never get through.
    #[test]
    fn a_refused_attempt_is_not_charged() {
        let mut rates = RateLimiter::default();
        let client = "192.0.2.1".parse().unwrap();
        let done = (0..600).filter(|n| rates.try_charge(client, 15, s(*n))).count();
        assert!((160..170).contains(&done), "{done} in ten minutes, of one each second");
    }

    /// A burst is charged in full; otherwise each of a client's many connections would get a reply
    /// whenever the debt shrinks.
    #[test]
    fn a_burst_lengthens_the_wait_up_to_a_bound() {
        let mut rates = RateLimiter::with_burst_penalty();
        let client = "192.0.2.1".parse().unwrap();
        for _ in 0..320 {
            rates.charge(client, 120, s(0));
        }
        assert!(rates.is_exhausted(client, s(39)) && !rates.is_exhausted(client, s(41)));
        for _ in 0..100_000 {
            rates.charge(client, 120, s(41));
        }
        assert!(!rates.is_exhausted(client, s(41 + 2 * 60 + 1)), "not for ever");
    }

    #[test]
    fn an_ipv6_64_network_is_one_client() {
        let address = |text: &str| network(text.parse().unwrap());
        assert_eq!(address("2001:db8:1:2:3:4:5:6"), address("2001:db8:1:2::9"));
        assert_ne!(address("2001:db8:1:2::9"), address("2001:db8:1:3::9"));
        assert_eq!(address("::ffff:192.0.2.1"), address("192.0.2.1"));
    }

    /// P8: whoever has many addresses makes us remember no more than so many.
    #[test]
    fn p8_the_number_of_tracked_networks_is_bounded() {
        let mut rates = RateLimiter::default();
        for n in 0..3 * NETWORKS_MAX as u32 {
            rates.charge(IpAddr::from(n.to_be_bytes()), 1, s(0));
            assert!(rates.buckets.len() <= NETWORKS_MAX);
        }
    }
}
