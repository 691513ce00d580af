//! Lists and counts queued messages.

use std::sync::{Arc, Mutex};

use holdfast_base::sync::lock;
use holdfast_core::queue::{Message, MessageId, Queue, Totals};
use holdfast_relay::deliver::host::next_hop::{is_held, lifetime_ms, next_hop_of};
use holdfast_relay::schedule::DestinationId;

use super::context::{Operations, Sink};
use super::error::OperationError;
use super::selector::{MessageState, Selector, age_ms, home_of};

/// Messages in one page of a queue scan.
const PAGE_MESSAGES: usize = 500;
/// Most recovered messages that the search for the oldest waiting one passes over.
const RECOVERED_SEEN_MAX: usize = 500;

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
    /// In a fleet, the cluster that may deliver it.
    pub home: Option<String>,
    /// The keeper, if this is its copy.
    pub kept_by: Option<String>,
}

/// The delivery details of a recipient in a queue listing.
pub struct ListedRecipient {
    /// The next hop; `None` if the recipient is held.
    pub destination: Option<DestinationId>,
    /// The host's last reply, or another reason why the recipient waits.
    pub last_reply: Option<String>,
}

/// A scan of the queue in pages. The queue is unlocked between pages.
pub(crate) struct QueuePages<'a> {
    queue: &'a Mutex<Queue>,
    after: Option<MessageId>,
    /// The only messages to return, in rising order.
    only: Option<Vec<MessageId>>,
    /// A domain that each wanted message names, or empty.
    domain: String,
    /// True to scan a keeper's copies instead of its own messages.
    of_copies: bool,
}

