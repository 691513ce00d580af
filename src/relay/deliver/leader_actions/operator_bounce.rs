//! Returns mail to its senders on an operator's command. The mail log names the operator; the DSN
//! does not.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{ProposeError, Term};
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, MessageId};

use super::operator::{Actor, Affected, BATCH_MESSAGES, COMMIT_TIMEOUT, in_batches};
use super::wait_reason;
use crate::deliver::attempt::{AttemptResult, AttemptSource, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::host::next_hop::pending_under;
use crate::deliver::job_board::JobBoard;
use crate::deliver::leadership::{Leadership, may_deliver};
use crate::deliver::results::log::log_results;
use crate::deliver::results::record::Results;

/// Pause between checks whether the results of a batch are committed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The story that the senders of returned mail are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Return {
    /// The relay refuses the mail (5.7.1), for this reason.
    Bounce(String),
    /// The mail's time is over (5.4.7). The DSN quotes the last reply.
    Expire,
}

/// Claimed recipients of one message, with their results.
type Claimed = (Arc<Message>, Vec<AttemptResult>);

/// Carries out operator commands that send a DSN.
#[derive(Clone)]
pub(crate) struct OperatorBounces {
    pub(crate) context: Arc<DeliveryContext>,
    pub(crate) jobs: Arc<JobBoard>,
    pub(crate) results: Arc<Results>,
}

impl OperatorBounces {
    /// Returns the free pending recipients: all, or those at `domain`. Waits for the commit.
    pub(crate) async fn return_selected(
        &self,
        leadership: &Arc<Leadership>,
        ids: &[MessageId],
        domain: Option<&str>,
        how: &Return,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        in_batches(ids, &|ids| {
            let this = self.clone();
            let leadership = leadership.clone();
            let domain = domain.map(str::to_owned);
            let how = how.clone();
            let by = by.clone();
            tokio::spawn(
                async move { this.return_batch(&leadership, &ids, domain.as_deref(), &how, &by).await },
            )
        })
        .await
    }

