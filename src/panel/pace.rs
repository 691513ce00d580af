//! Slows down a network that sends too many requests, so that the panel's thread stays free.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_relay::receive::limits::rate_limiter::RateLimiter;

/// Requests a minute from one network that are served at once.
const REQUESTS_PER_MINUTE: u32 = 6000;
/// The wait of each further request. The limit on connections bounds how many wait together.
const DELAY: Duration = Duration::from_secs(1);

/// The request rate of each network.
pub(super) struct Pace {
    began: Instant,
    rates: Mutex<RateLimiter>,
}

impl Pace {
    pub(super) fn new() -> Pace {
        Pace { began: clock::now(), rates: Mutex::default() }
    }

    /// Counts a request and waits for its turn. Pipelined requests let other connections go first.
    pub(super) async fn wait(&self, client: IpAddr) {
        if self.is_free(client, clock::now()) {
            tokio::task::yield_now().await
        } else {
            tokio::time::sleep(DELAY).await
        }
    }

    fn is_free(&self, client: IpAddr, now: Instant) -> bool {
        lock(&self.rates).try_charge(client, REQUESTS_PER_MINUTE, now - self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_slows_only_its_own_network() {
        let pace = Pace::new();
        for (flooder, other) in [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8:0:1::1")] {
            let flooder = flooder.parse().unwrap();
            let other = other.parse().unwrap();
            assert_eq!((0..7000).filter(|_| pace.is_free(flooder, pace.began)).count(), 6000);
            assert!(pace.is_free(other, pace.began) && pace.is_free(flooder, pace.began + DELAY));
        }
    }
}
