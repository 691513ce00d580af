//! Lists, retries and removes queued messages.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::audit_recorder::Act;
use super::context::{Operations, Sink};
use super::error::OperationError;
use crate::deliver::host::next_hop::{is_held, lifetime_ms, next_hop_of};
use crate::deliver::leader_actions::operator::Removal;
use crate::import::address;
use crate::queue::{Message, MessageId, Queue, Totals};
use crate::schedule::DestinationId;
use crate::smtp::address::Mailbox;
use crate::sync::lock;

/// Messages in one page of a queue scan.
const PAGE_MESSAGES: usize = 500;
/// Messages that are removed between two progress reports.
const REMOVE_BATCH: usize = 1000;

/// The conditions that select messages. All given conditions must hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct Selector {
    /// The message has this id.
    pub id: Option<String>,
    /// A recipient in this domain is still pending.
    pub to_domain: Option<String>,
    /// The sender is this address.
    pub from: Option<String>,
    /// The message is older than this.
    pub older_than_ms: Option<u64>,
    /// The message is in the [`MessageState`] of this name.
    pub state: Option<String>,
    /// Allows a retry or removal without any other condition.
    pub all: bool,
}

impl Selector {
    /// Rewrites each condition as the queue spells it.
    ///
    /// # Errors
    /// If a condition is malformed, and so could match nothing.
    pub fn normalized(&self) -> Result<Selector, OperationError> {
        let each = |typed: &Option<String>, parse: fn(&str) -> Result<String, String>| {
            typed.as_deref().map(parse).transpose().map_err(OperationError::Invalid)
        };
        Ok(Selector {
            id: each(&self.id, parse_id)?,
            to_domain: each(&self.to_domain, |text| address::domain(text).map_err(|why| why.to_string()))?,
            from: each(&self.from, parse_sender)?,
            state: each(&self.state, parse_state)?,
            ..*self
        })
    }

    fn matches(&self, queue: &Queue, m: &Message) -> bool {
        let age_ms = age_ms(queue, m.id);
        // Recipients that are already settled do not count.
        let domain =
            |d: &String| m.pending().any(|n| m.envelope.recipients[n as usize].address.domain() == d);
        self.id.as_ref().is_none_or(|id| MessageId::parse(id) == Some(m.id))
            && self.to_domain.as_ref().is_none_or(domain)
            && self.from.as_ref().is_none_or(|from| m.envelope.sender.to_string() == *from)
            && self.older_than_ms.is_none_or(|ms| age_ms > ms)
            && self.state.as_ref().is_none_or(|state| MessageState::of(queue, m).word() == state)
    }
}

/// Parses a queue id, also with the colon that follows it in the mail log.
fn parse_id(text: &str) -> Result<String, String> {
    let id = MessageId::parse(address::trim(text).trim_end_matches(':')).map(|id| id.to_string());
    id.ok_or_else(|| format!("{text}: no such message; an id has 16 letters and digits, as in `queue list`"))
}

fn parse_sender(text: &str) -> Result<String, String> {
    if text.is_empty() || address::trim(text) == "<>" {
        return Ok(String::new());
    }
    let sender = Mailbox::parse_international(address::bare(text)).map(|sender| sender.to_string());
    sender.map_err(|_| format!("`{text}` is no sender; write it like name@example.org, or '<>' for notices"))
}

fn parse_state(text: &str) -> Result<String, String> {
    let words = [MessageState::Active, MessageState::Deferred, MessageState::Held].map(MessageState::word);
    let word = words.into_iter().find(|word| word.eq_ignore_ascii_case(address::trim(text)));
    word.map(String::from).ok_or_else(|| format!("`{text}` is no state; say active, deferred or held"))
}

/// The state of a whole message, as operators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// The message is neither deferred nor held.
    Active,
    /// A delivery attempt was deferred.
    Deferred,
    /// A pending recipient has no route.
    Held,
}

impl MessageState {
    fn of(queue: &Queue, message: &Message) -> MessageState {
        match message.is_deferred() {
            _ if is_held(queue, message) => MessageState::Held,
            true => MessageState::Deferred,
            false => MessageState::Active,
        }
    }

