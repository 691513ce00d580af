//! Hands leadership over when the leader is removed or unfit: ends open transactions, transfers,
//! and backs off after a failure. `operations/succession.rs` chooses the next leader.
//!
//! An old leader still waits for the reply to each message that it has sent completely, and the new
//! leader leaves those alone meanwhile. If a slow server holds up an automatic transfer, the leader
//! stops waiting after a few minutes, and the messages without a reply may be sent twice. So may a
//! message whose result is uncommitted when its leader is removed, because a removed node cannot
//! commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_cluster::Cluster;
use holdfast_control::operations::succession::successor;
use holdfast_relay::deliver::engine::DeliveryEngine;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the next leader to take over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a word from the leader that suffices for an election.
const SILENCE_TIME: Duration = Duration::from_secs(5);
/// Time for a removed leader's transactions: enough for a slow host, but other changes are waiting.
const LEAVING_DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for an unfit leader's transactions, while delivery is paused. Each failure doubles it.
const UNFIT_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 3;
/// Shortest pause between two attempts of an unfit leader to step down.
const STEP_DOWN_PAUSE_MIN: Duration = Duration::from_secs(30);
/// Attempts that follow without that pause, if the unfit leader itself won the election.
const QUICK_RETRIES_MAX: u32 = 5;

/// Hands leadership over whenever a half-done membership change leaves this leader out.
pub(super) async fn hand_over_when_removed(
    cluster: Cluster,
    delivery: Arc<DeliveryEngine>,
    background: Background,
) {
    loop {
        background.rest(POLL_INTERVAL).await;
        if !cluster.is_leaving() {
            continue;
        }
        tracing::warn!(
            "a change of the membership that leaves this node out is half done: handing leadership over"
        );
        // The next leader may repeat a transaction that does not end in time (P4).
        if !delivery.drain(LEAVING_DRAIN_TIMEOUT).await {
            tracing::warn!("some transactions did not end in time");
        }
        if cluster.is_leaving()
            && !cluster.hand_over(successor(&cluster.report().await), HAND_OVER_TIMEOUT).await
        {
            tracing::warn!("leadership was not handed over");
        }
        delivery.resume();
    }
}

/// The condition of a leader that should step down.
pub(super) struct Unfitness {
    /// New mail is refused for lack of disk space.
    pub(super) refuses_mail: bool,
    /// The leader's disk is slow, or lags behind the commits.
    pub(super) is_behind: bool,
    /// Another node succeeds at work at which the leader fails.
    pub(super) is_outdone: bool,
    /// The others follow the leader, but its requests to them get no answer. Nor would a transfer.
    pub(super) is_unheard: bool,
    /// The leader is drained or stopping, and otherwise fit.
    pub(super) is_drained: bool,
}

/// Paces an unfit leader's attempts to step down.
#[derive(Default)]
pub(super) struct StepDown {
    last_attempt: Option<Instant>,
    /// Consecutive failures. failures <= DOUBLINGS_MAX
    failures: u32,
    /// Attempts since the last pause. quick_retries <= QUICK_RETRIES_MAX
    quick_retries: u32,
}

impl StepDown {
    fn drain_timeout(&self) -> Duration {
        UNFIT_DRAIN_TIMEOUT * (1 << self.failures)
    }

    /// Returns `replacement` if an attempt is due.
    pub(super) fn due(&mut self, replacement: Option<u64>, now: Instant) -> Option<u64> {
        // Delivery runs for at least as long as a failed attempt has paused it.
        let pause = STEP_DOWN_PAUSE_MIN.max(self.drain_timeout());
        // Failures are forgotten late, because a disk may catch up for a moment only.
        if replacement.is_none() && self.last_attempt.is_none_or(|at| now >= at + 2 * pause) {
            self.failures = 0;
        }
        replacement.filter(|_| self.last_attempt.is_none_or(|at| now >= at + pause))
    }

    /// Pauses delivery and hands leadership to node `to`, unless that would repeat a hand-off.
    pub(super) async fn attempt(
        &mut self,
        cluster: &Cluster,
        delivery: &DeliveryEngine,
        to: u64,
        unfitness: Unfitness,
    ) {
        let Unfitness { refuses_mail, is_behind, is_outdone, is_unheard, is_drained } = unfitness;
        let term = cluster.leading();
        self.last_attempt = Some(clock::now());
        let why = if is_outdone && !is_behind {
            "work fails here that another node can do"
        } else {
            "too little room here, drained, or a disk that is behind"
        };
        tracing::warn!(to, is_behind, "{why}: handing leadership over");
        // The next leader would repeat an unfinished transaction, so prefer a later attempt.
        let is_prepared = delivery.prepare_hand_over(self.drain_timeout()).await;
        // A duplicate is the lesser harm once one slow host keeps all mail refused or stalled.
        let must_go = (refuses_mail || is_outdone) && self.failures == DOUBLINGS_MAX;
        let step_down = || {
            if is_unheard {
                cluster.fall_silent(SILENCE_TIME)
            } else {
                cluster.hand_over(Some(to), HAND_OVER_TIMEOUT)
            }
        };
        if (is_prepared || must_go) && step_down().await {
            self.failures = 0;
            self.quick_retries = 0;
            // A drained node is elected again only if no other could lead: it needs no pause.
            self.last_attempt = self.last_attempt.filter(|_| !is_drained);
        } else {
            self.failed(cluster.leading() > term, clock::now());
            tracing::warn!(to, "leadership was not handed over");
        }
        delivery.resume();
    }

    /// Schedules the next attempt. One slow sync at the target is enough to re-elect this node.
    fn failed(&mut self, was_reelected: bool, now: Instant) {
        if was_reelected && self.quick_retries < QUICK_RETRIES_MAX {
            self.quick_retries += 1;
            self.last_attempt = None;
        } else {
            self.quick_retries = 0;
            self.failures = DOUBLINGS_MAX.min(self.failures + 1);
            self.last_attempt = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p6_an_unfit_leader_that_is_reelected_tries_again_at_once_but_not_forever() {
        let now = clock::now();
        for (was_reelected, expected) in [(false, 1), (true, 1 + QUICK_RETRIES_MAX)] {
            let mut step_down = StepDown::default();
            let mut attempts = 0;
            while attempts < 100 && step_down.due(Some(2), now).is_some() {
                attempts += 1;
                step_down.failed(was_reelected, now);
            }
            assert_eq!(attempts, expected);
            assert_eq!(step_down.due(Some(2), now + STEP_DOWN_PAUSE_MIN), Some(2));
        }
    }
}
