//! Searches this node's trace journal and queue, and states what they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::queue::{Message, MessageId};
use holdfast_relay::clock;
use holdfast_relay::maillog::{address_for_log, sanitize};
use holdfast_relay::sync::lock;
use holdfast_relay::trace::account::without_fleet;
use holdfast_relay::trace::outline::Outline;
use holdfast_relay::trace::receipt::{Answer, Inquiry};
use holdfast_relay::trace::search::{MESSAGES_MAX, Query, keep_newest};
use holdfast_relay::trace::statement::{Account, Custody, GapCause, Statement, Time, Waiting};
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::error::OperationError;
use super::queue::QueuePages;
use super::selector::home_of;

/// Longest search of the queue for a recipient.
const QUEUE_SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for the queue to be current, and again for pending erasures.
const CUSTODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two looks at the membership.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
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
}

impl Operations {
    /// Journals removals of members and clusters for as long as the node runs, so that stories can name them.
    pub async fn journal_members(self: Arc<Self>) {
        loop {
            self.note_members().await;
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    }

    async fn note_members(&self) {
        let (journal, members) = (self.journal.clone(), self.cluster.members().into_keys().collect());
        let clusters = self.outline().iter().flat_map(Outline::present).map(|it| it.number.into()).collect();
        let note = move || {
            journal.note_members(members);
            journal.note_clusters(clusters);
        };
        drop(holdfast_cluster::blocking(note).await);
    }

    fn outline(&self) -> Option<Outline> {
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
        let (mut ids, mut more) = match query {
            Query::Id(id) if since.is_none() || lock(&self.queue).has_row(id) => ([id].into(), false),
            _ => {
                let (journal, query) = (self.journal.clone(), query.clone());
                let search = move || journal.find(&query, since.unwrap_or_default(), limit + 1);
                let (ids, coverage) = holdfast_cluster::blocking(search).await.map_err(interrupted)?;
                (ids, coverage.gaps.iter().any(|gap| gap.cause == GapCause::NotSearched))
            }
        };
        // Waiting mail is found even if its records have expired or their node is away.
        if let Query::Names(names) = &query
            && self.cluster.leader().is_none_or(|leader| leader == self.cluster.id())
        {
            for pages in [QueuePages::new(&self.queue), QueuePages::of_copies(&self.queue)] {
                more |= !find_queued(pages, names, &mut ids, limit + 1).await;
            }
        }
        if let Query::Names(names) = &query {
            names
                .iter()
                .flat_map(|name| self.quarantined_for(name, limit + 1))
                .for_each(|id| keep_newest(&mut ids, id, limit + 1));
        }
        Ok(Matches {
            more: more || ids.len() > limit,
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
        let ids: Option<BTreeSet<_>> = inquiry.ids.iter().map(|id| MessageId::parse(id)).collect();
        let Some(ids) = ids.filter(|ids| ids.len() <= MESSAGES_MAX) else {
            return Err(OperationError::Invalid(format!("a trace takes up to {MESSAGES_MAX} queue ids")));
        };
        // The journal is read last, so that it has the records of all that has left the queue.
        let asked = clock::now();
        let is_current = wait_until(&|| self.cluster.complete_as_of() >= Some(asked)).await;
        let queued: Vec<_> = ids.iter().map(|id| self.queued_account(*id)).collect();
        let is_erased =
            queued.iter().all(Option::is_some) || wait_until(&|| self.cluster.erase_backlog() == 0).await;
        let (node, members) = (self.cluster.id(), self.cluster.members());
        self.note_members().await;
        let journal = self.journal.clone();
        let (mut messages, coverage) =
            holdfast_cluster::blocking(move || journal.accounts(&ids)).await.map_err(interrupted)?;
        for (account, queued) in messages.iter_mut().zip(queued) {
            account.custody = match (queued.as_ref().map(|queued| queued.custody), is_current) {
                (Some(custody), true) => custody,
                (Some(Custody::Queued), false) => Custody::QueuedStale,
                (Some(Custody::Kept), false) => Custody::KeptStale,
                (None, true) if is_erased => Custody::NoCopy,
                (None, true) => Custody::NotQueued,
                (_, false) => Custody::Unknown,
            };
            if let Some(Account {
                sender: sender @ Some(_), size, recipients, waiting, quarantined, ..
            }) = queued
            {
                (account.sender, account.size) = (sender, size);
                (account.recipients, account.waiting, account.quarantined) =
                    (recipients, waiting, quarantined);
            }
        }
        let placement = members.get(&node).map(|member| &member.placement);
        let mut statement = Statement {
            cluster: self.cluster_id.clone(),
            node,
            power: placement.map(|own| own.power.clone()).unwrap_or_default(),
            network: placement.map(|own| own.network.clone()).unwrap_or_default(),
            members: members.keys().copied().collect(),
            made_at: clock::wall().into(),
            coverage,
            messages,
            fleet: self.outline(),
        };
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

    /// Returns the envelope and pending recipients of `id`, if the queue has the message or a copy.
    fn queued_account(&self, id: MessageId) -> Option<Account> {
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
            .map(|home| format!("in {home}, as far as its keepers know"));
        let recipients: Vec<String> = addresses(&message).collect();
        let waiting = |number: u16| Waiting {
            recipient: recipients[usize::from(number)].clone(),
            reason: self
                .why_it_waits(&queue, &message, number, is_copy)
                .or(by_copy.clone())
                .as_deref()
                .map(sanitize),
        };
        let quarantined = |number: u16| Waiting {
            recipient: recipients[usize::from(number)].clone(),
            reason: message.envelope.judged(number).map(|it| format!("as {}", it.class.word())),
        };
        Some(Account {
            sender: Some(address_for_log(&message.envelope.sender)),
            size: Some(message.size),
            waiting: message.pending().map(waiting).collect(),
            quarantined: message.quarantined().map(quarantined).collect(),
            recipients,
            custody,
            ..Account::default()
        })
    }
}

/// Adds the rows for one of `names` to `ids`. Returns false if time ran out.
async fn find_queued(
    mut pages: QueuePages<'_>,
    names: &[String],
    ids: &mut BTreeSet<MessageId>,
    limit: usize,
) -> bool {
    let deadline = clock::after(QUEUE_SEARCH_TIMEOUT);
    while let Some(messages) = pages.next().await {
        for message in messages {
            if addresses(&message).any(|address| names.iter().any(|name| name.eq_ignore_ascii_case(&address)))
            {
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

/// Waits up to `CUSTODY_TIMEOUT` for `condition`. Returns whether it held.
async fn wait_until(condition: &(dyn Fn() -> bool + Sync)) -> bool {
    let deadline = clock::after(CUSTODY_TIMEOUT);
    while !condition() {
        if clock::now() > deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

fn interrupted(error: std::io::Error) -> OperationError {
    OperationError::Incomplete(format!("the trace was interrupted: {error}"))
}
