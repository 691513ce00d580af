//! Pure. The effect of `Command::Quarantine`.

use holdfast_cluster::{LogIndex, ReadError};

use super::act::{ItemId, QuarantineAct};
use crate::queue::answer::CommandResult;
use crate::queue::message::RecipientState;
use crate::queue::state::Queue;

impl Queue {
    /// Recovers or discards those of `items` that are quarantined, so each leaves only once.
    pub(crate) fn leave_quarantine(
        &mut self,
        items: Vec<ItemId>,
        act: QuarantineAct,
        erase: &mut Vec<LogIndex>,
    ) -> Result<CommandResult, ReadError> {
        for ItemId { message: id, recipient } in items {
            let Some(message) = self.messages.get(id)? else { continue };
            if !message.envelope.is_quarantined(recipient) {
                continue;
            }
            let number = usize::from(recipient);
            let age_ms = self.now().0.saturating_sub(message.born().0);
            let message = self.messages.change(message, number, |message| {
                message.count_change();
                let (state, recovered_after_ms) = match act {
                    QuarantineAct::Recover => (RecipientState::Pending, Some(age_ms)),
                    QuarantineAct::Discard => (RecipientState::Discarded, None),
                };
                message.envelope.recipients[number].state = state;
                let judgement = message.envelope.extensions.tagged.judgement.as_mut();
                if let Some(judged) = judgement.and_then(|it| it.recipients.get_mut(number)) {
                    judged.recovered_after_ms = recovered_after_ms;
                }
            });
            self.finish_or_share(&message, erase);
            if act == QuarantineAct::Recover {
                self.reschedule(id, vec![recipient]);
            }
        }
        Ok(CommandResult::Done)
    }
}
