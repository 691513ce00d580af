//! Pure. News of a message between clusters. It has no log index and no cluster time.
//!
//! The order of variants and fields in this file is part of the formats of the log and of the link.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::codec::encode;

use super::custody::Custody;
use crate::queue::message::{ClusterTime, Envelope, Message, MessageId, RecipientState};

/// Time by which a cluster's committed time may lag. A copy is taken as that much younger (P10).
const TICK_LAG_MS: u64 = 2000;

/// Tells two messages apart that share an id, which a restored cluster may issue twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Fingerprint(u32);

impl Fingerprint {
    fn new(envelope: &Envelope, size: u64) -> Fingerprint {
        Fingerprint(crc32fast::hash(&encode(&(size, envelope.arrival_unix_s, &envelope.sender))))
    }

    /// Returns the fingerprint of `message`.
    pub fn of(message: &Message) -> Fingerprint {
        Fingerprint::new(&message.envelope, message.size)
    }
}

/// A shared message without its content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharedRow {
    /// Its id.
    pub id: MessageId,
    /// Its envelope, which has its custody.
    pub envelope: Envelope,
    /// Stored bytes.
    pub size: u64,
    /// Cluster time since its acceptance.
    pub age_ms: u64,
}

impl Encode for SharedRow {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.id, &self.envelope, &self.envelope.extensions, self.size, self.age_ms).encode(encoder)
    }
}

impl<Context> Decode<Context> for SharedRow {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<SharedRow, DecodeError> {
        let (id, envelope, extensions, size, age_ms) = Decode::decode(decoder)?;
        Ok(SharedRow { id, envelope: Envelope { extensions, ..envelope }, size, age_ms })
    }
}

bincode::impl_borrow_decode!(SharedRow);

impl SharedRow {
    /// Returns the row of `message` at `now`.
    pub fn of(message: &Message, now: ClusterTime) -> SharedRow {
        let age_ms = now.0.saturating_sub(message.born().0);
        SharedRow { id: message.id, envelope: message.envelope.clone(), size: message.size, age_ms }
    }

    /// Returns the row of a message that was just accepted under `custody`.
    pub fn accepted(id: MessageId, mut envelope: Envelope, size: u64, custody: Custody) -> SharedRow {
        envelope.extensions.tagged.custody = Some(Box::new(custody));
        SharedRow { id, envelope, size, age_ms: 0 }
    }

    /// Returns its fingerprint.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::new(&self.envelope, self.size)
    }

    /// Returns its custody; `None` unless the queue could hold the row.
    pub fn custody(&self) -> Option<Custody> {
        let recipients = &self.envelope.recipients;
        let is_sound = self.id.is_well_formed()
            && self.size < 1 << 40
            && recipients.len() <= usize::from(u16::MAX)
            && match self.envelope.judgement() {
                Some(judgement) => judgement.recipients.len() == recipients.len(),
                None => recipients.iter().all(|it| it.state != RecipientState::Quarantined),
            }
            && recipients.iter().any(|recipient| !recipient.state.is_settled());
        self.envelope.extensions.tagged.custody.as_deref().copied().filter(|_| is_sound)
    }

    /// Makes the message that is stored at `now` by entry `index`, in this cluster's time.
    pub(super) fn into_message(self, now: ClusterTime, index: LogIndex, bodies: Vec<LogIndex>) -> Message {
        let SharedRow { id, mut envelope, size, age_ms } = self;
        if let Some(custody) = &mut envelope.extensions.tagged.custody {
            custody.born_ms = (now.0 + TICK_LAG_MS).saturating_sub(age_ms);
        }
        // An adoption grants the same grace as a release.
        envelope.extensions.hold.iter_mut().for_each(|hold| hold.released_at = None);
        // No term is 0, so the message is never withdrawn and never awaits placement.
        Message { id, envelope, size, accepted: (0, index), bodies }
    }
}

/// A copy, as its keeper lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Listed {
    /// The message.
    pub id: MessageId,
    /// Its fingerprint.
    pub fingerprint: Fingerprint,
    /// The copy's custody.
    pub custody: Custody,
}

impl Listed {
    /// Lists a shared message.
    pub fn of(message: &Message) -> Option<Listed> {
        Some(Listed { id: message.id, fingerprint: Fingerprint::of(message), custody: *message.custody()? })
    }
}

/// A change for a keeper. It counts only if the keeper has the DSNs in `notices`.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Update {
    /// Replaces a lower revision of the row.
    Put {
        /// The row.
        row: Box<SharedRow>,
        /// The message's waiting DSNs.
        notices: Vec<MessageId>,
    },
    /// Erases a message that is settled.
    Drop {
        /// The message.
        id: MessageId,
        /// Its fingerprint.
        fingerprint: Fingerprint,
        /// Its waiting DSNs.
        notices: Vec<MessageId>,
    },
    /// Erases the pieces of a message whose copy will not be finished.
    DropPieces {
        /// The message.
        id: MessageId,
    },
}

impl Update {
    /// Returns the message that it concerns.
    pub fn id(&self) -> MessageId {
        match self {
            Update::Put { row, .. } => row.id,
            Update::Drop { id, .. } | Update::DropPieces { id } => *id,
        }
    }

    /// Returns the DSNs that a keeper needs first.
    pub fn notices(&self) -> &[MessageId] {
        match self {
            Update::Put { notices, .. } | Update::Drop { notices, .. } => notices,
            Update::DropPieces { .. } => &[],
        }
    }
}
