//! Replicates what becomes of the panel's mail: attempts at test mails, bounces, and arrivals.
//!
//! An attempt is noted before its result is settled. A leader that dies in between leaves the mail
//! queued, so the next leader's attempt is noted instead.

use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::Message;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_events::maillog::sanitize;
use holdfast_tenancy::invitation;
use holdfast_tenancy::test_mail::{Attempt, TestMailState, exist_for, note_attempt};
use holdfast_tenancy::undelivered::Undelivered;

use super::notify::Notifier;
use super::record_change::{self, Written};
use crate::deliver::attempt::{AttemptResult, AttemptSource};
use crate::deliver::context::DeliveryContext;

/// Longest delay of a settlement.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most proposals of one note, which may lose a race for its record.
const PROPOSALS_MAX: usize = 5;
/// Most characters kept of a reply.
const REPLY_CHARS_MAX: usize = 400;

/// True if the result may concern a test mail: it is for the panel's mail, or no host was reached.
pub(super) fn may_concern(message: &Message, result: &AttemptResult, source: &AttemptSource) -> bool {
    message.envelope.outgoing().is_none()
        && (message.envelope.extensions.guarded || (source.host.is_none() && result.is_deferred()))
}

/// Notes `result` for the test mails or the address that it concerns.
pub(super) fn note<'a>(
    context: &'a DeliveryContext,
    notifier: &'a Notifier,
    message: &'a Message,
    result: &'a AttemptResult,
    source: &'a AttemptSource,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let to = &message.envelope.recipients[result.recipient as usize].address;
        let domain = to.domain();
        let is_ours = message.envelope.is_from_panel();
        let is_bounce = is_ours && matches!(result.status, DeliveryStatus::Failed | DeliveryStatus::Expired);
        let is_awaited =
            is_ours && result.is_delivered() && Undelivered::is_in_doubt(&lock(&context.queue), to);
        if !is_bounce && !is_awaited && !exist_for(&lock(&context.queue), domain) {
            return;
        }
        let attempt = attempt(context.cluster.id(), result, source);
        let deadline = clock::after(NOTE_TIMEOUT);
        for _ in 0..PROPOSALS_MAX {
            let Some(change) = record_change::prepare(context, notifier.new_id(), &mut |tx| {
                if is_bounce {
                    invitation::note_bounce(tx, message)?;
                    Undelivered::note_bounce(tx, to, &result.diagnostic.text)?;
                } else if is_awaited {
                    Undelivered::note_delivery(tx, to)?;
                }
                note_attempt(tx, domain, message, &attempt)
            }) else {
                return;
            };
            if record_change::commit(context, change, Fence::Any, deadline).await != Written::Missed {
                return;
            }
        }
        tracing::info!(id = %message.id, "an attempt at a test mail or an invitation was not recorded");
    })
}

fn attempt(node: u64, result: &AttemptResult, source: &AttemptSource) -> Attempt {
    let at = clock::wall().into();
    let host = source.host.as_ref();
    Attempt {
        at,
        last_at: at,
        node,
        result: match result.status {
            DeliveryStatus::Delivered => TestMailState::Delivered,
            DeliveryStatus::Deferred | DeliveryStatus::Delayed => TestMailState::Waiting,
            DeliveryStatus::Failed | DeliveryStatus::Kept => TestMailState::Rejected,
            DeliveryStatus::Expired => TestMailState::Expired,
            DeliveryStatus::Removed => TestMailState::Unknown,
        },
        host: host.map(|host| format!("{} ({})", host.name, host.address)),
        tls: host.and_then(|host| host.tls.clone()),
        reply: sanitize(&result.diagnostic.shortened(REPLY_CHARS_MAX).text),
    }
}