    /// Returns the name used in listings and in [`Selector::state`].
    pub fn word(self) -> &'static str {
        match self {
            MessageState::Active => "active",
            MessageState::Deferred => "deferred",
            MessageState::Held => "held",
        }
    }
}

/// A message in a queue listing.
pub struct ListedMessage {
    /// The message with its envelope.
    pub message: Arc<Message>,
    /// The message's state.
    pub state: MessageState,
    /// Cluster time since the message arrived.
    pub age_ms: u64,
    /// Time until the first pending recipient expires.
    pub expires_in_ms: u64,
    /// Time until the next attempt, if the leader has scheduled one.
    pub next_attempt_ms: Option<u64>,
    /// One item for each recipient, in the order of the envelope.
    pub recipients: Vec<ListedRecipient>,
}

/// The delivery details of a recipient in a queue listing.
pub struct ListedRecipient {
    /// The next hop; `None` if the recipient is held.
    pub destination: Option<DestinationId>,
    /// The host's last reply, or another reason why the recipient waits.
    pub last_reply: Option<String>,
}

/// A scan of the queue in pages. The queue is unlocked between pages.
pub(super) struct QueuePages<'a> {
    queue: &'a Mutex<Queue>,
    after: Option<MessageId>,
    /// The only message to return, if set.
    only: Option<MessageId>,
}

