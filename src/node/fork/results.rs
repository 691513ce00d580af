//! Repeats what a history that gave way has done to the mail from before the fork.

use std::sync::Arc;

use holdfast_cluster::{Bytes, LogIndex, blocking};
use holdfast_core::queue::origin::Origin;
use holdfast_core::queue::quarantine::{ITEMS_MAX, ItemId, QuarantineAct};
use holdfast_core::queue::settlement::{DeliveryStatus, RecipientOutcome};
use holdfast_core::queue::{Command, Message, Queue};
use holdfast_events::mail_event::MailEvent;

use super::Merge;
use super::shared::Shared;
use crate::stopped_log::survivor::Survivor;

/// A change that the cluster lacks, for one recipient.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Settle,
    Discard,
    Recover,
    Hold,
}

impl Step {
    const ALL: [Step; 4] = [Step::Hold, Step::Settle, Step::Discard, Step::Recover];

    fn words(self) -> &'static str {
        match self {
            Step::Settle | Step::Discard => "settled in a history that gave way",
            Step::Recover => "released from the quarantine in a history that gave way",
            Step::Hold => "put on hold in a history that gave way",
        }
    }

    fn command(self, items: &[ItemId]) -> Command {
        let outcome = |it: &ItemId| RecipientOutcome {
            id: it.message,
            recipient: it.recipient,
            status: DeliveryStatus::Removed,
            reply: self.words().into(),
        };
        let held = || items.iter().map(|it| (it.message, vec![it.recipient])).collect();
        match self {
            Step::Settle => Command::Settle { outcomes: items.iter().map(outcome).collect(), dsn: None },
            Step::Discard => Command::Quarantine { items: items.to_vec(), act: QuarantineAct::Discard },
            Step::Recover => Command::Quarantine { items: items.to_vec(), act: QuarantineAct::Recover },
            Step::Hold => Command::Hold { recipients: held(), is_held: true },
        }
    }
}

/// Counts of the messages from before the fork.
#[derive(Default)]
pub(super) struct Results {
    /// Those that the old history had not finished, or that the cluster now does not send again.
    pub(super) sent_once: u64,
    /// Those of the cluster's for which the old history had results.
    pub(super) settled: u64,
    /// Those on hold that the old history has released. That is not repeated, as it may rest on a lost change.
    pub(super) released: u64,
}

/// Returns what `old` has done to the recipients that wait in the cluster's `message`.
fn steps(old: &Queue, message: &Message, proven: LogIndex) -> Vec<(Step, ItemId)> {
    let known = old.message(message.id).filter(|it| Origin::of(it) == Origin::of(message));
    // The old history has had the message, and has it neither as its own nor as a copy.
    let has_left = message.accepted.1 <= proven && !old.has_row(message.id);
    let own = &message.envelope;
    let step = |recipient: u16| {
        let known = known.as_ref().map(|it| &it.envelope);
        let is_settled =
            known.map_or(has_left, |it| it.recipients[usize::from(recipient)].state.is_settled());
        let step = match (own.is_quarantined(recipient), known) {
            (true, _) if is_settled => Step::Discard,
            (false, _) if is_settled => Step::Settle,
            (true, Some(known)) if known.is_pending(recipient) => Step::Recover,
            // A hold that the cluster knows may have been released since.
            (false, Some(known)) if known.is_on_hold(recipient) && own.extensions.hold.is_none() => {
                Step::Hold
            }
            _ => return None,
        };
        Some((step, ItemId { message: message.id, recipient }))
    };
    message.unsettled().filter_map(step).collect()
}

/// True if the cluster holds a recipient of `message` whom `old` has released.
fn has_lost_release(old: &Queue, message: &Message) -> bool {
    let released_at = |it: &Message| it.envelope.extensions.hold.as_ref().and_then(|hold| hold.released_at);
    old.message(message.id).is_some_and(|known| {
        let is_released = |number| known.envelope.is_pending(number) && !known.envelope.is_on_hold(number);
        released_at(&known).is_some_and(|at| Some(at) != released_at(message))
            && message.unsettled().any(|number| message.envelope.is_on_hold(number) && is_released(number))
    })
}

