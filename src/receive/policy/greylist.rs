//! Greylisting (RFC 6647): strangers are asked to come again later, to whichever node. What comes of each attempt is for `queue/greylist` to
//! say; what is to be remembered of it is committed in batches, after the reply. If that is lost, a sender has to come once more.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::clock;
use crate::queue::tables::greylist::{GreylistDecision, GreylistKey, GreylistKeys, NOTED_MAX};
use crate::receive::intake::Intake;
use crate::receive::limits::rate_limiter::RateLimiter;
use crate::smtp::address::{Mailbox, ReversePath};
use crate::sync::lock;

/// What was seen within this time is committed together.
const BATCH: Duration = Duration::from_millis(200);
/// After a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// Triplets of one network that are remembered in [`MINUTES`]. One that has more is put off and not remembered, so that few cannot fill the memory; it is known as soon as one
/// of them has come back.
const NEW_AT_ONCE: u32 = 15;
/// See [`NEW_AT_ONCE`].
const MINUTES: u32 = 10;

/// What is to be remembered, and is not committed yet.
#[derive(Default)]
struct PendingGreylist {
    triplets: BTreeSet<GreylistKey>,
    networks: BTreeSet<GreylistKey>,
    /// Triplets of each network.
    rates: RateLimiter,
}

/// Puts strangers off.
pub struct Greylist {
    intake: Arc<Intake>,
    noted: Mutex<PendingGreylist>,
    wake: Notify,
    began: Instant,
}

impl Greylist {
    /// Nobody was met yet on this node.
    pub fn new(intake: Arc<Intake>) -> Greylist {
        Greylist { intake, noted: Mutex::default(), wake: Notify::new(), began: clock::now() }
    }

    fn noted(&self) -> MutexGuard<'_, PendingGreylist> {
        lock(&self.noted)
    }

    /// Whether a client is to come again after this time.
    pub(crate) fn defers(
        &self,
        client: IpAddr,
        (sender, recipient): (&ReversePath, &Mailbox),
        delay: Duration,
    ) -> bool {
        let attempt = GreylistKeys::new(client, sender, recipient);
        let meeting = self.intake.queue().check_greylist(attempt, delay.as_millis() as u64);
        let mut noted = self.noted();
        let is_put_off = match meeting {
            GreylistDecision::Pass => false,
            GreylistDecision::PassAndLearn => {
                if noted.networks.len() < NOTED_MAX {
                    noted.networks.insert(attempt.network);
                }
                false
            }
            GreylistDecision::Defer => true,
            GreylistDecision::DeferAndLearn if noted.triplets.contains(&attempt.triplet) => true,
            // Who cannot be remembered is not put off.
            GreylistDecision::DeferAndLearn if noted.triplets.len() >= NOTED_MAX => false,
            GreylistDecision::DeferAndLearn => {
                let now = clock::now().saturating_duration_since(self.began) / MINUTES;
                if noted.rates.try_charge(client, NEW_AT_ONCE, now) {
                    noted.triplets.insert(attempt.triplet);
                }
                true
            }
        };
        self.wake.notify_one();
        is_put_off
    }

    /// Has the cluster remember what was noted, for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        loop {
            self.wake.notified().await;
            tokio::time::sleep(BATCH).await;
            let (triplets, networks) = {
                let noted = self.noted();
                (noted.triplets.clone(), noted.networks.clone())
            };
            if triplets.is_empty() && networks.is_empty() {
                continue;
            }
            if !self.intake.commit_greylist(triplets.iter().copied(), networks.iter().copied()).await {
                tokio::time::sleep(PAUSE).await;
                self.wake.notify_one();
                continue;
            }
            let mut noted = self.noted();
            noted.triplets.retain(|key| !triplets.contains(key));
            noted.networks.retain(|key| !networks.contains(key));
        }
    }
}
