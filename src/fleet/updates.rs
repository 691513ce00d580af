//! Commits another cluster's rows and drops, and logs the copies that go.

use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, FleetCommand, Update, Verdict};
use holdfast_events::mail_event::MailEvent;

use super::context::FleetContext;
use super::leader_state::LeaderState;

/// Applies the `updates` of cluster `from`, and returns a verdict for each.
pub(super) async fn apply(
    context: &FleetContext,
    leader_state: &LeaderState,
    from: ClusterNumber,
    updates: Vec<Update>,
) -> Result<Vec<Verdict>, String> {
    let dropped: Vec<Option<MessageId>> = {
        let queue = lock(&context.queue);
        // Most drops reach the keeper that never got the copy. One that arrives later is listed, and dropped again.
        let is_absent = |id| !queue.has_row(id) && queue.piece_bodies(id).is_empty();
        let changes_nothing = |it: &Update| matches!(it, Update::Drop { id, .. } if is_absent(*id));
        if updates.iter().all(changes_nothing) {
            return Ok(vec![Verdict::Done; updates.len()]);
        }
        let is_drop = |it: &Update| matches!(it, Update::Drop { id, .. } if queue.has_row(*id));
        updates.iter().map(|update| is_drop(update).then(|| update.id())).collect()
    };
    let result = context.commit(FleetCommand::Update(updates), Fence::Term(leader_state.term)).await?;
    let CommandResult::Kept(verdicts) = result else { return Err("the updates have no verdicts".into()) };
    let by = context.name_of(from);
    let mut batch = context.log.batch(0);
    let done = dropped.iter().zip(&verdicts).filter(|(_, verdict)| **verdict == Verdict::Done);
    done.filter_map(|(id, _)| *id).for_each(|id| batch.add(&MailEvent::CopyDropped { id, by: &by }));
    batch.write();
    Ok(verdicts)
}
