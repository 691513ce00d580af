//! Makes the log entry with which delivery changes the panel's records.

use holdfast_cluster::Bytes;
use holdfast_core::queue::record_change::RecordsCommand;
use holdfast_core::queue::{Command, MessageId};

use crate::clock;
use crate::deliver::context::DeliveryContext;
use crate::sync::lock;
use crate::tenancy::{Effects, ServiceResult, Transaction, View};

/// Runs `step` while the queue is locked. Returns the encoded change; `None` if there is none.
pub(super) fn command(
    context: &DeliveryContext,
    id: MessageId,
    step: &mut dyn FnMut(&mut Transaction<'_>) -> ServiceResult<()>,
) -> Option<Bytes> {
    let mut seed = [0; 32];
    aws_lc_rs::rand::fill(&mut seed).ok()?;
    let queue = lock(&context.queue);
    let mut tx = Transaction::new(View::new(&queue, clock::wall()), seed).ok()?;
    step(&mut tx).ok()?;
    let Effects { seen, writes, .. } = Some(tx.finish()).filter(|effects| !effects.is_empty())?;
    let change = RecordsCommand { id, seen, writes, route: None, mailboxes: Vec::new(), notice: None };
    Some(Command::Records { change: Box::new(change) }.encode().into())
}
