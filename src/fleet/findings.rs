//! Acts on the copies that a keeper lists: it is owed a row or a drop, or this log was restored.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, Finding, FleetTable, Listed};

use super::closing::close_own;
use super::context::FleetContext;
use super::leader_state::LeaderState;

/// Checks `copies` against the queue.
///
/// # Errors
/// If this cluster must close its epoch, and cannot commit that.
pub(super) async fn check(
    context: &FleetContext,
    leader_state: &LeaderState,
    keeper: ClusterNumber,
    copies: &[Listed],
) -> Result<(), String> {
    let mut forgotten = None;
    for listed in copies {
        let finding = lock(&context.queue).check_listed(listed);
        leader_state.pending_updates(keeper, |pending_updates| match finding {
            Finding::Current => pending_updates.copy_seen(listed.id),
            Finding::Outdated => pending_updates.owe(listed.id, None, clock::now()),
            Finding::Settled => pending_updates.owe(listed.id, Some(listed.fingerprint), clock::now()),
            Finding::Forgotten => forgotten = forgotten.max(Some(listed.custody.epoch)),
        });
        tokio::task::consume_budget().await;
    }
    let standing = context.view(FleetTable::standing).unwrap_or_default();
    let Some(epoch) = forgotten.filter(|epoch| *epoch >= standing.epoch) else { return Ok(()) };
    let keeper = context.name_of(keeper);
    tracing::warn!(keeper, "fleet: a keeper has mail that this cluster has forgotten; the heir takes over");
    close_own(context, leader_state, epoch, standing.state, None).await
}
