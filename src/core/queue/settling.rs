//! Pure. The effect of `Command::Settle`, and of a bounce's end on the recipients that await it.
//!
//! A bounce is a result only once a server has taken it. Until then its recipients keep their
//! message, and if it fails they are [rejected](super::rejections), with both replies.

use std::sync::Arc;

use holdfast_cluster::{LogIndex, LogPosition, ReadError};

use super::answer::CommandResult;
use super::fleet::FleetChange;
use super::message::{Envelope, Message, MessageId, Recipient, RecipientState};
use super::rejections::{Bounce, RejectionState};
use super::settings::BOUNCES_TAG;
use super::settlement::{DeliveryStatus, Dsn, REPLY_BYTES_MAX, RecipientOutcome, count_rejection};
use super::state::Queue;

/// Stands between a recipient's own reply and that of its bounce.
const BOUNCE_FAILED: &str = "; its bounce failed: ";

/// Returns a stored reply without that of a failed bounce.
pub fn own_reply(last_reply: &str) -> &str {
    last_reply.split_once(BOUNCE_FAILED).map_or(last_reply, |(own, _)| own)
}

fn both_replies(own: &str, bounce: &Recipient) -> String {
    let why = match bounce.state {
        RecipientState::Removed => "an operator removed it",
        _ => &bounce.last_reply,
    };
    let own = own_reply(own);
    let own = &own[..own.floor_char_boundary(REPLY_BYTES_MAX / 2)];
    let mut both = [own, BOUNCE_FAILED, why].concat();
    both.truncate(both.floor_char_boundary(REPLY_BYTES_MAX));
    both
}

/// Lists the recipients of `message` that await `bounce`, each with whether it has expired.
fn awaiting(message: &Message, bounce: impl Fn(MessageId) -> bool) -> Vec<(u16, bool)> {
    let of_recipient = |number| match message.envelope.extensions.tagged.bounces[&number] {
        Bounce::Waiting { dsn, has_expired } if bounce(dsn) => Some((number, has_expired)),
        _ => None,
    };
    message.bouncing().filter_map(of_recipient).collect()
}

impl Envelope {
    /// Has a bouncing recipient bounced anew, because this cluster cannot learn what became of its bounce.
    pub fn bounce_again(&mut self, recipient: u16) {
        let tagged = &mut self.extensions.tagged;
        tagged.bounces.remove(&recipient);
        tagged.rejections.entry(recipient).or_default().state = RejectionState::Returning;
        self.recipients[usize::from(recipient)].state = RecipientState::Pending;
    }
}

impl Queue {
    /// True if all members can let a recipient await its bounce.
    pub fn awaits_bounces(&self) -> bool {
        self.tags().contains(&BOUNCES_TAG)
    }

    /// Returns the age of `message`, if all members can store it as that of a rejection.
    pub(super) fn age_to_note(&self, message: &Message) -> Option<u64> {
        self.awaits_bounces().then(|| self.now().0.saturating_sub(message.born().0))
    }

    /// Applies delivery results. The DSN is in the same entry, so that no crash can part it from its cause.
    pub(super) fn settle(
        &mut self,
        at: LogPosition,
        outcomes: Vec<RecipientOutcome>,
        dsn: Option<Dsn>,
        body_bytes: u32,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        let awaited = dsn.as_ref().filter(|it| it.envelope.extensions.tagged.is_awaited).map(|it| it.id);
        // A repeated entry must not bounce a recipient whose bounce has failed since.
        let is_repeated = awaited.is_some_and(|id| self.knows_id(id));
        let mut reported = None;
        for outcome in outcomes.into_iter().filter(|_| !is_repeated) {
            let Some(message) = self.messages.get(outcome.id)? else { continue };
            if outcome.applies_to(&message.envelope) {
                let is_reported = outcome.is_reported(&message.envelope);
                reported = reported.or(is_reported.then_some(message.id));
                self.apply_outcome(message, outcome, is_reported, awaited, erase)?;
            }
        }
        match dsn {
            // Queued exactly if this entry applied a reportable outcome: never lost, never doubled.
            Some(Dsn { id, mut envelope }) if reported.is_some() && !self.has_row(id) => {
                let is_linked = self.fleet().is_some() || self.awaits_bounces();
                envelope.extensions.tagged.notice_of = reported.filter(|_| is_linked);
                self.note_owners(&mut envelope);
                let size = body_bytes.into();
                let accepted = (at.term.0, at.index);
                let bodies = vec![at.index];
                self.insert(at, Message { id, envelope, size, accepted, bodies }, FleetChange::Changed);
            }
            _ => erase.push(at.index),
        }
        Ok(CommandResult::Done)
    }

