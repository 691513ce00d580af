//! An operator who has rejected mail delivered again, and returns it if that does not help.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Cluster, Fence};
use holdfast_core::queue::quarantine::{ITEMS_MAX, ItemId, QuarantineAct};
use holdfast_core::queue::{Command, Queue};
use holdfast_relay::receive::intake::Intake;
use tokio::time::sleep;

use super::mail::Ledger;
use super::sites::is_refused;

const PAUSE: Duration = Duration::from_secs(2);
/// Rejections of an unknown recipient after which the operator believes them.
const REJECTIONS_MAX: u32 = 3;

/// Returns the act that is due for `item`. People decide about the mail that they have released.
fn act_for(queue: &Queue, ledger: &Mutex<Ledger>, item: ItemId) -> Option<QuarantineAct> {
    let message = queue.message(item.message).filter(|it| !queue.is_stranded(it))?;
    let envelope = &message.envelope;
    let address = &envelope.recipients[usize::from(item.recipient)].address;
    let is_unknown =
        is_refused(&address.to_string()) && envelope.rejection_count(item.recipient) >= REJECTIONS_MAX;
    let number = envelope.sender.0.as_ref().and_then(|it| it.local().strip_prefix('s')?.parse().ok());
    let is_unwanted = number.is_some_and(|number| lock(ledger).hold.has_refused(number));
    let is_hopeless = (is_unknown || is_unwanted) && !envelope.has_failed_bounce(item.recipient);
    let act = if is_hopeless { QuarantineAct::Return } else { QuarantineAct::Recover };
    (envelope.is_kept(item.recipient) && address.local() != "wanted").then_some(act)
}

/// Acts whenever this node leads.
pub async fn run(cluster: Cluster, intake: Arc<Intake>, ledger: Arc<Mutex<Ledger>>) {
    loop {
        sleep(PAUSE).await;
        let Some(term) = cluster.leading() else { continue };
        for act in [QuarantineAct::Recover, QuarantineAct::Return] {
            let items = {
                let queue = intake.queue();
                let all = queue.rejected().domains().flat_map(|(_, it)| it.items());
                Vec::from_iter(
                    all.filter(|item| act_for(&queue, &ledger, *item) == Some(act)).take(ITEMS_MAX),
                )
            };
            if !items.is_empty() {
                let command = Command::Quarantine { items, act }.encode().into();
                drop(
                    cluster
                        .propose(command, Bytes::new(), Fence::Term(term), false, clock::after(PAUSE))
                        .await,
                );
            }
        }
    }
}
