//! Commits the changes that delivery makes to the panel's records. A replica has the primary make
//! them.

use std::time::Instant;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::record_change::RecordsCommand;
use holdfast_core::queue::{Command, MessageId};
use holdfast_fleet::settings::confirm::ForwardedWrites;
use holdfast_tenancy::{Effects, ServiceResult, Transaction, View};

use crate::deliver::context::DeliveryContext;

/// A change that is ready to be committed.
pub(super) enum Prepared {
    /// An entry for this cluster's log.
    Entry(Bytes),
    /// Writes for the fleet's primary.
    Forwarded(ForwardedWrites),
}

/// The result of a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Done,
    /// A record had changed, or the outcome is unknown. Another attempt may succeed at once.
    Missed,
    /// The cluster refuses the change, or the primary is away.
    Refused,
}

/// Runs `step` while the queue is locked. Returns its change; `None` if there is none.
pub(super) fn prepare(
    context: &DeliveryContext,
    id: MessageId,
    step: &mut dyn FnMut(&mut Transaction<'_>) -> ServiceResult<()>,
) -> Option<Prepared> {
    let mut seed = [0; 32];
    aws_lc_rs::rand::fill(&mut seed).ok()?;
    let queue = lock(&context.queue);
    let mut tx = Transaction::new(View::new(&queue, clock::wall()), seed).ok()?;
    step(&mut tx).ok()?;
    let Effects { seen, writes, .. } = Some(tx.finish()).filter(|effects| !effects.is_empty())?;
    if queue.is_replica() {
        let keys = seen.into_iter().map(|(key, _)| key).collect();
        return Some(Prepared::Forwarded(ForwardedWrites::new(&queue, keys, writes)));
    }
    let change = RecordsCommand { id, seen, writes, route: None, mailboxes: Vec::new(), notice: None };
    Some(Prepared::Entry(Command::Records { change: Box::new(change) }.encode().into()))
}

/// Commits a change.
pub(super) async fn commit(
    context: &DeliveryContext,
    change: Prepared,
    fence: Fence,
    deadline: Instant,
) -> Written {
    match change {
        Prepared::Forwarded(writes) => {
            match Box::pin(context.shared_settings.forward_writes(writes, deadline)).await {
                Some(true) => Written::Done,
                Some(false) => Written::Missed,
                None => Written::Refused,
            }
        }
        // A primary that may be an old copy must not part from its replicas.
        Prepared::Entry(_) if context.shared_settings.check_primary().is_err() => Written::Refused,
        Prepared::Entry(command) => {
            let proposed = context.cluster.propose(command, Bytes::new(), fence, false, deadline).await;
            match proposed.map(|done| CommandResult::decode(&done.outcome)) {
                Ok(Some(CommandResult::Recorded(_))) => Written::Done,
                Ok(Some(CommandResult::Conflict)) | Err(_) => Written::Missed,
                Ok(_) => Written::Refused,
            }
        }
    }
}
