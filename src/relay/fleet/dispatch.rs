//! Turns the queue's changes of custody into debts, entries of the feeds for homes, and log lines.

use holdfast_core::queue::fleet::FleetChange;

use super::context::FleetContext;
use super::tenure::Tenure;
use crate::clock;
use crate::mail_event::MailEvent;
use crate::sync::lock;

/// Takes in all changes so far. Returns false if the queue's feed has a gap.
pub(super) fn dispatch(context: &FleetContext, tenure: &Tenure) -> bool {
    let _one_at_a_time = lock(&tenure.dispatching);
    let (changes, keepers, roster) = {
        let mut queue = lock(&context.queue);
        match (queue.take_fleet_changes(), queue.fleet()) {
            (Some(changes), _) if changes.is_empty() => return true,
            (Some(changes), Some(fleet)) => (changes, fleet.keepers(), fleet.roster.clone()),
            _ => return false,
        }
    };
    let (now, mut batch) = (clock::now(), context.log.batch(0));
    for keeper in keepers {
        tenure.debts(keeper, |debts| {
            for change in &changes {
                match change {
                    FleetChange::Accepted(id) => debts.expect_copy(*id, now),
                    FleetChange::Changed(id) => debts.owe(*id, None, now),
                    FleetChange::Adopted(message, _) => debts.owe(message.id, None, now),
                    FleetChange::Settled(id, fingerprint) => debts.owe(*id, Some(*fingerprint), now),
                    FleetChange::Stored(copy)
                        if copy.custody.epoch < roster.standing(copy.custody.home).epoch =>
                    {
                        debts.owe(copy.id, None, now);
                    }
                    FleetChange::Stored(_) | FleetChange::Ceded(..) => {}
                }
            }
        });
    }
    for change in changes {
        match change {
            FleetChange::Stored(copy) => tenure.stored(copy.custody.home, |feed| feed.push(copy)),
            FleetChange::Ceded(id, heir) => batch.add(&MailEvent::Ceded { id, to: roster.name_of(heir) }),
            FleetChange::Adopted(message, from) => {
                batch.sent_by(message.envelope.outgoing());
                batch.add(&MailEvent::Adopted { id: message.id, from: roster.name_of(from) });
                batch.describe(message.id, &message.envelope, message.size);
                batch.sent_by(None);
            }
            FleetChange::Accepted(_) | FleetChange::Changed(_) | FleetChange::Settled(..) => {}
        }
    }
    batch.write();
    true
}
