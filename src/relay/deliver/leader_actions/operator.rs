//! Removes, holds or releases mail on an operator's command, and names the operator in the log.
//!
//! Only the leader can, because it alone knows the open transactions. Each batch runs in its own
//! task, so its claims are released even if the operator disconnects.

use std::ops::AddAssign;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence, ProposeError, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::settlement::{DeliveryStatus, RecipientOutcome};
use holdfast_core::queue::{Message, MessageId};
use holdfast_events::mail_event::{Act, MailEvent};
use holdfast_events::maillog;

use crate::deliver::attempt::NO_SESSION;
use crate::deliver::context::DeliveryContext;
use crate::deliver::host::next_hop::pending_under;
use crate::deliver::job_board::JobBoard;

/// Removed recipients at which a log entry takes no further message.
const REMOVALS_PER_ENTRY: usize = 200;
/// Messages read under one lock of the queue.
pub(super) const BATCH_MESSAGES: usize = 50;
/// Batches that are committed at the same time.
const BATCHES_IN_FLIGHT_MAX: usize = 8;
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The messages that an operator's command has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Affected {
    /// Messages whose selected recipients were all changed.
    pub messages: usize,
    /// Messages with an open transaction, whose result stands.
    pub in_transit: usize,
}

impl AddAssign for Affected {
    fn add_assign(&mut self, more: Affected) {
        self.messages += more.messages;
        self.in_transit += more.in_transit;
    }
}

impl Affected {
    /// Counts a message by its selected recipients: those that are `free`, and those in transit.
    pub(super) fn count(&mut self, free: &[u16], busy: &[u16]) {
        self.in_transit += usize::from(!busy.is_empty());
        self.messages += usize::from(busy.is_empty() && !free.is_empty());
    }
}

/// The operator behind a command, and the messages changed so far. Clones share the count.
#[derive(Clone)]
pub struct Actor {
    pub(super) name: Arc<str>,
    messages: Arc<AtomicU64>,
}

impl Actor {
    /// Creates an actor that has changed no message yet.
    pub fn new(name: &str) -> Actor {
        Actor { name: name.into(), messages: Arc::default() }
    }

    /// Adds `messages` to those that the actor has changed.
    pub fn count(&self, messages: usize) {
        self.messages.fetch_add(messages as u64, Ordering::Relaxed);
    }

    /// Returns the number of messages that the actor has changed.
    pub fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Adds this operator's `act` on the recipients `numbers` to `lines`.
    fn log(&self, lines: &mut maillog::Batch<'_>, message: &Message, numbers: &[u16], act: Act) {
        let age_s = clock::unix_s().saturating_sub(message.envelope.arrival_unix_s);
        lines.sent_by(message.envelope.outgoing());
        for number in numbers {
            let recipient = (&message.envelope.recipients[usize::from(*number)].address).into();
            lines.add_for(
                message.envelope.owner_of(*number).as_slice(),
                &MailEvent::OperatorAct { id: message.id, recipient, age_s, act, operator: &self.name },
            );
        }
    }
}

/// Carries out operator commands that send no DSN.
#[derive(Clone)]
pub(crate) struct OperatorActions {
    context: Arc<DeliveryContext>,
    jobs: Arc<JobBoard>,
}

impl OperatorActions {
    pub(crate) fn new(context: Arc<DeliveryContext>, jobs: Arc<JobBoard>) -> Self {
        OperatorActions { context, jobs }
    }

    /// Removes free pending recipients without a DSN: all, or those at `domain`.
    pub(crate) async fn remove(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        in_batches(ids, &|ids| {
            let this = self.clone();
            let domain = domain.map(str::to_owned);
            let by = by.clone();
            tokio::spawn(async move { this.remove_batch(term, &ids, domain.as_deref(), &by).await })
        })
        .await
    }

