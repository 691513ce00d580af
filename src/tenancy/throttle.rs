//! Pure. Slows down repeated attempts for one name from one network, and nobody else's.
//!
//! An attempt counts before its outcome is known, so parallel guesses gain nothing. A success takes
//! back only its own attempt: a second account with the same address cannot clear the count.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use aws_lc_rs::digest;

/// Most pairs in memory. A new pair then replaces the one that has rested longest.
const PAIRS_MAX: usize = 50_000;
const WAIT_S_MAX: u64 = 15 * 60;
/// Each rest of this length forgives one attempt.
const FORGIVE_S: u64 = WAIT_S_MAX;

/// Returns the /24 or /48 of a client.
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V4(v4) => Ipv4Addr::from_bits(v4.to_bits() >> 8 << 8).into(),
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 80 << 80).into(),
    }
}

/// A name and a network, hashed to a fixed size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pair([u8; 16]);

impl Pair {
    /// Pairs `name` with the network of `client`.
    pub fn new(name: &str, client: IpAddr) -> Pair {
        let hash = digest::digest(&digest::SHA256, format!("{} {name}", network_of(client)).as_bytes());
        Pair(std::array::from_fn(|at| hash.as_ref()[at]))
    }
}

#[derive(Default)]
struct Attempts {
    count: u64,
    last_s: u64,
    next_s: u64,
}

/// The recent attempts of each pair. Times are seconds of a monotonic clock.
pub struct Throttle {
    free_attempts: u64,
    pairs: BTreeMap<Pair, Attempts>,
    by_last_attempt: BTreeSet<(u64, Pair)>,
}

impl Throttle {
    /// Allows `free_attempts` at once. The wait then starts at two seconds and doubles.
    pub fn new(free_attempts: u64) -> Throttle {
        Throttle { free_attempts, pairs: BTreeMap::new(), by_last_attempt: BTreeSet::new() }
    }

    /// Fails with the seconds that `pair` still has to wait.
    pub fn check(&self, pair: Pair, now_s: u64) -> Result<(), u64> {
        match self.pairs.get(&pair) {
            Some(attempts) if attempts.next_s > now_s => Err(attempts.next_s - now_s),
            _ => Ok(()),
        }
    }

    /// Counts an attempt, unless [`Throttle::check`] fails.
    pub fn attempt(&mut self, pair: Pair, now_s: u64) -> Result<(), u64> {
        self.check(pair, now_s)?;
        let old = self.pairs.remove(&pair).unwrap_or_default();
        self.by_last_attempt.remove(&(old.last_s, pair));
        if self.pairs.len() >= PAIRS_MAX
            && let Some((_, oldest)) = self.by_last_attempt.pop_first()
        {
            self.pairs.remove(&oldest);
        }
        let count = old.count.saturating_sub(now_s.saturating_sub(old.last_s) / FORGIVE_S) + 1;
        let excess = count.checked_sub(self.free_attempts);
        let wait_s = excess.map_or(0, |excess| WAIT_S_MAX.min(2 << excess.min(16)));
        self.pairs.insert(pair, Attempts { count, last_s: now_s, next_s: now_s + wait_s });
        self.by_last_attempt.insert((now_s, pair));
        Ok(())
    }

    /// Takes back an attempt that succeeded.
    pub fn refund(&mut self, pair: Pair) {
        if let Some(attempts) = self.pairs.get_mut(&pair) {
            attempts.count = attempts.count.saturating_sub(1);
            attempts.next_s = attempts.last_s;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(name: &str, client: &str) -> Pair {
        Pair::new(name, client.parse().unwrap())
    }

    #[test]
    fn thirty_guesses_get_slower_despite_logins_between_them() {
        let mut throttle = Throttle::new(5);
        let guesser = pair("a", "192.0.2.1");
        let mut now_s = 0;
        let mut waits = Vec::new();
        for _ in 0..30 {
            throttle.attempt(guesser, now_s).unwrap();
            throttle.refund(guesser);
            throttle.attempt(guesser, now_s).unwrap();
            waits.push(throttle.check(guesser, now_s).err().unwrap_or(0));
            now_s += waits.last().unwrap();
        }
        assert_eq!(waits[..13], [0, 0, 0, 0, 2, 4, 8, 16, 32, 64, 128, 256, 512]);
        assert_eq!(waits[13..], [900; 17]);
        assert!((0..5).all(|_| throttle.attempt(guesser, now_s + 4 * 3600).is_ok()), "a rest forgives");
    }

    #[test]
    fn only_the_same_name_and_network_wait() {
        let mut throttle = Throttle::new(1);
        throttle.attempt(pair("a", "192.0.2.1"), 0).unwrap();
        throttle.attempt(pair("a", "2001:db8:1::1"), 0).unwrap();
        for (name, client, waits) in [
            ("a", "192.0.2.200", true),
            ("a", "::ffff:192.0.2.9", true),
            ("a", "2001:db8:1:ffff::2", true),
            ("a", "2001:db8:2::1", false),
            ("a", "198.51.100.1", false),
            ("b", "192.0.2.1", false),
        ] {
            assert_eq!(throttle.attempt(pair(name, client), 0).is_err(), waits, "{name} {client}");
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut throttle = Throttle::new(1);
        for number in 0..PAIRS_MAX as u64 + 10 {
            throttle.attempt(Pair(u128::from(number).to_be_bytes()), number).unwrap();
        }
        assert_eq!((throttle.pairs.len(), throttle.by_last_attempt.len()), (PAIRS_MAX, PAIRS_MAX));
        assert!(!throttle.pairs.contains_key(&Pair([0; 16])));
    }
}
