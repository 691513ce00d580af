//! Turns the queue's changes of custody into pending updates, entries of the feeds for homes, and
//! log lines.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetChange};
use holdfast_events::mail_event::MailEvent;

use super::context::FleetContext;
use super::leader_state::LeaderState;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Takes in all changes so far. Returns false if the queue's feed has a gap.
pub(super) fn dispatch(context: &FleetContext, leader_state: &LeaderState) -> bool {
    let _one_at_a_time = lock(&leader_state.dispatching);
    let (changes, keepers, roster) = {
        let mut queue = lock(&context.queue);
        match (queue.take_fleet_changes(), queue.fleet()) {
            (Some(changes), _) if changes.is_empty() => return true,
            (Some(changes), Some(fleet)) => (changes, fleet.keepers(), fleet.roster.clone()),
            _ => return false,
        }
    };
    let now = clock::now();
    let mut batch = context.log.batch(0);
    for keeper in keepers {
        leader_state.pending_updates(keeper, |pending_updates| {
            for change in &changes {
                match change {
                    FleetChange::Accepted(id) => pending_updates.expect_copy(*id, now),
                    FleetChange::Changed(id) => pending_updates.owe(*id, None, now),
                    FleetChange::Adopted(message, _) => pending_updates.owe(message.id, None, now),
                    FleetChange::PartlySettled(id) => pending_updates.owe_result(*id, None, now),
                    FleetChange::Settled(id, fingerprint) => {
                        pending_updates.owe_result(*id, Some(*fingerprint), now)
                    }
                    FleetChange::Stored(copy)
                        if copy.custody.epoch < roster.standing(copy.custody.home).epoch =>
                    {
                        pending_updates.owe(copy.id, None, now);
                    }
                    FleetChange::Stored(_) | FleetChange::Ceded(..) => {}
                }
            }
        });
    }
    for change in changes {
        match change {
            FleetChange::Stored(copy) => leader_state.stored(copy.custody.home, |feed| feed.push(copy)),
            FleetChange::Ceded(id, heir) => batch.add(&MailEvent::Ceded { id, to: roster.name_of(heir) }),
            FleetChange::Adopted(message, from) => {
                batch.sent_by(message.envelope.outgoing());
                batch.add(&MailEvent::Adopted { id: message.id, from: roster.name_of(from) });
                batch.describe(message.id, &message.envelope, message.size);
                batch.sent_by(None);
            }
            FleetChange::Accepted(_)
            | FleetChange::Changed(_)
            | FleetChange::PartlySettled(_)
            | FleetChange::Settled(..) => {}
        }
    }
    batch.write();
    true
}

/// Tells the queue since when the most current keeper has not confirmed a result.
pub(super) fn note_unconfirmed(context: &FleetContext, leader_state: &LeaderState) {
    let _one_at_a_time = lock(&leader_state.dispatching);
    let each = context
        .keepers()
        .into_iter()
        .map(|keeper| leader_state.pending_updates(keeper, |it| it.unconfirmed_since()));
    let since = each.collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
    lock(&context.queue).note_unconfirmed(since);
}

/// Waits until `keepers` have every change from before the call. Returns the names of those that lack one.
pub(super) async fn wait_for_keepers(
    context: &FleetContext,
    leader_state: &LeaderState,
    mut keepers: Vec<ClusterNumber>,
    timeout: Duration,
) -> Vec<String> {
    let is_whole = dispatch(context, leader_state);
    let now = clock::now();
    let deadline = clock::after(timeout);
    loop {
        keepers.retain(|keeper| {
            !is_whole
                || !leader_state
                    .pending_updates(*keeper, |pending_updates| pending_updates.are_paid_until(now))
        });
        if keepers.is_empty() || clock::now() >= deadline {
            return keepers.into_iter().map(|keeper| context.name_of(keeper)).collect();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