    fn apply_outcome(
        &mut self,
        message: Arc<Message>,
        outcome: RecipientOutcome,
        is_reported: bool,
        awaited: Option<MessageId>,
        erase: &mut Vec<LogIndex>,
    ) -> Result<(), ReadError> {
        let number = outcome.recipient;
        let status = outcome.status.clone();
        if let Some(outgoing) = message.envelope.outgoing().filter(|_| status == DeliveryStatus::Failed) {
            self.row_tables.sending.count_rejected(self.tables.now, outgoing);
        }
        let has_expired = status == DeliveryStatus::Expired;
        let awaited = awaited.filter(|_| is_reported && outcome.is_failure());
        let age_ms = self.age_to_note(&message).filter(|_| status == DeliveryStatus::Kept);
        let is_news = status != DeliveryStatus::Deferred;
        let message = self.messages.change(message, number.into(), |message| {
            if is_news {
                message.count_change();
            }
            let envelope = &mut message.envelope;
            if is_reported && matches!(status, DeliveryStatus::Delayed | DeliveryStatus::Kept) {
                envelope.extensions.delay_reported.insert(number);
            }
            outcome.apply_to(envelope);
            envelope.extensions.tagged.rejected_after_ms.extend(age_ms.map(|it| (number, it)));
            if let Some(dsn) = awaited {
                count_rejection(envelope, number);
                envelope.recipients[usize::from(number)].state = RecipientState::Bouncing;
                envelope.extensions.tagged.bounces.insert(number, Bounce::Waiting { dsn, has_expired });
            }
        });
        let tables = &mut self.row_tables;
        tables.traffic.count_outcome(&self.tables, &tables.routes, &message.envelope, number.into());
        if is_news { self.finish_or_share(&message, erase) } else { Ok(()) }
    }

    /// Settles or rejects the recipients that await `bounce`, which has just been settled.
    pub(super) fn follow_bounce(
        &mut self,
        bounce: &Message,
        erase: &mut Vec<LogIndex>,
    ) -> Result<(), ReadError> {
        let Some(mut message) = self.awaiting_message(bounce)? else { return Ok(()) };
        let sender = &bounce.envelope.recipients[0];
        // Only the people of the sender's domain can discard it, and they have then seen it.
        let is_told = matches!(sender.state, RecipientState::Delivered | RecipientState::Discarded);
        let age_ms = self.age_to_note(&message);
        let recipients = awaiting(&message, |dsn| dsn == bounce.id);
        for &(number, has_expired) in &recipients {
            message = self.messages.change(message, number.into(), |message| {
                message.count_change();
                let recipient = &mut message.envelope.recipients[usize::from(number)];
                let tagged = &mut message.envelope.extensions.tagged;
                if is_told {
                    recipient.state =
                        if has_expired { RecipientState::Expired } else { RecipientState::Failed };
                    tagged.bounces.remove(&number);
                } else {
                    recipient.state = RecipientState::Pending;
                    recipient.last_reply = both_replies(&recipient.last_reply, sender);
                    tagged.bounces.insert(number, Bounce::Failed);
                    tagged.rejected_after_ms.extend(age_ms.map(|it| (number, it)));
                }
            });
        }
        if recipients.is_empty() { Ok(()) } else { self.finish_or_share(&message, erase) }
    }

    /// Returns the own message that may await `bounce`.
    pub(super) fn awaiting_message(&self, bounce: &Message) -> Result<Option<Arc<Message>>, ReadError> {
        let tagged = &bounce.envelope.extensions.tagged;
        tagged.notice_of.filter(|_| tagged.is_awaited).map_or(Ok(None), |id| self.messages.get(id))
    }

    /// Has those recipients of an own message bounced anew whose bounce has left without them.
    ///
    /// In a takeover, a message and its bounce can be in different hands for a while.
    pub(super) fn renew_lost_bounces(&mut self, mut message: Arc<Message>) -> Arc<Message> {
        for (number, _) in awaiting(&message, |dsn| !self.has_row(dsn)) {
            message = self.messages.change(message, number.into(), |message| {
                message.count_change();
                message.envelope.bounce_again(number);
            });
            self.fleet_notes.push(FleetChange::Changed(message.id));
            self.reschedule(message.id, vec![number]);
        }
        message
    }
}
