//! Searches this node's trace journal and queue, and states what they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::machine;
use holdfast_base::sync::lock;
use holdfast_core::queue::message::RecipientState;
use holdfast_core::queue::message::SENT_AS_TAG;
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::maillog::{address_for_log, sanitize};
use holdfast_events::trace::account::without_fleet;
use holdfast_events::trace::outline::Outline;
use holdfast_events::trace::receipt::{Answer, Inquiry};
use holdfast_events::trace::refusal::Refusal;
use holdfast_events::trace::scope::{Scope, Sight, drop_foreign_notices};
use holdfast_events::trace::search::{MESSAGES_MAX, Matching, Query, keep_newest};
use holdfast_events::trace::statement::{Account, Coverage, Custody, GapCause, Statement, Time, Waiting};
use holdfast_tenancy::View;
use holdfast_tenancy::addresses;
use holdfast_tenancy::domain::Owner;
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::error::OperationError;
use super::journals::Purpose;
use super::queue::QueuePages;
use super::selector::home_of;
use super::waiting::last_reply;

/// Longest search of the queue for a recipient.
const QUEUE_SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for the queue to be current, and again for pending erasures.
const CUSTODY_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a customer, whose search has little time.
const CUSTOMER_CUSTODY_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest pause of the jobs that tell the journal of changes.
const JOURNAL_PAUSE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a search on one node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Matches {
    /// The queue ids of the newest matching messages.
    pub ids: Vec<String>,
    /// True if further messages may match.
    pub more: bool,
    /// The admin address of each member, where the search continues.
    pub members: BTreeMap<u64, String>,
    /// The cluster's fleet, if it is in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<Outline>,
    /// The newest matching refusals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
}

