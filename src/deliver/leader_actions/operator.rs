//! Removes or bounces queued mail on an operator's command, and names the operator in the mail log.
//!
//! Only the leader can, because it alone knows the open transactions. Each batch runs in its own
//! task, so its claims are released even if the operator disconnects.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::{Bytes, Fence, ProposeError, Term};

use crate::clock;
use crate::deliver::attempt::{AttemptResult, AttemptSource, NO_SESSION};
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::host::next_hop::pending_under;
use crate::deliver::job_board::JobBoard;
use crate::deliver::leadership::may_deliver;
use crate::deliver::results::log::log_results;
use crate::deliver::results::record::Results;
use crate::maillog::{Service, address_for_log};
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

/// The operator behind a command, and the messages changed so far. Clones share the count.
#[derive(Clone)]
pub struct Actor {
    name: Arc<str>,
    messages: Arc<AtomicU64>,
}

impl Actor {
    pub(crate) fn new(name: &str) -> Actor {
        Actor { name: name.into(), messages: Arc::default() }
    }

    pub(crate) fn count(&self, messages: usize) {
        self.messages.fetch_add(messages as u64, Ordering::Relaxed);
    }

    pub(crate) fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Returns the mail log's line for a recipient to which this operator gives `status`.
    fn log_line(&self, message: &Message, recipient: u16, status: &str) -> (Service, String) {
        let (id, name) = (message.id, &self.name);
        let address = address_for_log(&message.envelope.recipients[recipient as usize].address);
        let delay = clock::unix_s().saturating_sub(message.envelope.arrival_unix_s);
        (
            Service::Qmgr,
            format!("{id}: to=<{address}>, relay=none, delay={delay}, status={status} (by {name})"),
        )
    }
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
        by: &Actor,
    ) -> Result<Removal, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut total = Removal::default();
        for ids in ids.chunks(BATCH_MESSAGES) {
            let (this, ids, domain, by) = (self.clone(), ids.to_vec(), domain.map(str::to_owned), by.clone());
            let task =
                tokio::spawn(async move { this.remove_batch(term, &ids, domain.as_deref(), &by).await });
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
        by: &Actor,
    ) -> Result<Removal, ProposeError> {
        let mut removal = Removal::default();
        let mut ids = ids.iter();
        loop {
            let (outcomes, lines) = self.claim_for_removal(&mut ids, domain, by, &mut removal);
            if outcomes.is_empty() {
                return Ok(removal);
            }
            self.context.log.write(NO_SESSION, &lines);
            let claimed: Vec<(MessageId, u16)> = outcomes.iter().map(|o| (o.id, o.recipient)).collect();
            let command = Command::Settle { outcomes, dsn: None }.encode().into();
            let (fence, deadline) = (Fence::Term(term), clock::after(COMMIT_TIMEOUT));
            let proposed = self.context.cluster.propose(command, Bytes::new(), fence, false, deadline).await;
            let mut queue = lock(&self.context.queue);
            let messages = || claimed.chunk_by(|one, next| one.0 == next.0);
            for of_message in messages() {
                let recipients = of_message.iter().map(|(_, n)| *n).collect();
                self.jobs.release_and_reschedule(&mut queue, of_message[0].0, recipients);
            }
            drop(queue);
            if let Err(error) = proposed {
                for of_message in messages() {
                    let warning = format!(
                        "warning: {}: removal by {} not confirmed: {error}",
                        of_message[0].0, by.name
                    );
                    self.context.log.line(NO_SESSION, Service::Qmgr, warning);
                }
                return Err(error);
            }
            by.count(messages().count());
        }
    }

    /// Claims recipients from `ids` for one log entry, and counts their messages in `removal`.
    /// Returns their outcomes and their lines for the mail log.
    fn claim_for_removal(
        &self,
        ids: &mut slice::Iter<'_, MessageId>,
        domain: Option<&str>,
        by: &Actor,
        removal: &mut Removal,
    ) -> (Vec<RecipientOutcome>, Vec<(Service, String)>) {
        let (mut outcomes, mut lines) = (Vec::new(), Vec::new());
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
            lines.extend(free.iter().map(|n| by.log_line(&message, *n, "removed")));
            outcomes.extend(free.into_iter().map(|recipient| {
                let reply = "removed by an operator".into();
                RecipientOutcome { id, recipient, status: DeliveryStatus::Removed, reply }
            }));
        }
        (outcomes, lines)
    }

    /// Logs and counts the messages that are now held under `route`.
    pub(crate) async fn log_held(&self, route: &str, ids: &[MessageId], by: &Actor) {
        by.count(ids.len());
        for ids in ids.chunks(BATCH_MESSAGES) {
            let mut lines = Vec::new();
            for id in ids {
                let queue = lock(&self.context.queue);
                let Some(message) = queue.message(*id) else { continue };
                lines
                    .extend(pending_under(&queue, &message, route).map(|n| by.log_line(&message, n, "held")));
            }
            self.context.log.write(NO_SESSION, &lines);
            tokio::task::yield_now().await;
        }
    }

    /// Bounces the free recipients that are held under `route`, and returns their number.
    pub(crate) async fn bounce(
        &self,
        route: &str,
        ids: &[MessageId],
        by: &Actor,
    ) -> Result<usize, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut count = 0;
        for ids in ids.chunks(BATCH_MESSAGES) {
            if !may_deliver(&self.context.cluster, term) {
                return Err(ProposeError::NotTaken);
            }
            let claimed = self.claim_held(route, ids);
            count += claimed.iter().map(|(_, failed)| failed.len()).sum::<usize>();
            let (this, by) = (self.clone(), by.clone());
            let task = tokio::spawn(async move {
                for (message, failed) in claimed {
                    this.bounce_claimed(term, &message, failed, &by).await;
                }
            });
            task.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        }
        Ok(count)
    }

    /// Settles and releases claimed recipients. The mail log names the operator; the DSN does not.
    async fn bounce_claimed(&self, term: Term, message: &Message, failed: Vec<AttemptResult>, by: &Actor) {
        let recipients: Vec<u16> = failed.iter().map(|result| result.recipient).collect();
        let Some(mut why) = failed.first().map(|result| result.diagnostic.clone()) else { return };
        why.text = format!("by {}: {}", by.name, why.text);
        let (logged, source) = (
            AttemptResult::for_all(&recipients, DeliveryStatus::Failed, &why),
            AttemptSource::local(NO_SESSION),
        );
        log_results(&self.context.log, message, &logged, &source);
        self.results.settle_and_notify(message, failed, &source, term).await;
        self.jobs.release_and_reschedule(&mut lock(&self.context.queue), message.id, recipients);
        by.count(1);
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