impl<'a> QueuePages<'a> {
    pub(super) fn new(queue: &'a Mutex<Queue>) -> QueuePages<'a> {
        QueuePages { queue, after: None, only: None }
    }

    /// Scans the messages that `selector` can match: just one, if it names an id.
    fn of(queue: &'a Mutex<Queue>, selector: &Selector) -> QueuePages<'a> {
        QueuePages {
            only: selector.id.as_ref().and_then(|id| MessageId::parse(id)),
            ..QueuePages::new(queue)
        }
    }

    pub(super) async fn next(&mut self) -> Option<Vec<Arc<Message>>> {
        if let Some(only) = self.only {
            let found = if self.after.is_none() { lock(self.queue).message(only) } else { None };
            self.after = Some(only);
            return found.map(|message| vec![message]);
        }
        let page = lock(self.queue).page(self.after, PAGE_MESSAGES);
        self.after = Some(page.last?);
        holdfast_cluster::blocking(|| page.read()).await.ok()
    }
}

impl Operations {
    /// Sends the selected messages to `sink`, oldest first.
    ///
    /// # Errors
    /// If the selector is malformed or `sink` fails.
    pub async fn list_messages(
        &self,
        selector: &Selector,
        sink: &dyn Sink<ListedMessage>,
    ) -> Result<(), OperationError> {
        let selector = &selector.normalized()?;
        let waits = self.delivery.waits();
        let mut pages = QueuePages::of(&self.queue, selector);
        while let Some(messages) = pages.next().await {
            for message in messages {
                // Lock per message: some have a thousand recipients, and Raft waits for the queue.
                let listed = {
                    let queue = lock(&self.queue);
                    let wait_ms = waits.get(&message.id).copied();
                    selector.matches(&queue, &message).then(|| self.describe(&queue, message, wait_ms))
                };
                if let Some(listed) = listed {
                    sink.send(listed).await?;
                }
            }
        }
        Ok(())
    }

    /// Schedules the selected messages for an attempt now, unless held. Returns their number.
    ///
    /// # Errors
    /// If this node does not lead, or as [`Operations::count_messages`].
    pub async fn retry_messages(&self, selector: &Selector, act: &Act) -> Result<usize, OperationError> {
        self.require_leader()?;
        let ids = self.select(selector, can_be_tried).await?;
        let count = ids.len();
        self.delivery.retry_now(ids);
        act.actor.count(count);
        Ok(count)
    }

    /// Counts the selected messages.
    ///
    /// # Errors
    /// If the selector is empty or names a missing message.
    pub async fn count_messages(&self, selector: &Selector) -> Result<usize, OperationError> {
        Ok(self.select(selector, |_, _| true).await?.len())
    }

    /// Removes the selected messages without a DSN. `progress` gets the subtotal between batches.
    ///
    /// # Errors
    /// If a batch is not committed, or as [`Operations::count_messages`].
    pub async fn remove_messages(
        &self,
        selector: &Selector,
        progress: &dyn Sink<Removal>,
        act: &Act,
    ) -> Result<Removal, OperationError> {
        let selector = &selector.normalized()?;
        let ids = self.select(selector, |_, _| true).await?;
        act.selected(ids.len()).await;
        let mut total = Removal::default();
        for (number, ids) in ids.chunks(REMOVE_BATCH).enumerate() {
            if number > 0 {
                progress.send(total).await?;
            }
            let batch = self.delivery.remove(ids, selector.to_domain.as_deref(), &act.actor).await?;
            total.removed += batch.removed;
            total.in_transit += batch.in_transit;
        }
        Ok(total)
    }

    /// Returns the selected messages for which `keep` is true.
    async fn select(
        &self,
        selector: &Selector,
        keep: fn(&Queue, &Message) -> bool,
    ) -> Result<Vec<MessageId>, OperationError> {
        let selector = &selector.normalized()?;
        if *selector == Selector::default() {
            return Err(OperationError::Invalid(
                "say which messages: an id, --to-domain, --from, --older-than, --state or --all".into(),
            ));
        }
        let (mut found, mut matched) = (Vec::new(), 0);
        let mut pages = QueuePages::of(&self.queue, selector);
        while let Some(messages) = pages.next().await {
            let queue = lock(&self.queue);
            for message in messages.iter().filter(|m| selector.matches(&queue, m)) {
                matched += 1;
                found.extend(keep(&queue, message).then_some(message.id));
            }
        }
        match &selector.id {
            Some(id) if matched == 0 => Err(OperationError::NotFound(format!("{id}: no such message"))),
            _ => Ok(found),
        }
    }

    fn describe(&self, queue: &Queue, message: Arc<Message>, next_attempt_ms: Option<u64>) -> ListedMessage {
        let age_ms = age_ms(queue, message.id);
        let recipient = |(_, number)| ListedRecipient {
            destination: next_hop_of(queue, &message, number).map(|next_hop| next_hop.destination),
            last_reply: self.delivery.why_it_waits(queue, &message, number),
        };
        let recipients = message.envelope.recipients.iter().zip(0..).map(recipient).collect();
        let defaults = self.delivery.config().settings.lifetimes;
        let lifetime = message.pending().map(|n| lifetime_ms(queue, &message.envelope, n, defaults)).min();
        let expires_in_ms = lifetime.unwrap_or(defaults.mail).saturating_sub(age_ms);
        let state = MessageState::of(queue, &message);
        let next_attempt_ms = next_attempt_ms.max(self.delivery.pause_left_ms(queue, &message));
        ListedMessage { message, state, age_ms, expires_in_ms, next_attempt_ms, recipients }
    }

    /// Scans the queue for the number of held messages, and of the deferred ones among them.
    pub(super) async fn count_held(&self) -> (usize, usize) {
        let (mut held, mut tried) = (0, 0);
        let mut pages = QueuePages::new(&self.queue);
        while let Some(messages) = pages.next().await {
            let queue = lock(&self.queue);
            for message in messages.iter().filter(|message| is_held(&queue, message)) {
                held += 1;
                tried += usize::from(message.is_deferred());
            }
        }
        (held, tried)
    }

    /// Returns the queue's totals and the age of its oldest message in milliseconds.
    pub fn queue_size(&self) -> (Totals, u64) {
        let queue = lock(&self.queue);
        let oldest = queue.ids(None, 1).first().copied();
        (queue.totals(), oldest.map_or(0, |id| age_ms(&queue, id)))
    }
}

/// Returns true if a pending recipient has a next hop.
fn can_be_tried(queue: &Queue, m: &Message) -> bool {
    m.pending().any(|n| next_hop_of(queue, m, n).is_some())
}

fn age_ms(queue: &Queue, id: MessageId) -> u64 {
    queue.now().0.saturating_sub(id.created_at().0)
}
