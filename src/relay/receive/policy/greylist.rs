//! Greylisting (RFC 6647): defers an untrusted client until it retries, at any node.
//!
//! `queue::tables::greylist` decides each attempt. This file commits new rows in batches, after the
//! reply, and forwards them to the other clusters of a fleet. If a batch is lost, the sender has to
//! retry once more.
//!
//! Only 15 new triplets of a network are recorded in ten minutes. Beyond that, a new sender there
//! may be deferred repeatedly, until one of its retries is recorded; `exempt_networks` avoids that.
//! Mail to `postmaster` is never greylisted.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::tables::greylist::{
    GreylistDecision, GreylistKey, GreylistKeys, KEYS_PER_COMMAND_MAX,
};
use holdfast_core::smtp::address::{Mailbox, ReversePath};
use tokio::sync::Notify;

use crate::receive::intake::Intake;
use crate::receive::limits::rate_limiter::RateLimiter;

/// What was seen within this time is committed together.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// After a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// New triplets stored per network in [`WINDOW_MINUTES`]. Further ones are deferred but not stored,
/// so a few networks cannot fill the table. One successful retry clears the whole network.
const NEW_TRIPLETS_MAX: u32 = 15;
/// See [`NEW_TRIPLETS_MAX`].
const WINDOW_MINUTES: u32 = 10;

/// What is to be remembered, and is not committed yet.
#[derive(Default)]
struct PendingGreylist {
    triplets: BTreeSet<GreylistKey>,
    networks: BTreeSet<GreylistKey>,
    /// Triplets of each network.
    rates: RateLimiter,
}

/// Puts strangers off.
pub struct GreylistPolicy {
    intake: Arc<Intake>,
    pending: Mutex<PendingGreylist>,
    wake: Notify,
    began: Instant,
}

impl GreylistPolicy {
    /// Nobody was met yet on this node.
    pub fn new(intake: Arc<Intake>) -> GreylistPolicy {
        GreylistPolicy { intake, pending: Mutex::default(), wake: Notify::new(), began: clock::now() }
    }

    fn pending(&self) -> MutexGuard<'_, PendingGreylist> {
        lock(&self.pending)
    }

    /// Whether a client is to come again after this time.
    pub(crate) fn defers(
        &self,
        client: IpAddr,
        (sender, recipient): (&ReversePath, &Mailbox),
        delay: Duration,
    ) -> bool {
        let keys = GreylistKeys::new(client, sender, recipient);
        let decision = self.intake.queue().check_greylist(keys, delay.as_millis() as u64);
        let mut pending = self.pending();
        let is_deferred = match decision {
            GreylistDecision::Pass => false,
            GreylistDecision::PassAndLearn => {
                if pending.networks.len() < KEYS_PER_COMMAND_MAX {
                    pending.networks.insert(keys.network);
                }
                false
            }
            GreylistDecision::Defer => true,
            GreylistDecision::DeferAndLearn if pending.triplets.contains(&keys.triplet) => true,
            // Who cannot be remembered is not put off.
            GreylistDecision::DeferAndLearn if pending.triplets.len() >= KEYS_PER_COMMAND_MAX => false,
            GreylistDecision::DeferAndLearn => {
                let now = clock::now().saturating_duration_since(self.began) / WINDOW_MINUTES;
                if pending.rates.try_charge(client, NEW_TRIPLETS_MAX, now) {
                    pending.triplets.insert(keys.triplet);
                }
                true
            }
        };
        self.wake.notify_one();
        is_deferred
    }

    /// Has the cluster remember what was noted, for as long as the node runs.
    pub async fn run(self: Arc<Self>, job: BackgroundJob) {
        let mut other_clusters = self.intake.handles.fleet.greylist_forwarder();
        if job.is_restarted() {
            self.wake.notify_one();
        }
        loop {
            job.wait_for(&self.wake).await;
            job.rest(BATCH_INTERVAL).await;
            let (triplets, networks) = {
                let pending = self.pending();
                (pending.triplets.clone(), pending.networks.clone())
            };
            if triplets.is_empty() && networks.is_empty() {
                continue;
            }
            if !self.intake.commit_greylist(triplets.iter().copied(), networks.iter().copied()).await {
                tokio::time::sleep(RETRY_PAUSE).await;
                self.wake.notify_one();
                continue;
            }
            other_clusters.forward(triplets.iter().copied().collect(), networks.iter().copied().collect());
            let mut pending = self.pending();
            pending.triplets.retain(|key| !triplets.contains(key));
            pending.networks.retain(|key| !networks.contains(key));
        }
    }
}