impl Operations {
    /// Journals removals of members and clusters for as long as the node runs, so that stories can name them.
    pub(crate) async fn journal_members(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[Topic::Role, Topic::Fleet], IDLE_PAUSE);
        loop {
            self.note_members().await;
            watch.rest(JOURNAL_PAUSE).await;
        }
    }

    /// Begins a batch of the journal after each change of settings, because a new owner of a domain
    /// gets only the lines of later batches.
    pub(crate) async fn journal_owners(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[Topic::Settings], Duration::ZERO);
        loop {
            self.journal.feed().wake();
            watch.rest(JOURNAL_PAUSE).await;
        }
    }

    async fn note_members(&self) {
        let journal = self.journal.clone();
        let members = self.cluster.members().into_keys().collect();
        let clusters = self.outline().iter().flat_map(Outline::present).map(|it| it.number.into()).collect();
        let note = move || {
            journal.note_members(members);
            journal.note_clusters(clusters);
        };
        drop(holdfast_cluster::blocking(note).await);
    }

    pub(crate) fn outline(&self) -> Option<Outline> {
        lock(&self.queue).fleet().map(Outline::of)
    }

    /// Finds the newest `limit` messages that match `query` and were active from `since` on.
    ///
    /// # Errors
    /// If `query` is malformed.
    pub async fn find_traces(
        &self,
        query: &str,
        since: Option<Time>,
        limit: usize,
    ) -> Result<Matches, OperationError> {
        let query = Query::parse(query).map_err(OperationError::Invalid)?;
        let limit = limit.min(MESSAGES_MAX);
        let (mut ids, refusals, mut more) = match query {
            Query::Id(id) if since.is_none() || lock(&self.queue).has_row(id) => {
                ([id].into(), [].into(), false)
            }
            _ => {
                let journal = self.journal.clone();
                let query = query.clone();
                let search = move || journal.find(&query, since.unwrap_or_default(), limit + 1);
                let Matching { ids, refusals, coverage } =
                    holdfast_cluster::blocking(search).await.map_err(interrupted)?;
                (ids, refusals, coverage.gaps.iter().any(|gap| gap.cause == GapCause::NotSearched))
            }
        };
        // Waiting mail is found even if its records have expired or their node is away.
        if !matches!(query, Query::Id(_))
            && self.cluster.leader().is_none_or(|leader| leader == self.cluster.id())
        {
            for pages in [QueuePages::new(&self.queue), QueuePages::of_copies(&self.queue)] {
                more |= !find_queued(pages, &query, &mut ids, limit + 1).await;
            }
        }
        if let Query::Names(names) = &query {
            names
                .iter()
                .flat_map(|name| self.quarantined_for(name, limit + 1))
                .for_each(|id| keep_newest(&mut ids, id, limit + 1));
        }
        Ok(Matches {
            more: more || ids.len().max(refusals.len()) > limit,
            refusals: refusals.into_iter().rev().take(limit).collect(),
            ids: ids.iter().rev().take(limit).map(MessageId::to_string).collect(),
            members: self.cluster.members().into_iter().map(|(id, member)| (id, member.admin)).collect(),
            fleet: self.outline(),
        })
    }

    /// States what this node knows of the messages in `inquiry`, and signs that if `sign` is set.
    ///
    /// # Errors
    /// If `inquiry` is malformed, or the node's certificate cannot sign.
    pub async fn state_traces(&self, inquiry: Inquiry, sign: bool) -> Result<Answer, OperationError> {
        Query::parse(&inquiry.query).map_err(OperationError::Invalid)?;
        if inquiry.scope.is_some() {
            return Err(OperationError::Invalid("a customer's statement is made for the panel alone".into()));
        }
        let ids = ids_of(&inquiry)?;
        let journal = self.journal.clone();
        let queued = self.queued_accounts(&ids, None, true).await;
        let read = holdfast_cluster::blocking(move || journal.accounts(&ids)).await.map_err(interrupted)?;
        self.state(inquiry, read, queued, sign).await
    }

    /// States what the customer of `inquiry` may know of its messages. The search waits for its `turn`.
    pub(super) async fn state_within<T>(
        &self,
        inquiry: Inquiry,
        purpose: Purpose,
        (since, deadline): (Time, Instant),
        turn: impl Future<Output = Result<T, OperationError>>,
    ) -> Result<Answer, OperationError> {
        let ids = ids_of(&inquiry)?;
        let scope = inquiry.scope.clone().unwrap_or_default();
        let queued = self.queued_accounts(&ids, Some(&scope), purpose != Purpose::List).await;
        let _turn = turn.await?;
        let journal = self.journal.clone();
        let queue = self.queue.clone();
        let read =
            move || within(&scope, &queue, |sight| journal.accounts_within(sight, &ids, since, deadline));
        let read = holdfast_cluster::blocking(read).await.map_err(interrupted)?;
        self.state(inquiry, read, queued, purpose == Purpose::Receipt).await
    }

    /// Returns what the queue knows of each of `ids`. It is read before the journal, which then has
    /// the records of all that has left the queue.
    async fn queued_accounts(
        &self,
        ids: &BTreeSet<MessageId>,
        scope: Option<&Scope>,
        awaits_erasure: bool,
    ) -> Vec<Account> {
        let asked = clock::now();
        let timeout = scope.map_or(CUSTODY_TIMEOUT, |_| CUSTOMER_CUSTODY_TIMEOUT);
        let is_current = wait_until(timeout, &|| self.cluster.complete_as_of() >= Some(asked)).await;
        let queued: Vec<_> = ids.iter().map(|id| self.queued_account(*id, scope)).collect();
        let is_erased = queued.iter().all(Option::is_some)
            || awaits_erasure && wait_until(timeout, &|| self.cluster.hurry_erasure()).await;
        self.note_members().await;
        let with_custody = |queued: Option<Account>| {
            let custody = match (queued.as_ref().map(|queued| queued.custody), is_current) {
                (Some(custody), true) => custody,
                (Some(Custody::Queued), false) => Custody::QueuedStale,
                (Some(Custody::Kept), false) => Custody::KeptStale,
                (None, true) if is_erased => Custody::NoCopy,
                (None, true) => Custody::NotQueued,
                (_, false) => Custody::Unknown,
            };
            Account { custody, ..queued.unwrap_or_default() }
        };
        queued.into_iter().map(with_custody).collect()
    }

    /// Joins the accounts of the journal and of the queue.
    async fn state(
        &self,
        inquiry: Inquiry,
        (mut messages, coverage): (Vec<Account>, Coverage),
        queued: Vec<Account>,
        sign: bool,
    ) -> Result<Answer, OperationError> {
        for (account, queued) in messages.iter_mut().zip(queued) {
            account.custody = queued.custody;
            // An older command line would drop the field, and then take the signature for false.
            account.author.take_if(|_| sign);
            if let Account { sender: sender @ Some(_), size, recipients, waiting, quarantined, .. } = queued {
                account.sender = sender;
                account.size = size;
                account.waiting = waiting;
                account.quarantined = quarantined;
                // For a customer the queue names only the unsettled recipients.
                account.recipients.retain(|known| inquiry.scope.is_some() && !recipients.contains(known));
                account.recipients.extend(recipients);
            }
        }
        if inquiry.names_recipients {
            let query = Query::parse(&inquiry.query).map_err(OperationError::Invalid)?;
            for account in &mut messages {
                account.narrow(|recipient| query.matches_address(recipient));
                drop_foreign_notices(account);
            }
        }
        let mut statement = self.own_statement(coverage, messages);
        if !inquiry.is_of_fleet() {
            without_fleet(&mut statement);
        }
        if !sign {
            return Ok(Answer { statement, ..Answer::default() });
        }
        let signer = self.signer.get();
        let signed = holdfast_cluster::blocking(move || signer.sign(&inquiry, statement)).await;
        signed.map_err(interrupted)?.map_err(|e| OperationError::Refused(format!("cannot sign: {e:#}")))
    }

    pub(crate) fn own_statement(&self, coverage: Coverage, messages: Vec<Account>) -> Statement {
        let node = self.cluster.id();
        let members = self.cluster.members();
        let placement = members.get(&node).map(|member| &member.placement);
        Statement {
            cluster: self.cluster_id.clone(),
            node,
            power: placement.map(|own| own.power.clone()).unwrap_or_default(),
            network: placement.map(|own| own.network.clone()).unwrap_or_default(),
            // A node of 1.0.0 would pass the statement on without it, which breaks the signature.
            machine: if lock(&self.queue).tags().contains(&SENT_AS_TAG) {
                machine::id().into()
            } else {
                String::new()
            },
            members: members.keys().copied().collect(),
            made_at: clock::wall().into(),
            coverage,
            messages,
            fleet: self.outline(),
        }
    }

    /// Returns the envelope and pending recipients of `id`, if the queue has the message or a copy.
    fn queued_account(&self, id: MessageId, scope: Option<&Scope>) -> Option<Account> {
        let queue = lock(&self.queue);
        let custody = match queue.has_row(id) {
            true if queue.contains(id) => Custody::Queued,
            true => Custody::Kept,
            // The pieces of a copy can outlast its message.
            false if queue.fleet().is_some() && queue.has_pieces(id) => Custody::NotQueued,
            false => return None,
        };
        // A message whose row is unreadable is still queued.
        let Some(message) = queue.row(id) else { return Some(Account { custody, ..Account::default() }) };
        let is_copy = custody == Custody::Kept;
        let by_copy = home_of(&queue, &message)
            .filter(|_| is_copy)
            .map(|home| format!("in {home}, as far as its backup datacenters know"));
        let recipients: Vec<String> = addresses(&message).collect();
        let waiting = |number: u16| Waiting {
            recipient: recipients[usize::from(number)].clone(),
            reason: match scope {
                Some(_) => last_reply(&queue, &message, number),
                None => self
                    .why_it_waits(&queue, &message, number, is_copy)
                    .or(by_copy.clone())
                    .as_deref()
                    .map(sanitize),
            },
        };
        let quarantined = |number: u16| Waiting {
            recipient: recipients[usize::from(number)].clone(),
            reason: message.envelope.judged(number).map(|it| format!("as {}", it.class.word())),
        };
        let is_seen = |number: &u16| scope.is_none_or(|scope| is_within(scope, &queue, &message, *number));
        let waiting = Vec::from_iter(message.pending().filter(is_seen).map(waiting));
        let quarantined = Vec::from_iter(message.quarantined().filter(is_seen).map(quarantined));
        let unsettled = waiting.iter().chain(&quarantined).map(|it| it.recipient.clone());
        Some(Account {
            sender: Some(address_for_log(&message.envelope.sender)),
            size: Some(message.size),
            recipients: if scope.is_some() { unsettled.collect() } else { recipients },
            waiting,
            quarantined,
            custody,
            ..Account::default()
        })
    }
}

