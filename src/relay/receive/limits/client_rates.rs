//! Rate limits on connections, commands and refusals, shared by all listeners of a node.
//! [`super::rate_limiter`] does the arithmetic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::smtp::address::Mailbox;

use super::rate_limiter::{PAUSE_MAX, RateLimiter, Throttle};

/// Bounces at SRS addresses that a node takes in an hour for one outside sender.
const RETURNS_PER_HOUR: u8 = 50;

/// How often clients of one network may do each thing in a minute without a pause; 0 for as often as they like.
#[derive(Clone, Copy, Debug, Default)]
pub struct PerMinute {
    /// Connect.
    pub connections: u32,
    /// Give a command.
    pub commands: u32,
    /// Be refused something for good.
    pub refusals: u32,
}

/// What clients of one network may do how often. Clones remember the same.
#[derive(Clone)]
pub struct ClientRates {
    began: Instant,
    connections: Arc<Mutex<RateLimiter>>,
    commands: Arc<Mutex<RateLimiter>>,
    refusals: Arc<Mutex<RateLimiter>>,
    /// The hour, and its bounces by a short hash of their recipient, which bounds the table.
    returns: Arc<Mutex<(u64, BTreeMap<u16, u8>)>>,
    free: PerMinute,
}

impl Default for ClientRates {
    fn default() -> ClientRates {
        let (connections, commands, returns) = Default::default();
        let refusals = Arc::new(Mutex::new(RateLimiter::with_burst_penalty()));
        ClientRates {
            began: clock::now(),
            connections,
            commands,
            refusals,
            returns,
            free: PerMinute::default(),
        }
    }
}

impl ClientRates {
    /// The same memory with other rates.
    pub fn with(&self, free: PerMinute) -> ClientRates {
        ClientRates { free, ..self.clone() }
    }

    /// A client has connected, if it counts. Those of a network that was refused too much wait: each of them may be one more guess.
    pub(crate) fn on_connect(&self, client: Option<IpAddr>) -> Throttle {
        match self.charge(&self.connections, client, self.free.connections) {
            Throttle::Free | Throttle::Slow(_) if self.refusals_exhausted(client) => {
                Throttle::Slow(PAUSE_MAX)
            }
            throttle => throttle,
        }
    }

    /// Whether a client, if it counts, is of a network that was refused too much.
    pub(crate) fn refusals_exhausted(&self, client: Option<IpAddr>) -> bool {
        let now = clock::now().saturating_duration_since(self.began);
        let refusals = lock(&self.refusals);
        self.free.refusals > 0 && client.is_some_and(|client| refusals.is_exhausted(client, now))
    }

    /// A client has given a command, if it counts.
    pub(crate) fn on_command(&self, client: Option<IpAddr>) -> Throttle {
        self.charge(&self.commands, client, self.free.commands)
    }

    /// A client was refused something for good, if it counts.
    pub(crate) fn on_refusal(&self, client: Option<IpAddr>) -> Throttle {
        self.charge(&self.refusals, client, self.free.refusals)
    }

    /// Counts a bounce for `sender`. False if this hour has had too many.
    pub(crate) fn takes_return(&self, sender: &Mailbox) -> bool {
        let hour = clock::now().saturating_duration_since(self.began).as_secs() / 3600;
        let mut returns = lock(&self.returns);
        if returns.0 != hour {
            *returns = (hour, BTreeMap::new());
        }
        let count = returns
            .1
            .entry(crc32fast::hash(sender.to_string().to_lowercase().as_bytes()) as u16)
            .or_default();
        *count = count.saturating_add(1);
        *count <= RETURNS_PER_HOUR
    }

    fn charge(&self, rates: &Mutex<RateLimiter>, client: Option<IpAddr>, per_minute: u32) -> Throttle {
        let Some(client) = client.filter(|_| per_minute > 0) else { return Throttle::Free };
        let now = clock::now().saturating_duration_since(self.began);
        lock(rates).charge(client, per_minute, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// To be refused again and again is no way to connect more often than others.
    #[test]
    fn a_client_throttled_for_refusals_still_has_its_connection_limit() {
        let rates = ClientRates::default().with(PerMinute { connections: 5, commands: 0, refusals: 1 });
        let client = Some([192, 0, 2, 1].into());
        for _ in 0..10 {
            rates.on_refusal(client);
        }
        let came: Vec<Throttle> = (0..11).map(|_| rates.on_connect(client)).collect();
        assert!(came[..10].iter().all(|throttle| *throttle == Throttle::Slow(PAUSE_MAX)), "{came:?}");
        assert_eq!(came[10], Throttle::Reject);
    }
}