    async fn return_batch(
        &self,
        leadership: &Leadership,
        ids: &[MessageId],
        domain: Option<&str>,
        how: &Return,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        if !may_deliver(&self.context.cluster, &self.context.queue, leadership.term) {
            return Err(ProposeError::NotTaken);
        }
        let logged = match how {
            Return::Bounce(why) => Diagnostic::local(EnhancedStatus::NOT_AUTHORIZED, why),
            Return::Expire => Diagnostic::local(EnhancedStatus::GIVEN_UP, "delivery time expired"),
        };
        let mut affected = Affected::default();
        let mut open = Vec::new();
        for &id in ids {
            let claimed = self.claim_selected(leadership, id, domain, (how, &logged), &mut affected);
            if let Some((message, mut results)) = claimed {
                let rejections =
                    |it: &AttemptResult| (it.recipient, message.envelope.rejection_count(it.recipient));
                open.push((id, Vec::from_iter(results.iter().map(rejections))));
                let source = AttemptSource::local(NO_SESSION);
                let awaited = self.results.decide_fates(&message, &mut results, &source, true);
                self.settle(leadership.term, (message, results), &awaited, &logged, by).await;
            }
        }
        let deadline = clock::after(COMMIT_TIMEOUT);
        loop {
            // A recipient whose bounce has failed already is pending again, with one more rejection.
            open.retain(|(id, recipients)| {
                let Some(message) = lock(&self.context.queue).message(*id) else { return false };
                message.pending().any(|n| recipients.contains(&(n, message.envelope.rejection_count(n))))
            });
            if open.is_empty() {
                return Ok(affected);
            }
            if clock::now() > deadline || self.context.cluster.leading() != Some(leadership.term) {
                return Err(ProposeError::OutcomeUnknown);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Claims the free recipients that the operator selected, and counts the message in `affected`.
    fn claim_selected(
        &self,
        leadership: &Leadership,
        id: MessageId,
        domain: Option<&str>,
        (how, why): (&Return, &Diagnostic),
        affected: &mut Affected,
    ) -> Option<Claimed> {
        let mut queue = lock(&self.context.queue);
        // Stranded mail is the heir's to bounce.
        let message = queue.mark_opened(id).filter(|message| !queue.is_stranded(message))?;
        let mut claims = self.jobs.lock_claims();
        let (free, busy): (Vec<u16>, Vec<u16>) =
            message.pending_at(domain).partition(|n| claims.is_free(id, *n));
        claims.claim(id, &free);
        drop(claims);
        affected.count(&free, &busy);
        let result = |&recipient: &u16| match how {
            Return::Bounce(_) => {
                AttemptResult { recipient, status: DeliveryStatus::Failed, diagnostic: why.clone() }
            }
            Return::Expire => AttemptResult {
                recipient,
                status: DeliveryStatus::Expired,
                diagnostic: wait_reason::for_sender(leadership, &queue, &message, recipient, "never tried"),
            },
        };
        let results: Vec<AttemptResult> = free.iter().map(result).collect();
        (!results.is_empty()).then_some((message, results))
    }

    /// Bounces the free recipients that are held under `route`, and returns their number.
    /// Mail without a sender, such as a DSN of this call, returns to nobody and is not counted.
    pub(crate) async fn bounce_route(
        &self,
        route: &str,
        ids: &[MessageId],
        by: &Actor,
    ) -> Result<usize, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let why = format!("mail for {route} is no longer taken here");
        let why = Diagnostic::local(EnhancedStatus::UNROUTABLE, &why);
        let mut count = 0;
        for ids in ids.chunks(BATCH_MESSAGES) {
            if !may_deliver(&self.context.cluster, &self.context.queue, term) {
                return Err(ProposeError::NotTaken);
            }
            let claimed = self.claim_held(route, ids, &why);
            let returned = claimed.iter().filter(|(message, _)| message.envelope.sender.0.is_some());
            count += returned.map(|(_, failed)| failed.len()).sum::<usize>();
            let this = self.clone();
            let why = why.clone();
            let by = by.clone();
            let task = tokio::spawn(async move {
                for claimed in claimed {
                    // Without its route, the mail could not be delivered after a failed bounce.
                    this.settle(term, claimed, &[], &why, &by).await;
                }
            });
            task.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        }
        Ok(count)
    }

    /// Claims the free recipients that are held under `route`.
    fn claim_held(&self, route: &str, ids: &[MessageId], why: &Diagnostic) -> Vec<Claimed> {
        let mut queue = lock(&self.context.queue);
        let mut claims = self.jobs.lock_claims();
        let mut claimed = Vec::new();
        // The route may have been set again since the operator asked.
        if queue.routes().get(route).is_none_or(|entry| entry.route.is_some()) {
            return claimed;
        }
        for &id in ids {
            let Some(message) = queue.message(id) else { continue };
            let free: Vec<u16> =
                pending_under(&queue, &message, route).filter(|n| claims.is_free(id, *n)).collect();
            if !free.is_empty() && queue.mark_opened(id).is_some() {
                claims.claim(id, &free);
                claimed.push((message, AttemptResult::for_all(&free, DeliveryStatus::Failed, why)));
            }
        }
        claimed
    }

    /// Logs `why` under the operator's name, then settles and releases the recipients.
    async fn settle(
        &self,
        term: Term,
        (message, results): Claimed,
        awaited: &[u16],
        why: &Diagnostic,
        by: &Actor,
    ) {
        let recipients: Vec<u16> = results.iter().map(|result| result.recipient).collect();

        let source = AttemptSource::local(NO_SESSION);
        let logged = AttemptResult::for_all(&recipients, DeliveryStatus::Failed, why);
        log_results(&self.context.log, &message, &logged, &source, Some(&by.name));
        self.results.settle_and_notify(&message, results, awaited, &source, term).await;
        self.jobs.release_and_reschedule(&mut lock(&self.context.queue), message.id, recipients);
        by.count(1);
    }
}
