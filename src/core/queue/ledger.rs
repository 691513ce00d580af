//! Pure. Replicated counters of the messages that entered and left the queue.
//!
//! Each counter rises at its own event. The message store counts the waiting messages separately,
//! and recounts its rows at each start, so a lost row breaks the balance.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::message::{Message, RecipientState};

/// Message counts since the cluster reached [`super::feature_level::LEDGER`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// Messages that entered the queue, including DSNs and those that waited when counting began.
    pub accepted: u64,
    /// Messages delivered to all their recipients.
    pub handed_off: u64,
    /// Messages with a rejected or expired recipient, and no removed one. It falls if a bounce fails.
    pub bounced: u64,
    /// Messages with a recipient that an operator removed.
    pub removed: u64,
    /// Messages withdrawn before their 250.
    pub withdrawn: u64,
    /// Messages adopted from another cluster of the fleet.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub adopted: u64,
    /// Messages that another cluster of the fleet has adopted or settled.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub ceded: u64,
    /// Messages with a recipient that was discarded from the quarantine, and no other failure.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub discarded: u64,
    /// Messages that only the quarantine keeps now. The store counts them, so this is never stored.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub quarantined: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Encodes the counters common to all feature levels. Their order is part of the format.
impl Encode for Ledger {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.accepted, self.handed_off, self.bounced, self.removed, self.withdrawn).encode(encoder)
    }
}

impl<Context> Decode<Context> for Ledger {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Ledger, DecodeError> {
        let (accepted, handed_off, bounced, removed, withdrawn) = Decode::decode(decoder)?;
        Ok(Ledger { accepted, handed_off, bounced, removed, withdrawn, ..Ledger::default() })
    }
}

bincode::impl_borrow_decode!(Ledger);

impl Ledger {
    /// Counts a message that leaves the queue.
    pub(super) fn count_finished(&mut self, message: &Message) {
        let has = |state| message.envelope.recipients.iter().any(|recipient| recipient.state == state);
        if message.unsettled().next().is_some() {
            self.withdrawn += 1;
        } else if has(RecipientState::Removed) {
            self.removed += 1;
        } else if has(RecipientState::Failed) || has(RecipientState::Expired) {
            self.bounced += 1;
        } else if has(RecipientState::Discarded) {
            self.discarded += 1;
        } else {
            self.handed_off += 1;
        }
    }

    /// Messages that left the queue without a complete hand-off.
    pub fn settled_otherwise(&self) -> u64 {
        self.bounced + self.removed + self.withdrawn + self.discarded
    }

    /// True if every accepted message is accounted for, given that `waiting` are in the queue.
    pub fn balances(&self, waiting: u64) -> bool {
        self.accepted + self.adopted
            == self.handed_off + waiting + self.quarantined + self.settled_otherwise() + self.ceded
    }
}
