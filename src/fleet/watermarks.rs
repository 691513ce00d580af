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
use super::debts::Debts;
use super::dispatch::wait_for_keepers;
use super::link::Service;
use super::tenure::Tenure;
use super::wire::{Answer, Request};

/// Age of an unconfirmed result from which a keeper's copies count as outdated.
const OUTDATED_AFTER: Duration = Duration::from_secs(1);
/// Time for the keeper to get the rows that a watermark covers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Raises the watermarks of `keeper` whenever that is due, for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, tenure: Arc<Tenure>, keeper: ClusterNumber) {
    let is_outdated = |debts: &mut Debts| {
        let is_overdue =
            debts.unconfirmed_since().is_some_and(|since| clock::now() >= since + OUTDATED_AFTER);
        is_overdue || debts.compared_feed().is_none()
    };
    let mut sent = Vec::new();
    loop {
        context.background.rest(IDLE_PAUSE).await;
        let is_due = context.keepers().into_iter().any(|it| it != keeper && tenure.debts(it, is_outdated));
        if is_due && context.peer(keeper, |peer| peer.takes_copies(clock::now())) {
            sent = raise(&context, &tenure, keeper, &sent).await.unwrap_or(sent);
        }
    }
}

/// Sends the watermarks of this moment once they hold, unless they were `sent`. Returns them once
/// the keeper has them.
pub(super) async fn raise(
    context: &FleetContext,
    tenure: &Tenure,
    keeper: ClusterNumber,
    sent: &[Watermark],
) -> Option<Vec<Watermark>> {
    let feed = tenure.debts(keeper, |debts| debts.compared_feed())?;
    let (epoch, watermarks) = {
        let queue = lock(&context.queue);
        (queue.vouched_epoch()?, queue.watermarks_to_offer())
    };
    if watermarks == sent {
        return None;
    }
    // A message may be settled before the keeper gets it. The second wait covers its DSNs.
    for _ in 0..2 {
        if !wait_for_keepers(context, tenure, vec![keeper], CATCH_UP_TIMEOUT).await.is_empty() {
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
