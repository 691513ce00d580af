//! Pure. A refused recipient, as a search returns it.

use serde::{Deserialize, Serialize};

use super::statement::Time;
use crate::mail_event::{MailEvent, Record};

/// One refusal of one recipient. Refusals sort by their time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Refusal {
    /// The time on the node's clock.
    pub time: Time,
    /// The client's name and address.
    pub client: String,
    /// The envelope sender; empty for the null sender.
    pub sender: String,
    /// The recipient.
    pub recipient: String,
    /// The `Message-ID` header, if the content was sent.
    pub message_id: Option<String>,
    /// The address in From, likewise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The kind of allowance with which the filter would have taken the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The label of the reason, as in the metrics.
    pub reason: String,
    /// The whole reply.
    pub reply: String,
}

impl Refusal {
    pub(super) fn of(record: &Record<'_>, event: &MailEvent<'_>) -> Option<Refusal> {
        let MailEvent::RefusedRecipient {
            client,
            sender,
            recipient,
            message_id,
            author,
            remedy,
            reason,
            code,
            text,
        } = *event
        else {
            return None;
        };
        Some(Refusal {
            time: Time(record.unix_ms),
            client: client.to_string(),
            sender: sender.to_string(),
            recipient: recipient.to_string(),
            message_id: message_id.map(String::from),
            author: author.map(String::from),
            remedy: remedy.map(String::from),
            reason: reason.into(),
            reply: format!("{code} {text}"),
        })
    }

    /// True if the sender was told to try again.
    pub fn is_temporary(&self) -> bool {
        self.reply.starts_with('4')
    }
}
