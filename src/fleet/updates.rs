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
    if updates.is_empty() {
        return Ok(Vec::new());
    }
    let dropped: Vec<Option<MessageId>> = {
        let queue = lock(&context.queue);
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