impl Merge {
    /// Commits those steps for all of the cluster's messages.
    pub(super) async fn apply_results(
        &self,
        survivor: &Arc<Survivor>,
        shared: Shared,
    ) -> anyhow::Result<Results> {
        let old = survivor.clone();
        let own = self.intake.queue().all_messages();
        let compare = move || {
            let mut results = Results::default();
            let mut all = Vec::new();
            for messages in old.queue.all_messages() {
                results.sent_once +=
                    messages?.iter().filter(|it| it.accepted.1 <= shared.likely).count() as u64;
            }
            for messages in own {
                for message in messages? {
                    let steps = steps(&old.queue, &message, shared.proven);
                    let is_settled =
                        steps.iter().any(|(step, _)| matches!(step, Step::Settle | Step::Discard));
                    results.sent_once += u64::from(is_settled && !old.queue.contains(message.id));
                    results.settled += u64::from(is_settled);
                    results.released += u64::from(has_lost_release(&old.queue, &message));
                    all.extend(steps);
                }
            }
            anyhow::Ok((results, all))
        };
        let (results, all) = blocking(compare).await??;
        for step in Step::ALL {
            let items = Vec::from_iter(all.iter().filter(|(own, _)| *own == step).map(|(_, item)| *item));
            for items in items.chunks(ITEMS_MAX) {
                self.propose(step.command(items), Bytes::new()).await?;
                for of_one in items.chunk_by(|one, next| one.message == next.message) {
                    self.log.write(0, &MailEvent::Other { id: of_one[0].message, text: step.words() });
                }
            }
        }
        Ok(results)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::{LogPosition, StateMachine, Term};
    use holdfast_core::queue::message::{Envelope, Recipient, RecipientState};
    use holdfast_core::queue::quarantine::{Class, Judged, Judgement};
    use holdfast_core::queue::{MessageId, feature_level, known_tags};
    use holdfast_core::smtp::address::Mailbox;

    use super::*;

    const ID: MessageId = MessageId(1);
    const ACCEPTED: LogIndex = LogIndex(2);

    /// Returns a queue after `steps` on a message whose recipient 0 is pending, and 1 in quarantine.
    fn after(steps: &[(Step, u16)]) -> Queue {
        let recipient =
            |state| Recipient { state, ..Recipient::new(Mailbox::parse("r@a.example").unwrap(), false) };
        let recipients = [RecipientState::Pending, RecipientState::Quarantined].map(recipient).into();
        let (sender, extensions) = Default::default();
        let mut envelope = Envelope {
            sender,
            recipients,
            eight_bit: false,
            arrival_unix_s: 0,
            confidential: false,
            extensions,
        };
        let judged = |class| Judged { class, mailbox: "r".into(), recovered_after_ms: None };
        let recipients = [Class::Unchecked, Class::Banned].map(judged).into();
        envelope.extensions.tagged.judgement = Some(Judgement { recipients, ..Judgement::default() }.into());
        let allow = Command::Allow { level: feature_level::FORKS, tags: known_tags::all() };
        let accept = Command::Accept { id: ID, envelope, size: 1, pieces: Vec::new() };
        let steps = steps
            .iter()
            .map(|(step, recipient)| step.command(&[ItemId { message: ID, recipient: *recipient }]));
        let mut queue = Queue::default();
        for (index, command) in (1..).zip([allow, accept].into_iter().chain(steps)) {
            queue.apply(LogPosition { term: Term(1), index: LogIndex(index) }, &command.encode(), 1).unwrap();
        }
        queue
    }

    fn repeated(old: &[(Step, u16)], proven: LogIndex) -> Vec<(Step, u16)> {
        let message = after(&[]).message(ID).unwrap();
        steps(&after(old), &message, proven).into_iter().map(|(step, item)| (step, item.recipient)).collect()
    }

    #[test]
    fn the_cluster_repeats_what_the_old_history_did_to_a_message() {
        use Step::{Discard, Hold, Recover, Settle};
        for old in [
            &[][..],
            &[(Settle, 0)],
            &[(Discard, 1)],
            &[(Hold, 0), (Recover, 1)],
            &[(Settle, 0), (Discard, 1)],
        ] {
            assert_eq!(repeated(old, ACCEPTED), old);
        }
    }

    #[test]
    fn p1_a_missing_row_settles_only_mail_that_the_old_history_is_proven_to_have_had() {
        let earlier = LogIndex(ACCEPTED.0 - 1);
        assert_eq!(repeated(&[(Step::Settle, 0), (Step::Discard, 1)], earlier), []);
        assert_eq!(repeated(&[(Step::Settle, 0)], earlier), [(Step::Settle, 0)], "its row is proof");
    }
}
