//! Pure. The answers to requests that list or change messages.

use std::net::IpAddr;

use holdfast_core::queue::message::{Recipient, RecipientState};
use serde::{Deserialize, Serialize};

use super::present;
use crate::operations::queue::{ListedMessage, ListedRecipient};
use crate::operations::queue_change::{QueueAction, QueueChange};

/// The destination of a held recipient.
const HELD: &str = "held";
/// The states of a waiting recipient, before and after its first attempt.
const PENDING: &str = "pending";
const DEFERRED: &str = "deferred";

/// A message in the queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedMessage {
    /// Its queue id.
    pub id: String,
    /// The sender's address; empty for a DSN.
    pub sender: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its arrival, in seconds since 1970.
    pub arrival_time: u64,
    /// Cluster time since its arrival.
    pub age_s: u64,
    /// Time until the first waiting recipient expires.
    pub expires_in_s: u64,
    /// The word of its state.
    pub state: String,
    /// The recipients, in the order of the envelope.
    pub recipients: Vec<QueuedRecipient>,
    /// The client's address, if it was recorded.
    pub client: Option<IpAddr>,
    /// The user, if the client had logged in.
    pub user: Option<String>,
    /// In a fleet, the cluster that may deliver it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The keeper, if this describes its copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_by: Option<String>,
}

/// A recipient of a [`QueuedMessage`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueuedRecipient {
    /// The address.
    pub address: String,
    /// The next hop, or `held`.
    pub destination: String,
    /// The word of its state.
    pub state: String,
    /// Attempts so far.
    pub attempts: u32,
    /// Time until the next attempt, if the leader has scheduled one.
    pub next_attempt_s: Option<u64>,
    /// The host's last reply, or another reason why the recipient waits; may be empty.
    pub last_reply: String,
}

/// The result of a change of messages, or its progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MessagesChanged {
    /// The messages that were changed, or would be.
    #[serde(flatten)]
    pub count: Count,
    /// Messages with an open transaction, whose result stands. Absent for `queue_retry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_transit: Option<usize>,
    /// Named messages that are not queued.
    #[serde(default)]
    pub missing: usize,
    /// True if the messages were only counted. Absent for `queue_retry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
    /// The newest selected message. Present only for a dry run.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub last: Option<Option<String>>,
    /// The selected messages' times of arrival, for a dry run with a limit in a fleet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arrivals: Vec<u64>,
    /// The keepers that have not confirmed the change in time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging_keepers: Vec<String>,
}

/// A number of messages, whose key says what became of them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Count {
    /// By [`QueueAction::Hold`].
    Held(usize),
    /// By [`QueueAction::Release`].
    Released(usize),
    /// By [`QueueAction::Retry`].
    Retried(usize),
    /// By [`QueueAction::Bounce`].
    Bounced(usize),
    /// By [`QueueAction::Expire`].
    Expired(usize),
    /// By [`QueueAction::Remove`].
    Removed(usize),
}

impl QueuedRecipient {
    /// Returns true if the recipient waits and is not held.
    pub fn will_be_tried(&self) -> bool {
        [PENDING, DEFERRED].contains(&self.state.as_str()) && self.destination != HELD
    }

    fn new(stored: &Recipient, details: ListedRecipient, next_attempt_ms: Option<u64>) -> QueuedRecipient {
        let state = match stored.state {
            RecipientState::Pending if stored.attempts > 0 => DEFERRED,
            RecipientState::Pending => PENDING,
            RecipientState::Delivered => "delivered",
            RecipientState::Failed => "failed",
            RecipientState::Expired => "expired",
            RecipientState::Removed => "removed",
            RecipientState::Quarantined => "quarantined",
            RecipientState::Discarded => "discarded",
            RecipientState::Bouncing => "bouncing",
        };
        QueuedRecipient {
            address: stored.address.to_string(),
            destination: details.destination.unwrap_or_else(|| HELD.into()),
            state: state.into(),
            attempts: stored.attempts,
            next_attempt_s: next_attempt_ms.map(|ms| ms / 1000),
            last_reply: details.last_reply.unwrap_or_default(),
        }
    }
}

impl From<ListedMessage> for QueuedMessage {
    fn from(listed: ListedMessage) -> QueuedMessage {
        let message = &listed.message;
        let envelope = &listed.message.envelope;
        let submitter = envelope.extensions.submitter.as_ref();
        let recipients = envelope.recipients.iter().zip(listed.recipients);
        QueuedMessage {
            id: message.id.to_string(),
            sender: envelope.sender.to_string(),
            size: message.size,
            arrival_time: envelope.arrival_unix_s,
            age_s: listed.age_ms / 1000,
            expires_in_s: listed.expires_in_ms / 1000,
            state: listed.state.word().into(),
            recipients: recipients
                .map(|(stored, details)| QueuedRecipient::new(stored, details, listed.next_attempt_ms))
                .collect(),
            client: submitter.map(|submitter| submitter.address),
            user: submitter.and_then(|submitter| submitter.user.clone()),
            home: listed.home,
            kept_by: listed.kept_by,
        }
    }
}

impl MessagesChanged {
    /// Describes what `action` did, or would do in a dry run.
    pub fn new(action: &QueueAction, change: QueueChange, dry_run: bool) -> MessagesChanged {
        let count = match action {
            QueueAction::Hold => Count::Held,
            QueueAction::Release => Count::Released,
            QueueAction::Retry => Count::Retried,
            QueueAction::Bounce(_) => Count::Bounced,
            QueueAction::Expire => Count::Expired,
            QueueAction::Remove => Count::Removed,
        };
        MessagesChanged {
            count: count(change.affected.messages),
            in_transit: Some(change.affected.in_transit),
            missing: change.missing,
            dry_run: Some(dry_run),
            last: dry_run.then(|| change.last.map(|id| id.to_string())),
            arrivals: change.arrivals,
            lagging_keepers: change.lagging_keepers,
        }
    }

    /// Returns the number of messages, whatever became of them.
    pub fn messages(&self) -> usize {
        use Count::{Bounced, Expired, Held, Released, Removed, Retried};
        let (Held(count) | Released(count) | Retried(count) | Bounced(count) | Expired(count)
        | Removed(count)) = self.count;
        count
    }
}