impl<'a> QueuePages<'a> {
    pub(crate) fn new(queue: &'a Mutex<Queue>) -> QueuePages<'a> {
        QueuePages { queue, after: None, only: None, domain: String::new(), of_copies: false }
    }

    /// Scans the messages that `selector` can match: only the named ones, if it names any.
    pub(super) fn of(queue: &'a Mutex<Queue>, selector: &Selector) -> QueuePages<'a> {
        let domain = selector.domain().unwrap_or_default().into();
        QueuePages {
            only: selector.named(),
            domain,
            of_copies: selector.copies_of.is_some(),
            ..QueuePages::new(queue)
        }
    }

    /// Scans at least the messages whose envelope has `name` in it.
    pub(super) fn naming(queue: &'a Mutex<Queue>, name: &str) -> QueuePages<'a> {
        QueuePages { domain: name.into(), ..QueuePages::new(queue) }
    }

    /// Begins the scan above the message `after`.
    pub(super) fn above(self, after: Option<MessageId>) -> QueuePages<'a> {
        QueuePages { after, ..self }
    }

    /// Returns the last message that was scanned.
    pub(super) fn last(&self) -> Option<MessageId> {
        self.after
    }

    /// Scans all copies of other clusters' messages.
    pub(super) fn of_copies(queue: &'a Mutex<Queue>) -> QueuePages<'a> {
        QueuePages { of_copies: true, ..QueuePages::new(queue) }
    }

    pub(crate) async fn next(&mut self) -> Option<Vec<Arc<Message>>> {
        let (page, last) = match &self.only {
            Some(only) => {
                let rest = &only[only.partition_point(|id| Some(*id) <= self.after)..];
                let ids = &rest[..rest.len().min(PAGE_MESSAGES)];
                let page_of = if self.of_copies { Queue::copy_page_of } else { Queue::page_of };
                (page_of(&lock(self.queue), ids), ids.last().copied())
            }
            None => {
                let page = if self.of_copies { Queue::waiting_copy_page } else { Queue::page };
                let page = page(&lock(self.queue), self.after, PAGE_MESSAGES);
                let last = page.last;
                (page, last)
            }
        };
        self.after = Some(last?);
        let domain = self.domain.clone();
        holdfast_cluster::blocking(move || page.read_naming(&domain)).await.ok()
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
        let mut left = selector.limit.unwrap_or(usize::MAX);
        let mut pages = QueuePages::of(&self.queue, selector);
        while let Some(messages) = pages.next().await {
            for message in messages {
                if left == 0 {
                    return Ok(());
                }
                // Lock per message: some have a thousand recipients, and Raft waits for the queue.
                let listed = {
                    let queue = lock(&self.queue);
                    selector
                        .matches(&queue, &message)
                        .then(|| self.describe(&queue, message, selector.copies_of.is_some()))
                };
                if let Some(listed) = listed {
                    sink.send(listed).await?;
                    left -= 1;
                }
            }
        }
        Ok(())
    }

    fn describe(&self, queue: &Queue, message: Arc<Message>, is_copy: bool) -> ListedMessage {
        let age_ms = age_ms(queue, &message);
        let recipient = |(_, number)| ListedRecipient {
            destination: next_hop_of(queue, &message, number).map(|next_hop| next_hop.destination),
            last_reply: self.why_it_waits(queue, &message, number, is_copy),
        };
        let recipients = message.envelope.recipients.iter().zip(0..).map(recipient).collect();
        let defaults = self.delivery.config().settings.lifetimes;
        let lifetime = message
            .pending()
            .map(|n| {
                lifetime_ms(queue, &message.envelope, n, defaults)
                    .saturating_add(message.envelope.recovered_after_ms(n).unwrap_or(0))
            })
            .min();
        let expires_in_ms = lifetime.unwrap_or(defaults.mail).saturating_sub(age_ms);
        let state = MessageState::of(queue, &message);
        let next_attempt_ms =
            self.delivery.wait_ms(message.id).max(self.delivery.blocked_for_ms(queue, &message));
        let home = home_of(queue, &message);
        let kept_by = queue.fleet().filter(|_| is_copy).map(|fleet| fleet.own_member().name.clone());
        let next_attempt_ms = next_attempt_ms.filter(|_| !is_copy);
        ListedMessage { message, state, age_ms, expires_in_ms, next_attempt_ms, recipients, home, kept_by }
    }

    /// Explains why a recipient waits. A keeper knows only of holds and takeovers.
    pub(super) fn why_it_waits(
        &self,
        queue: &Queue,
        row: &Message,
        number: u16,
        is_copy: bool,
    ) -> Option<String> {
        let is_known = !is_copy || queue.is_stranded(row) || row.envelope.is_on_hold(number);
        is_known.then(|| self.delivery.why_it_waits(queue, row, number)).flatten()
    }

    /// Scans the queue for the number of held messages, and of the deferred ones among them.
    pub(super) async fn count_held(&self) -> (usize, usize) {
        let mut held = 0;
        let mut tried = 0;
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

    /// Returns the queue's totals and the age in milliseconds of its oldest message that is not rejected.
    pub fn queue_size(&self) -> (Totals, u64) {
        let queue = lock(&self.queue);
        // An adopted message has an id in another cluster's time, and a recovered one has not waited since then.
        let mut born = None;
        for message in queue.ids(None, RECOVERED_SEEN_MAX).into_iter().filter_map(|id| queue.message(id)) {
            let waiting = message.pending().filter(|n| !message.envelope.is_rejected(*n));
            let since = waiting.map(|n| message.waiting_since(n)).min();
            born = born.into_iter().chain(since).min();
            if since == Some(message.born()) {
                break;
            }
        }
        // Rejected messages may hide the oldest of the others. The backlog knows its minute.
        let in_backlog = || {
            let oldest_s = queue.backlog().domains().filter_map(|(_, it)| it.oldest_unix_s()).min()?;
            Some(holdfast_base::clock::unix_s().saturating_sub(oldest_s + 59) * 1000)
        };
        let age_ms = born.map(|born| queue.now().0.saturating_sub(born.0));
        let hidden_ms = (queue.rejected().usage(None).items > 0).then(in_backlog).flatten();
        (queue.totals(), age_ms.max(hidden_ms).unwrap_or(0))
    }
}
