//! Tells a keeper up to where it has had every row, while the other keeper's copies grow outdated.
//!
//! A healthy fleet sends no watermarks, because its keepers get every drop.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::IDLE_PAUSE;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, Verdict, Watermark};

use super::context::{CALL_TIMEOUT, FleetContext};
use super::dispatch::wait_for_keepers;
use super::leader_state::LeaderState;
use super::link::Service;
use super::pending_updates::PendingUpdates;
use super::wire::{Answer, Request};

/// Age of an unconfirmed result from which a keeper's copies count as outdated.
const OUTDATED_AFTER: Duration = Duration::from_secs(1);
/// Time for the keeper to get the rows that a watermark covers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Raises the watermarks of `keeper` whenever that is due, for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, leader_state: Arc<LeaderState>, keeper: ClusterNumber) {
    let is_outdated = |pending_updates: &mut PendingUpdates| {
        let is_overdue =
            pending_updates.unconfirmed_since().is_some_and(|since| clock::now() >= since + OUTDATED_AFTER);
        is_overdue || pending_updates.compared_feed().is_none()
    };
    let mut sent = Vec::new();
    loop {
        context.background.rest(IDLE_PAUSE).await;
        let is_due = context
            .keepers()
            .into_iter()
            .any(|it| it != keeper && leader_state.pending_updates(it, is_outdated));
        if is_due && context.peer(keeper, |peer| peer.takes_copies(clock::now())) {
            sent = raise(&context, &leader_state, keeper, &sent).await.unwrap_or(sent);
        }
    }
}

/// Sends the watermarks of this moment once they hold, unless they were `sent`. Returns them once
/// the keeper has them.
pub(super) async fn raise(
    context: &FleetContext,
    leader_state: &LeaderState,
    keeper: ClusterNumber,
    sent: &[Watermark],
) -> Option<Vec<Watermark>> {
    let feed = leader_state.pending_updates(keeper, |pending_updates| pending_updates.compared_feed())?;
    let (epoch, watermarks) = {
        let queue = lock(&context.queue);
        (queue.vouched_epoch()?, queue.watermarks_to_offer())
    };
    if watermarks == sent {
        return None;
    }
    // A message may be settled before the keeper gets it. The second wait covers its DSNs.
    for _ in 0..2 {
        if !wait_for_keepers(context, leader_state, vec![keeper], CATCH_UP_TIMEOUT).await.is_empty() {
            return None;
        }
    }
    if lock(&context.queue).vouched_epoch() != Some(epoch) {
        return None;
    }
    let request = Request::Watermarks { feed, watermarks: watermarks.clone() }.encode(&[]);
    let answer = context.ask((keeper, 0), Service::Sync, request, CALL_TIMEOUT).await;
    (answer == Ok(Answer::Verdict(Verdict::Done))).then_some(watermarks)
}