    async fn remove_batch(
        &self,
        term: Term,
        ids: &[MessageId],
        domain: Option<&str>,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        let mut removal = Affected::default();
        let mut ids = ids.iter();
        loop {
            let (outcomes, lines) = self.claim_for_removal(&mut ids, domain, by, &mut removal);
            if outcomes.is_empty() {
                return Ok(removal);
            }
            lines.write();
            let claimed: Vec<(MessageId, u16)> = outcomes.iter().map(|o| (o.id, o.recipient)).collect();
            let command = Command::Settle { outcomes, dsn: None }.encode().into();
            let fence = Fence::Term(term);
            let deadline = clock::after(COMMIT_TIMEOUT);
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
                    let id = of_message[0].0;
                    let error = &error.to_string();
                    self.context
                        .log
                        .write(NO_SESSION, &MailEvent::RemovalUnconfirmed { id, operator: &by.name, error });
                }
                return Err(error);
            }
            self.context.counters.count_results(&DeliveryStatus::Removed, claimed.len());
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
        removal: &mut Affected,
    ) -> (Vec<RecipientOutcome>, maillog::Batch<'_>) {
        let mut outcomes = Vec::new();
        let mut lines = self.context.log.batch(NO_SESSION);
        let queue = lock(&self.context.queue);
        let mut claims = self.jobs.lock_claims();
        while outcomes.len() < REMOVALS_PER_ENTRY {
            let Some(&id) = ids.next() else { break };
            let Some(message) = queue.message(id) else { continue };
            let (free, busy): (Vec<u16>, Vec<u16>) =
                message.pending_at(domain).partition(|n| claims.is_free(id, *n));
            removal.count(&free, &busy);
            claims.claim(id, &free);
            by.log(&mut lines, &message, &free, Act::Removed);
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
            let mut lines = self.context.log.batch(NO_SESSION);
            for id in ids {
                let queue = lock(&self.context.queue);
                let Some(message) = queue.message(*id) else { continue };
                let held: Vec<u16> = pending_under(&queue, &message, route).collect();
                by.log(&mut lines, &message, &held, Act::Held);
            }
            lines.write();
            tokio::task::yield_now().await;
        }
    }

    /// Holds or releases pending recipients: all, or those at `domain`.
    pub(crate) async fn hold(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
        is_held: bool,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        let term = self.context.cluster.leading().ok_or(ProposeError::NotTaken)?;
        in_batches(ids, &|ids| {
            let this = self.clone();
            let domain = domain.map(str::to_owned);
            let by = by.clone();
            tokio::spawn(async move { this.hold_batch(term, &ids, domain.as_deref(), is_held, &by).await })
        })
        .await
    }

    async fn hold_batch(
        &self,
        term: Term,
        ids: &[MessageId],
        domain: Option<&str>,
        is_held: bool,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        let select = |id: &MessageId| {
            let message = lock(&self.context.queue).message(*id)?;
            let changes = |n: &u16| message.envelope.is_on_hold(*n) != is_held;
            let numbers: Vec<u16> = message.pending_at(domain).filter(changes).collect();
            (!numbers.is_empty()).then_some((message, numbers))
        };
        let selected: Vec<(Arc<Message>, Vec<u16>)> = ids.iter().filter_map(select).collect();
        let recipients = selected.iter().map(|(message, numbers)| (message.id, numbers.clone())).collect();
        let command = Command::Hold { recipients, is_held }.encode().into();
        let fence = Fence::Term(term);
        let deadline = clock::after(COMMIT_TIMEOUT);
        let proposed = self.context.cluster.propose(command, Bytes::new(), fence, false, deadline).await?;
        if CommandResult::decode(&proposed.outcome) != Some(CommandResult::Done) {
            return Err(ProposeError::NotTaken);
        }
        let mut affected = Affected::default();
        let mut lines = self.context.log.batch(NO_SESSION);
        for (message, numbers) in &selected {
            // A transaction that began before the hold goes on, and may have ended by now.
            let queue = lock(&self.context.queue);
            let now = queue.message(message.id);
            let claims = self.jobs.lock_claims();
            let waits = |n: &u16| {
                claims.is_free(message.id, *n) && now.iter().any(|it| it.pending().any(|m| m == *n))
            };
            let (free, busy): (Vec<u16>, Vec<u16>) = numbers.iter().partition(|n| !is_held || waits(n));
            affected.count(&free, &busy);
            by.log(&mut lines, message, &free, if is_held { Act::Held } else { Act::Released });
        }
        lines.write();
        by.count(selected.len());
        Ok(affected)
    }
}

/// The task that changes one batch of messages.
pub(super) type Batch = tokio::task::JoinHandle<Result<Affected, ProposeError>>;

/// Runs a task from `start` for each batch of `ids`, a few at a time, until one fails.
pub(super) async fn in_batches(
    ids: &[MessageId],
    start: &(dyn Fn(Vec<MessageId>) -> Batch + Sync),
) -> Result<Affected, ProposeError> {
    let batches: Vec<Vec<MessageId>> = ids.chunks(BATCH_MESSAGES).map(<[_]>::to_vec).collect();
    let mut running = stream::iter(batches).map(start).buffered(BATCHES_IN_FLIGHT_MAX).boxed();
    let mut total = Affected::default();
    while let Some(batch) = running.next().await {
        total += batch.unwrap_or(Err(ProposeError::OutcomeUnknown))?;
    }
    Ok(total)
}
