//! Lets leadership move while hosts still owe their replies to final dots.
//!
//! The old leader commits a list of these hand-offs, and renews it until their results are
//! committed. Each later leader claims the listed recipients, so that nothing sends or bounces
//! them. If the old leader dies, its list expires, and the mail is sent again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_core::queue::hand_offs::HAND_OFFS_LAST_MS;
use holdfast_core::queue::{Command, MessageId, Queue};

use super::context::DeliveryContext;
use super::in_flight::{HandOff, InFlight};
use super::job_board::JobBoard;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which an unchanged list is renewed, and the time for its commit.
const RENEW_INTERVAL: Duration = Duration::from_millis(HAND_OFFS_LAST_MS / 3);

/// The old leader's side.
pub(crate) struct OpenHandOffs {
    context: Arc<DeliveryContext>,
    in_flight: Arc<InFlight>,
    /// The number of the last dot before a handover. The lock keeps the lists in order.
    last_dot: tokio::sync::Mutex<u64>,
}

impl OpenHandOffs {
    pub(crate) fn new(context: Arc<DeliveryContext>, in_flight: Arc<InFlight>) -> OpenHandOffs {
        OpenHandOffs { context, in_flight, last_dot: tokio::sync::Mutex::default() }
    }

    /// Lists the hand-offs so far, until they have ended. Returns true once the list is committed.
    pub(crate) async fn announce(self: &Arc<Self>, deadline: Instant) -> bool {
        *self.last_dot.lock().await = self.in_flight.last_dot();
        let Some(listed) = self.commit(None, deadline).await else { return false };
        tracing::info!(transactions = listed.len(), "the next leader is told of open hand-offs");
        let background = self.context.shared_settings.background();
        tokio::spawn(background.guard("hand_over", Box::pin(self.clone().renew(listed))));
        true
    }

    async fn renew(self: Arc<Self>, mut listed: Vec<HandOff>) {
        let mut renew_at = clock::after(RENEW_INTERVAL);
        while !listed.is_empty() {
            self.context.shared_settings.background().rest(POLL_INTERVAL).await;
            let known = (clock::now() < renew_at).then_some(&listed[..]);
            if let Some(committed) = self.commit(known, clock::after(RENEW_INTERVAL)).await {
                listed = committed;
                renew_at = clock::after(RENEW_INTERVAL);
            }
        }
    }

    /// Commits the present list and returns it, unless it is `known` or the commit fails.
    async fn commit(&self, known: Option<&[HandOff]>, deadline: Instant) -> Option<Vec<HandOff>> {
        let last_dot = self.last_dot.lock().await;
        let open = Some(self.in_flight.uncommitted(*last_dot)).filter(|open| known != Some(open))?;
        let cluster = &self.context.cluster;
        let command = Command::HandOffs { node: cluster.id(), open: open.clone() }.encode();
        cluster.propose(command.into(), Bytes::new(), Fence::Any, false, deadline).await.ok()?;
        Some(open)
    }
}

/// A leader's claims on the recipients that other nodes have listed.
#[derive(Default)]
pub(crate) struct InheritedClaims(BTreeSet<(MessageId, u16)>);

impl InheritedClaims {
    /// Claims the recipients that are newly listed, and schedules those that no longer are.
    pub(crate) fn follow(&mut self, context: &DeliveryContext, jobs: &JobBoard) {
        let mut queue = lock(&context.queue);
        let listed: BTreeSet<_> = queue.hand_offs().of_others(context.cluster.id()).collect();
        self.release_except(&listed, &mut queue, jobs);
        for (id, recipient) in listed {
            let mut claims = jobs.lock_claims();
            if claims.is_free(id, recipient) {
                claims.claim(id, &[recipient]);
                self.0.insert((id, recipient));
            }
        }
    }

    /// Releases all claims, at the end of a term.
    pub(crate) fn release(&mut self, context: &DeliveryContext, jobs: &JobBoard) {
        self.release_except(&BTreeSet::new(), &mut lock(&context.queue), jobs);
    }

    fn release_except(&mut self, kept: &BTreeSet<(MessageId, u16)>, queue: &mut Queue, jobs: &JobBoard) {
        let ended = Vec::from_iter(self.0.difference(kept).copied());
        for of_one in ended.chunk_by(|one, next| one.0 == next.0) {
            jobs.release_and_reschedule(queue, of_one[0].0, of_one.iter().map(|it| it.1).collect());
        }
        self.0.retain(|claim| kept.contains(claim));
    }
}
