//! One node's bounds on the work that strangers can cause: guesses, password hashes, login links.
//!
//! An account is never locked, so an attacker with many networks gets more guesses. Networks take
//! turns at the hashes. Requests for login links beyond their allowance are dropped silently.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_tenancy::throttle::{Pair, Throttle, network_of};
use holdfast_tenancy::{ServiceError, ServiceResult, password};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Attempts of one name from one network before they are slowed down.
const FREE_ATTEMPTS: u64 = 5;
/// Hashes that run at once, each with one thread and 19 MiB.
const HASHES_MAX: usize = 2;
/// Requests of one network that wait for a hash or run in the background. More are refused.
const PER_NETWORK_MAX: usize = 16;
/// Networks with such requests. More are refused.
const NETWORKS_MAX: usize = 256;
/// Longest wait for a turn to hash.
const HASH_WAIT: Duration = Duration::from_secs(20);
const BUSY: ServiceError = ServiceError::TooMany(5);

/// The line in which the requests of one network take turns. Each of them holds a reference.
type Line = tokio::sync::Mutex<()>;

#[derive(Default)]
struct Lines(Mutex<BTreeMap<IpAddr, Weak<Line>>>);

impl Lines {
    fn join(&self, client: IpAddr) -> Option<Arc<Line>> {
        let mut lines = lock(&self.0);
        lines.retain(|_, line| line.strong_count() > 0);
        let line = match lines.get(&network_of(client)).and_then(Weak::upgrade) {
            None if lines.len() >= NETWORKS_MAX => return None,
            line => line.unwrap_or_default(),
        };
        lines.insert(network_of(client), Arc::downgrade(&line));
        (Arc::strong_count(&line) <= PER_NETWORK_MAX).then_some(line)
    }
}

pub(super) struct LoginLimits {
    started: Instant,
    guesses: Mutex<Throttle>,
    hashes: Arc<Semaphore>,
    hash_lines: Lines,
    background_lines: Lines,
    issuer_lines: Lines,
}

impl Default for LoginLimits {
    fn default() -> LoginLimits {
        LoginLimits {
            started: clock::now(),
            guesses: Mutex::new(Throttle::new(FREE_ATTEMPTS)),
            hashes: Arc::new(Semaphore::new(HASHES_MAX)),
            hash_lines: Lines::default(),
            background_lines: Lines::default(),
            issuer_lines: Lines::default(),
        }
    }
}

impl LoginLimits {
    fn now_s(&self) -> u64 {
        clock::now().duration_since(self.started).as_secs()
    }

    /// Counts a guess, or fails with the time to wait.
    pub(super) fn attempt(&self, guess: Pair) -> ServiceResult<()> {
        lock(&self.guesses).attempt(guess, self.now_s()).map_err(ServiceError::TooMany)
    }

    /// Takes back a guess that was right.
    pub(super) fn refund(&self, guess: Pair) {
        lock(&self.guesses).refund(guess);
    }

    /// Hashes a password on a blocking thread. Networks take turns, so a flood blocks no other.
    ///
    /// `guess` is counted only when its turn has come. Pushing others out of the throttle's table
    /// thus costs a hash each.
    pub(super) async fn hash(
        &self,
        typed: &str,
        salt: [u8; 32],
        client: IpAddr,
        guess: Option<Pair>,
    ) -> ServiceResult<String> {
        if let Some(guess) = guess {
            lock(&self.guesses).check(guess, self.now_s()).map_err(ServiceError::TooMany)?;
        }
        let line = self.hash_lines.join(client).ok_or(BUSY)?;
        let turn = async { (line.lock().await, self.hashes.clone().acquire_owned().await) };
        let (_turn, permit) = timeout(HASH_WAIT, turn).await.or(Err(BUSY))?;
        guess.map_or(Ok(()), |guess| self.attempt(guess))?;
        let typed = typed.to_owned();
        let hashed = holdfast_cluster::blocking(move || {
            // The thread keeps the permit, because it runs on if the client hangs up.
            let _permit = permit;
            password::hash(&typed, &salt)
        });
        let failed = || ServiceError::Unavailable("The password could not be checked. Try again.".into());
        hashed.await.ok().flatten().ok_or_else(failed)
    }

    /// Runs `call` to an issuer in the turn of the client's network.
    pub(super) async fn in_turn<T>(&self, client: IpAddr, call: impl Future<Output = T>) -> ServiceResult<T> {
        let line = self.issuer_lines.join(client).ok_or(BUSY)?;
        let _turn = timeout(HASH_WAIT, line.lock()).await.or(Err(BUSY))?;
        Ok(call.await)
    }

    /// Runs `work` apart from the request, whose answer must not depend on it. Sheds it under load.
    pub(super) fn in_background(&self, client: IpAddr, work: BoxFuture<'static, ()>) {
        if let Some(line) = self.background_lines.join(client) {
            tokio::spawn(async move {
                let _turn = line.lock().await;
                work.await;
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_fills_only_its_own_line_and_all_lines_are_bounded() {
        let lines = Lines::default();
        let client = |network: u32| IpAddr::from((network << 8).to_be_bytes());
        let flood: Vec<_> = (0..1000).filter_map(|_| lines.join(client(0))).collect();
        let others: Vec<_> = (1..1000).filter_map(|network| lines.join(client(network))).collect();
        assert_eq!((flood.len(), others.len()), (PER_NETWORK_MAX, NETWORKS_MAX - 1));
        drop(flood);
        assert!(lines.join(client(1000)).is_some());
    }
}
