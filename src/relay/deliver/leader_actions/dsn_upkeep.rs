//! Periodic work on DSNs: sends the delay DSNs that are due, and drops excess backscatter.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::retry::is_expired;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, Queue};

use super::give_up::GiveUp;
use super::wait_reason;
use crate::deliver::attempt::{AttemptResult, AttemptSource, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::Diagnostic;
use crate::deliver::job_board::JobBoard;
use crate::deliver::leadership::{Leadership, down_text, may_deliver};
use crate::deliver::results::record::Results;

/// Unreachable destinations checked per tick, and jobs checked for each.
const DROP_BATCH: usize = 100;

/// Notifies the authors, and the senders that asked for it, once their mail has waited `delay_notice_ms`.
pub(crate) async fn send_delay_notices(
    context: &DeliveryContext,
    results: &Results,
    leadership: &Leadership,
    now: ClusterTime,
) {
    if !may_deliver(&context.cluster, &context.queue, leadership.term) {
        return;
    }
    let delay_ms = context.config.get().settings.delay_notice_ms;
    let due = results.dsns().delay_notices().due(delay_ms, now);
    for id in due {
        let found = {
            let queue = lock(&context.queue);
            if queue.contains(id) && !queue.has_custody(id, clock::now()) {
                continue;
            }
            queue.message(id).map(|message| (delayed_recipients(leadership, &queue, &message), message))
        };
        match found {
            Some((mut delayed, message)) if !delayed.is_empty() => {
                // A recovered recipient has not waited since acceptance.
                delayed.retain(|it| {
                    message.envelope.recovered_after_ms(it.recipient).is_none()
                        || is_expired(message.waiting_since(it.recipient), delay_ms, now)
                });
                if !delayed.is_empty() {
                    let source = AttemptSource::local(NO_SESSION);
                    results.settle_and_notify(&message, delayed, &[], &source, leadership.term).await;
                }
            }
            _ => results.dsns().delay_notices().forget(id),
        }
    }
}

fn delayed_recipients(leadership: &Leadership, queue: &Queue, message: &Message) -> Vec<AttemptResult> {
    let delayed = message.awaiting_delay_dsn().map(|recipient| AttemptResult {
        recipient,
        status: DeliveryStatus::Delayed,
        diagnostic: wait_reason::for_sender(leadership, queue, message, recipient, "its turn has not come"),
    });
    delayed.collect()
}

/// Expires backscatter for unreachable destinations while more than `notices_max` DSNs wait.
pub(crate) async fn drop_excess_backscatter(
    context: &DeliveryContext,
    jobs: &JobBoard,
    results: &Results,
    leadership: &Leadership,
) {
    let max = context.config.get().settings.notices_max;
    let is_within_limit = || !results.dsns().backscatter().exceeds(max);
    if is_within_limit() || !may_deliver(&context.cluster, &context.queue, leadership.term) {
        return;
    }
    let give_up = GiveUp { context, jobs, results, term: leadership.term };
    let unreachable = lock(&leadership.scheduler).backscatter_down(DROP_BATCH);
    for (destination, reason) in unreachable {
        let why = Diagnostic::parse(down_text(reason).to_string());
        let mut kept = Vec::new();
        for _ in 0..DROP_BATCH {
            if is_within_limit() {
                break;
            }
            let Some((message, job)) = jobs.claim(leadership, &destination) else { break };
            if results.is_excess_backscatter(job.id) {
                give_up.job(NO_SESSION, &message, job, DeliveryStatus::Expired, &why).await;
            } else {
                kept.push(job);
            }
        }
        kept.into_iter().rev().for_each(|job| jobs.requeue(leadership, &destination, job, None));
    }
}