fn ids_of(inquiry: &Inquiry) -> Result<BTreeSet<MessageId>, OperationError> {
    let ids: Option<BTreeSet<_>> = inquiry.ids.iter().map(|id| MessageId::parse(id)).collect();
    ids.filter(|ids| ids.len() <= MESSAGES_MAX)
        .ok_or_else(|| OperationError::Invalid(format!("a trace takes up to {MESSAGES_MAX} queue ids")))
}

fn mailbox_of(queue: &Queue, address: &str) -> Option<String> {
    Some(addresses::untagged(queue, &Mailbox::parse_international(address).ok()?))
}

/// Runs `read` with the sight of `scope`.
pub(crate) fn within<T>(scope: &Scope, queue: &Mutex<Queue>, read: impl FnOnce(Sight<'_>) -> T) -> T {
    read(Sight { scope, mailbox_of: &|address| mailbox_of(&lock(queue), address) })
}

/// True if an unsettled recipient is within `scope`. Waiting mail is its domain's present owner's.
fn is_within(scope: &Scope, queue: &Queue, message: &Message, number: u16) -> bool {
    let sight = Sight { scope, mailbox_of: &|address| mailbox_of(queue, address) };
    let envelope = &message.envelope;
    if let Some(outgoing) = envelope.outgoing() {
        return sight.covers(&outgoing.account.customer, (*outgoing.account.sender).into());
    }
    let recipient = &envelope.recipients[usize::from(number)];
    let owner = match envelope.quarantine_owner(number) {
        Some(quarantine_owner) if recipient.state == RecipientState::Quarantined => {
            Some(quarantine_owner.customer.clone())
        }
        _ if queue.has_other_owner(envelope, recipient.address.domain()) => None,
        _ => {
            let owner = View::new(queue, clock::wall()).peek(&Owner::key(recipient.address.domain()));
            owner.ok().flatten().map(|it| it.customer.to_string())
        }
    };
    owner.is_some_and(|owner| sight.covers(&owner, (&recipient.address).into()))
}

/// Adds the rows that match `query` to `ids`. Returns false if time ran out.
async fn find_queued(
    mut pages: QueuePages<'_>,
    query: &Query,
    ids: &mut BTreeSet<MessageId>,
    limit: usize,
) -> bool {
    let deadline = clock::after(QUEUE_SEARCH_TIMEOUT);
    while let Some(messages) = pages.next().await {
        for message in messages {
            let sender = address_for_log(&message.envelope.sender);
            if addresses(&message).chain([sender]).any(|address| query.matches_address(&address)) {
                keep_newest(ids, message.id, limit);
            }
        }
        if clock::now() > deadline {
            return false;
        }
    }
    true
}

/// Lists a message's recipients as the journal spells them.
fn addresses(message: &Message) -> impl Iterator<Item = String> {
    message.envelope.recipients.iter().map(|recipient| address_for_log(&recipient.address))
}

/// Waits up to `timeout` for `condition`. Returns whether it held.
async fn wait_until(timeout: Duration, condition: &(dyn Fn() -> bool + Sync)) -> bool {
    let deadline = clock::after(timeout);
    while !condition() {
        if clock::now() > deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

pub(super) fn interrupted(error: std::io::Error) -> OperationError {
    OperationError::Incomplete(format!("the trace was interrupted: {error}"))
}
