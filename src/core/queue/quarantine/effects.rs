//! Pure. The effect of `Command::Quarantine`.

use holdfast_cluster::{LogIndex, ReadError};

use super::act::{ItemId, QuarantineAct};
use crate::queue::answer::CommandResult;
use crate::queue::message::{Envelope, RecipientState};
use crate::queue::rejections::RejectionState;
use crate::queue::state::Queue;

/// Carries `act` out for a quarantined recipient of the age `age_ms`, or for a rejected one.
fn apply(envelope: &mut Envelope, recipient: u16, act: QuarantineAct, age_ms: u64) {
    let number = usize::from(recipient);
    let is_quarantined = envelope.is_quarantined(recipient);
    let tagged = &mut envelope.extensions.tagged;
    match act {
        QuarantineAct::Discard => envelope.recipients[number].state = RecipientState::Discarded,
        QuarantineAct::Recover if is_quarantined => {
            envelope.recipients[number].state = RecipientState::Pending;
            if let Some(judged) = tagged.judgement.as_mut().and_then(|it| it.recipients.get_mut(number)) {
                judged.recovered_after_ms = Some(age_ms);
            }
        }
        QuarantineAct::Recover => {
            tagged.rejections.entry(recipient).or_default().state = RejectionState::Retried;
            tagged.bounces.remove(&recipient);
        }
        QuarantineAct::Return => {
            tagged.rejections.entry(recipient).or_default().state = RejectionState::Returning;
        }
    }
}

impl Queue {
    /// Acts on those of `items` that wait for a decision, so each leaves only once.
    pub(crate) fn leave_quarantine(
        &mut self,
        items: Vec<ItemId>,
        act: QuarantineAct,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        for ItemId { message: id, recipient } in items {
            let Some(message) = self.messages.get(id)? else { continue };
            let envelope = &message.envelope;
            let is_open = envelope.is_kept(recipient)
                || envelope.is_quarantined(recipient) && act != QuarantineAct::Return;
            if !is_open {
                continue;
            }
            let age_ms = self.now().0.saturating_sub(message.born().0);
            let is_retry = act == QuarantineAct::Recover && envelope.is_kept(recipient);
            let retried = self.age_to_note(&message).filter(|_| is_retry).map(|it| (recipient, it));
            let message = self.messages.change(message, usize::from(recipient), |message| {
                message.count_change();
                message.envelope.extensions.tagged.rejected_after_ms.extend(retried);
                apply(&mut message.envelope, recipient, act, age_ms);
            });
            self.finish_or_share(&message, erase)?;
            if act != QuarantineAct::Discard {
                self.reschedule(id, vec![recipient]);
            }
        }
        Ok(CommandResult::Done)
    }
}
