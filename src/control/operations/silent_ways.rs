//! Finds destinations whose packets are dropped, long before delivery's own timeouts do.
//!
//! A slow server looks the same as a dead way: mail waits, and no transaction ends. But a slow
//! server still has a name and takes a TCP connection, so that is the trial.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_relay::deliver::shape::{DomainShape, DomainState};
use holdfast_relay::schedule::DestinationId;
use tokio::time::timeout;

use super::context::{Operations, next_hop};
use super::route_check::STEERING_CONNECT_TIMEOUT;
use super::route_survey::CONCURRENCY;

/// Time without an answer after which a destination is tried, and the pause before it is tried again.
const TRIED_AFTER: Duration = Duration::from_secs(5);
const TRIAL_PAUSE: Duration = Duration::from_secs(60);
/// Most addresses of one destination that a trial calls.
const ADDRESSES_MAX: usize = 4;

/// A destination that has connections.
struct Way {
    answers: u64,
    /// The time since which it has answered nothing.
    quiet_since: Instant,
    next_trial: Instant,
    is_silent: bool,
}

/// The destinations of the waiting mail, within one term.
#[derive(Default)]
pub(super) struct SilentWays(BTreeMap<DestinationId, Way>);

impl SilentWays {
    /// Tries those destinations of `domains` that have answered nothing lately.
    pub(super) async fn renew(&mut self, operations: &Operations, domains: &[DomainShape]) {
        let now = clock::now();
        let mut busy = BTreeSet::new();
        let mut due = Vec::new();
        for domain in
            domains.iter().filter(|it| matches!(it.state, DomainState::Active | DomainState::Deferred))
        {
            let Some(key) = domain.destination.as_ref() else { continue };
            let Some(answers) = operations.delivery.answers_of(key) else { continue };
            let fresh = || Way { answers, quiet_since: now, next_trial: now + TRIED_AFTER, is_silent: false };
            let way = self.0.entry(key.clone()).or_insert_with(fresh);
            if way.answers != answers {
                *way = fresh();
            }
            if busy.insert(key) && now >= way.next_trial && due.len() < CONCURRENCY {
                due.push((key, &domain.domain));
            }
        }
        self.0.retain(|key, _| busy.contains(key));
        let results = join_all(due.iter().map(|(_, domain)| takes_no_call(operations, domain))).await;
        for ((key, _), is_silent) in due.into_iter().zip(results) {
            if let Some(way) = self.0.get_mut(key) {
                way.is_silent = is_silent;
                way.next_trial = clock::after(TRIAL_PAUSE);
            }
        }
    }

    /// Returns the time since which nothing reaches the destination of `domain`, if that is so.
    pub(super) fn since(&self, domain: &DomainShape) -> Option<Instant> {
        self.0.get(domain.destination.as_ref()?).filter(|way| way.is_silent).map(|way| way.quiet_since)
    }
}

/// True if the lookup of `domain` hangs, or it has hosts and each neither takes nor refuses a connection.
async fn takes_no_call(operations: &Operations, domain: &str) -> bool {
    let Some(hop) = next_hop(&lock(&operations.queue), domain) else { return false };
    let found = match timeout(STEERING_CONNECT_TIMEOUT, operations.delivery.hosts(&hop, None)).await {
        Ok(Ok(found)) => found,
        Ok(Err(_)) => return false,
        Err(_) => return true,
    };
    let dialer = &operations.delivery.config().dialer;
    let calls = found.hosts.iter().take(ADDRESSES_MAX).map(|host| async {
        timeout(STEERING_CONNECT_TIMEOUT, dialer.connect_directly(host.address)).await.is_err()
    });
    let timed_out = join_all(calls).await;
    !timed_out.is_empty() && !timed_out.contains(&false)
}
