//! Removes or bounces queued mail on an operator's command.
//!
//! Only the leader can, because it alone knows the open transactions. Each batch runs in its own
//! task, so its claims are released even if the operator disconnects.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::{Bytes, Fence, ProposeError, Term};

use super::give_up::GiveUp;
use crate::clock;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::host::next_hop::pending_under;
use crate::deliver::job_board::JobBoard;
use crate::deliver::leadership::may_deliver;
use crate::deliver::results::record::Results;
use crate::queue::command::Command;
use crate::queue::settlement::{DeliveryStatus, RecipientOutcome};
use crate::queue::{Message, MessageId};
use crate::sync::lock;

/// Removed recipients at which a log entry takes no further message.
const REMOVALS_PER_ENTRY: usize = 200;
/// Messages read under one lock of the queue.
const BATCH_MESSAGES: usize = 50;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The result of a request to remove messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// Messages whose selected recipients were all removed.
    pub removed: usize,
    /// Messages with an open transaction, whose result stands.
    pub in_transit: usize,
}

/// Carries out operator commands that end queued mail.
#[derive(Clone)]
pub(crate) struct OperatorActions {
    context: Arc<DeliveryContext>,
    jobs: Arc<JobBoard>,
    results: Arc<Results>,
}

impl OperatorActions {
    pub(crate) fn new(context: Arc<DeliveryContext>, jobs: Arc<JobBoard>, results: Arc<Results>) -> Self {
        OperatorActions { context, jobs, results }
    }

    /// Removes free pending recipients without a DSN: all, or those at `domain`.
    pub(crate) async fn remove(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
    ) -> Result<Removal, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut total = Removal::default();
        for ids in ids.chunks(BATCH_MESSAGES) {
            let (this, ids, domain) = (self.clone(), ids.to_vec(), domain.map(str::to_owned));
            let task = tokio::spawn(async move { this.remove_batch(term, &ids, domain.as_deref()).await });
            let batch = task.await.unwrap_or(Err(ProposeError::OutcomeUnknown))?;
            total.removed += batch.removed;
            total.in_transit += batch.in_transit;
        }
        Ok(total)
    }

    async fn remove_batch(
        &self,
        term: Term,
        ids: &[MessageId],
        domain: Option<&str>,
    ) -> Result<Removal, ProposeError> {
        let mut removal = Removal::default();
        let mut ids = ids.iter();
        loop {
            let outcomes = self.claim_for_removal(&mut ids, domain, &mut removal);
            if outcomes.is_empty() {
                return Ok(removal);
            }
            let claimed: Vec<(MessageId, u16)> = outcomes.iter().map(|o| (o.id, o.recipient)).collect();
            let command = Command::Settle { outcomes, dsn: None }.encode().into();
            let (fence, deadline) = (Fence::Term(term), clock::after(COMMIT_TIMEOUT));
            let proposed = self.context.cluster.propose(command, Bytes::new(), fence, false, deadline).await;
            let mut queue = lock(&self.context.queue);
            for of_message in claimed.chunk_by(|one, next| one.0 == next.0) {
                let recipients = of_message.iter().map(|(_, n)| *n).collect();
                self.jobs.release_and_reschedule(&mut queue, of_message[0].0, recipients);
            }
            drop(queue);
            proposed?;
        }
    }

    /// Claims recipients from `ids` for one log entry, and counts their messages in `removal`.
    fn claim_for_removal(
        &self,
        ids: &mut slice::Iter<'_, MessageId>,
        domain: Option<&str>,
        removal: &mut Removal,
    ) -> Vec<RecipientOutcome> {
        let mut outcomes = Vec::new();
        let queue = lock(&self.context.queue);
        let mut claims = self.jobs.lock_claims();
        while outcomes.len() < REMOVALS_PER_ENTRY {
            let Some(&id) = ids.next() else { break };
            let Some(message) = queue.message(id) else { continue };
            let domain_of = |n: &u16| message.envelope.recipients[*n as usize].address.domain();
            let selected = message.pending().filter(|n| domain.is_none_or(|domain| domain_of(n) == domain));
            let (free, busy): (Vec<u16>, Vec<u16>) = selected.partition(|n| claims.is_free(id, *n));
            removal.in_transit += usize::from(!busy.is_empty());
            removal.removed += usize::from(busy.is_empty() && !free.is_empty());
            claims.claim(id, &free);
            outcomes.extend(free.into_iter().map(|recipient| {
                let reply = "removed by an operator".into();
                RecipientOutcome { id, recipient, status: DeliveryStatus::Removed, reply }
            }));
        }
        outcomes
    }

    /// Bounces the free recipients that are held under `route`, and returns their number.
    pub(crate) async fn bounce(&self, route: &str, ids: &[MessageId]) -> Result<usize, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut count = 0;
        for ids in ids.chunks(BATCH_MESSAGES) {
            if !may_deliver(&self.context.cluster, term) {
                return Err(ProposeError::NotTaken);
            }
            let claimed = self.claim_held(route, ids);
            count += claimed.iter().map(|(_, failed)| failed.len()).sum::<usize>();
            let OperatorActions { context, jobs, results } = self.clone();
            let task = tokio::spawn(async move {
                let give_up = GiveUp { context: &context, jobs: &jobs, results: &results, term };
                for (message, failed) in claimed {
                    give_up.recipients(&message, failed).await;
                }
            });
            task.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        }
        Ok(count)
    }

    /// Claims the free recipients that are held under `route`.
    fn claim_held(&self, route: &str, ids: &[MessageId]) -> Vec<(Arc<Message>, Vec<AttemptResult>)> {
        let why = format!("mail for {route} is no longer taken here");
        let why = Diagnostic::local(EnhancedStatus::UNROUTABLE, &why);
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
                claimed.push((message, AttemptResult::for_all(&free, DeliveryStatus::Failed, &why)));
            }
        }
        claimed
    }
}
