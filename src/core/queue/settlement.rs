//! Pure. The content of a `Settle` command: results per recipient, and the DSN that reports them.

use bincode::{Decode, Encode};

use super::message::{Envelope, MessageId, RecipientState};
use super::rejections::RejectionState;

/// Result of a delivery attempt for one recipient.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum DeliveryStatus {
    /// Accepted by the destination.
    Delivered,
    /// Rejected permanently.
    Failed,
    /// Rejected temporarily; the recipient stays pending.
    Deferred,
    /// Older than the queue lifetime.
    Expired,
    /// Removed by an operator.
    Removed,
    /// Still pending, and the sender gets a delay DSN. Needs [`super::feature_level::EXTENSIONS`].
    Delayed,
    /// Rejected permanently, and kept for another attempt. Needs [`super::feature_level::REJECTIONS`].
    Kept,
}

/// The result for one recipient of a message.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RecipientOutcome {
    /// The message.
    pub id: MessageId,
    /// Index of the recipient in the envelope.
    pub recipient: u16,
    /// The result.
    pub status: DeliveryStatus,
    /// The destination's reply, or a local reason.
    pub reply: String,
}

/// A DSN whose content is the body of the settling entry. It is queued only if that entry applies
/// an outcome to be reported.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Dsn {
    /// The DSN's message id.
    pub id: MessageId,
    /// Envelope from the null reverse-path to the original sender.
    pub envelope: Envelope,
}

/// Longest reply that is kept for a recipient. With one for each, a message still fits into its row.
pub const REPLY_BYTES_MAX: usize = 500;

impl RecipientOutcome {
    /// True if the sender wants a DSN for this outcome. `envelope` is the state before it applies.
    pub(super) fn is_reported(&self, envelope: &Envelope) -> bool {
        let dsn = envelope.dsn(self.recipient);
        match self.status {
            DeliveryStatus::Failed | DeliveryStatus::Expired => dsn.wants_failure(),
            DeliveryStatus::Delivered => dsn.wants_success(),
            DeliveryStatus::Delayed => !envelope.extensions.delay_reported.contains(&self.recipient),
            DeliveryStatus::Kept => envelope.reports_rejection(self.recipient),
            DeliveryStatus::Deferred | DeliveryStatus::Removed => false,
        }
    }

    /// True if the recipient has failed or expired.
    pub(super) fn is_failure(&self) -> bool {
        matches!(self.status, DeliveryStatus::Failed | DeliveryStatus::Expired)
    }

    /// True if the outcome still counts. Results may be repeated, or come late from a deposed leader.
    pub(super) fn applies_to(&self, envelope: &Envelope) -> bool {
        let is_open = matches!(self.status, DeliveryStatus::Deferred | DeliveryStatus::Kept);
        envelope.is_pending(self.recipient) && !(is_open && envelope.is_rejected(self.recipient))
            || self.status == DeliveryStatus::Removed && envelope.is_bouncing(self.recipient)
    }

    /// Records the outcome for its recipient, to which it must apply.
    pub(super) fn apply_to(self, envelope: &mut Envelope) {
        if self.status == DeliveryStatus::Kept {
            count_rejection(envelope, self.recipient);
        }
        let recipient = &mut envelope.recipients[self.recipient as usize];
        match self.status {
            DeliveryStatus::Delivered => recipient.state = RecipientState::Delivered,
            DeliveryStatus::Failed => recipient.state = RecipientState::Failed,
            DeliveryStatus::Expired => recipient.state = RecipientState::Expired,
            DeliveryStatus::Removed => recipient.state = RecipientState::Removed,
            DeliveryStatus::Deferred | DeliveryStatus::Kept => recipient.attempts += 1,
            DeliveryStatus::Delayed => return,
        }
        recipient.last_reply = self.reply;
    }
}

/// Notes a further rejection. That outdates any earlier decision of a person.
pub(super) fn count_rejection(envelope: &mut Envelope, recipient: u16) {
    let rejection = envelope.extensions.tagged.rejections.entry(recipient).or_default();
    rejection.count = rejection.count.saturating_add(1);
    rejection.state = RejectionState::Kept;
}
