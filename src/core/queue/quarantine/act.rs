//! Pure. The name of one quarantined recipient, and what can be done with it.

use std::fmt;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::queue::message::MessageId;

/// Most items of one command, and so of one act by a person.
pub const ITEMS_MAX: usize = 100;

/// One recipient of one message. The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct ItemId {
    /// The message.
    pub message: MessageId,
    /// The recipient's number in its envelope.
    pub recipient: u16,
}

holdfast_storage::columns!(ItemId { message: MessageId, recipient: u16 });

impl ItemId {
    /// Reads an id as [`fmt::Display`] writes it.
    pub fn parse(text: &str) -> Option<ItemId> {
        let (message, recipient) = text.split_once('-')?;
        Some(ItemId { message: MessageId::parse(message)?, recipient: recipient.parse().ok()? })
    }
}

impl fmt::Display for ItemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.message, self.recipient)
    }
}

/// The ways out for a quarantined or rejected recipient. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuarantineAct {
    /// The recipient becomes pending, and is never judged again.
    Recover,
    /// The recipient is settled without a DSN.
    Discard,
    /// The recipient is bounced. Only a rejected one can be: the sender of spam may be forged.
    Return,
}

impl QuarantineAct {
    /// Returns its word in the mail log.
    pub fn word(self) -> &'static str {
        match self {
            QuarantineAct::Recover => "recovered",
            QuarantineAct::Discard => "discarded",
            QuarantineAct::Return => "returned",
        }
    }
}
