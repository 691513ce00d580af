//! Pure. Test mails and their way, which is replicated so that it outlives any node.
//!
//! A [`SentMail`] is written by the log entry that queues its message, and never again. Delivery
//! finds it by that entry's index, and notes each attempt in the mail's [`Way`].

use holdfast_core::queue::{Message, MessageId, Queue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::domain::Domain;
use super::error::ServiceResult;
use super::kind::Kind;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Test mails kept for each domain; a new one displaces the oldest.
const KEPT_MAX: usize = 5;
/// Time for which a test mail is shown.
const KEPT_S: u64 = 30 * 86_400;
/// Attempts kept for each mail: the first and the latest ones.
const ATTEMPTS_MAX: usize = 8;
/// Time within which a repeated result is not written again.
const REPEAT_S: u64 = 60;

/// A test mail.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SentMail {
    /// A random id.
    pub id: String,
    /// The proof token of the claim that sent it, which hides it from the domain's next owner.
    claim: String,
    /// The position among the claim's test mails.
    pub number: u64,
    /// The recipient.
    pub to: String,
    /// The time of acceptance.
    pub sent_at: Timestamp,
}

/// What became of a test mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Way {
    /// The message's queue id, once known.
    pub queue_id: Option<String>,
    /// The nodes that had it on disk when it was accepted.
    pub stored_on: Vec<u64>,
    /// The attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// One delivery attempt, or several in a row with the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attempt {
    /// The time.
    pub at: Timestamp,
    /// The time of the last repetition, to within a minute.
    pub last_at: Timestamp,
    /// The node that made the attempt.
    pub node: u64,
    /// The mail's state after it.
    pub result: TestMailState,
    /// The host and its address, if a transaction began.
    pub host: Option<String>,
    /// Trust, protocol and cipher, if the connection was encrypted.
    pub tls: Option<String>,
    /// The host's reply, or the reason why there was none.
    pub reply: String,
}

/// The state of a test mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TestMailState {
    /// It is in the queue and will be tried.
    Waiting,
    /// The server took it.
    Delivered,
    /// It was refused permanently.
    Rejected,
    /// It waited for the queue's whole lifetime.
    Expired,
    /// It left the queue without a recorded result, as when an operator removes it.
    Unknown,
}

impl SentMail {
    fn prefix(domain: &str) -> Prefix<SentMail> {
        Prefix::new(Kind::TestMail, &format!("{domain}/"))
    }

    /// Returns the test mails of a claim.
    pub fn all(view: &View<'_>, domain: &Domain) -> ServiceResult<Vec<SentMail>> {
        let mut all = view.all(&Self::prefix(&domain.name))?;
        all.retain(|mail| mail.claim == domain.proof_token && view.now() < mail.sent_at.plus(KEPT_S));
        Ok(all)
    }

    /// Writes a new test mail. The caller adds its message to the same transaction.
    pub fn add(tx: &mut Transaction<'_>, domain: &Domain, to: String) -> ServiceResult<SentMail> {
        let prefix = Self::prefix(&domain.name);
        let claim = domain.proof_token.clone();
        tx.guard(&prefix);
        let number = Self::all(tx, domain)?.iter().map(|mail| mail.number + 1).max().unwrap_or(0);
        for old in tx.all(&prefix)? {
            if old.claim != claim || old.number + KEPT_MAX as u64 <= number {
                tx.delete(&prefix.key(&old.id));
                tx.delete(&old.way_key());
            }
        }
        let mail = SentMail { id: tx.new_token()[..20].into(), claim, number, to, sent_at: tx.now() };
        tx.put_until(&prefix.key(&mail.id), &mail, mail.sent_at.plus(KEPT_S))?;
        Ok(mail)
    }

    fn way_key(&self) -> Key<Way> {
        Key::new(Kind::TestMailWay, &self.id)
    }

    /// Reads the mail's way.
    pub fn way(&self, view: &View<'_>) -> ServiceResult<Way> {
        Ok(view.get(&self.way_key())?.unwrap_or_default())
    }

    /// Writes the mail's way.
    pub fn set_way(&self, tx: &mut Transaction<'_>, way: &Way) -> ServiceResult<()> {
        tx.put_until(&self.way_key(), way, self.sent_at.plus(KEPT_S))
    }
}

impl Way {
    fn message_id(&self) -> Option<MessageId> {
        self.queue_id.as_deref().and_then(MessageId::parse)
    }

    /// Returns the mail's state. A hand-off outranks a later attempt by another leader.
    pub fn state(&self, queue: &Queue) -> TestMailState {
        let mut results = self.attempts.iter().map(|attempt| attempt.result);
        let last = results.clone().next_back().unwrap_or(TestMailState::Waiting);
        let has_left = self.message_id().is_some_and(|id| !queue.contains(id) && queue.copy(id).is_none());
        match last {
            _ if results.any(|result| result == TestMailState::Delivered) => TestMailState::Delivered,
            TestMailState::Waiting if has_left => TestMailState::Unknown,
            last => last,
        }
    }

    /// Adds an attempt. Returns false if it tells nothing new.
    fn add(&mut self, new: &Attempt) -> bool {
        if let Some(last) = self.attempts.last_mut()
            && *last == (Attempt { at: last.at, last_at: last.last_at, ..new.clone() })
        {
            return std::mem::replace(&mut last.last_at, new.at).plus(REPEAT_S) <= new.at;
        }
        if self.attempts.len() >= ATTEMPTS_MAX {
            self.attempts.remove(1);
        }
        self.attempts.push(new.clone());
        true
    }
}

/// True if `domain` has test mails. Decodes no record.
pub fn exist_for(queue: &Queue, domain: &str) -> bool {
    queue.records().range(SentMail::prefix(domain).as_str(), None).next().is_some()
}

/// True if `message` is a test mail to `domain`. Decodes no record.
pub fn is_test_mail(queue: &Queue, domain: &str, message: &Message) -> bool {
    message.envelope.extensions.guarded && {
        let mut mails = queue.records().range(SentMail::prefix(domain).as_str(), None);
        mails.any(|(_, record)| record.changed_by == message.accepted.1)
    }
}

/// Notes an attempt at `message` in its way, if it is a test mail to `domain`.
///
/// A failure to connect also counts for the domain's other waiting test mails, because only the
/// first message of an unreachable destination is tried.
pub fn note_attempt(
    tx: &mut Transaction<'_>,
    domain: &str,
    message: &Message,
    attempt: &Attempt,
) -> ServiceResult<()> {
    let prefix = SentMail::prefix(domain);
    let is_outage = attempt.host.is_none() && attempt.result == TestMailState::Waiting;
    for mail in tx.all(&prefix)? {
        let mut way = mail.way(tx)?;
        let is_elsewhere = way.message_id().map_or(tx.queue().is_replica(), |id| !tx.queue().contains(id));
        // An heir has adopted the message in another log entry, and knows it by its id.
        if tx.queue().records().version(prefix.key(&mail.id).as_str()) == message.accepted.1
            || way.message_id() == Some(message.id)
        {
            way.queue_id = Some(message.id.to_string());
        } else if !is_outage || is_elsewhere || way.state(tx.queue()) != TestMailState::Waiting {
            continue;
        }
        if way.add(attempt) {
            mail.set_way(tx, &way)?;
        }
    }
    Ok(())
}
