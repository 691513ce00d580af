//! Bounces the rejected mail that somebody has asked to return. The DSN quotes the server's reply.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::settlement::DeliveryStatus;

use super::give_up::GiveUp;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::diagnostic::Diagnostic;
use crate::deliver::leadership::may_deliver;

/// Most messages that are bounced in one tick.
const MESSAGES_PER_TICK: usize = 500;

impl GiveUp<'_> {
    /// Bounces some of that mail.
    pub(crate) async fn returning(&self) {
        let GiveUp { context, jobs, term, .. } = *self;
        if !may_deliver(&context.cluster, &context.queue, term) {
            return;
        }
        for id in jobs.take_returning(MESSAGES_PER_TICK) {
            let (message, due) = {
                let mut queue = lock(&context.queue);
                let Some(message) = queue.mark_opened(id) else { continue };
                let mut due =
                    Vec::from_iter(message.deliverable().filter(|n| message.envelope.is_returning(*n)));
                if !queue.has_custody(id, clock::now()) {
                    queue.reschedule(id, due);
                    continue;
                }
                jobs.lock_claims().claim_free(id, &mut due);
                (message, due)
            };
            let failure = |recipient: u16| AttemptResult {
                recipient,
                status: DeliveryStatus::Failed,
                diagnostic: Diagnostic::parse(
                    message.envelope.recipients[usize::from(recipient)].last_reply.clone(),
                ),
            };
            if !due.is_empty() {
                self.recipients(&message, due.into_iter().map(failure).collect()).await;
            }
        }
    }
}
