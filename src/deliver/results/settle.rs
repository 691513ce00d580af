//! Getting results committed: gathered for a few milliseconds, proposed together, and proposed again until they are.
//!
//! A result is a fact, whoever leads: a node that lost its leadership still brings what it handed off, through the next
//! leader. The queue ignores what it knows. A crash before the commit loses the result, and the message is sent again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::{COMMAND_BYTES_MAX, Cluster, Fence, ProposeError};
use tokio::sync::{Semaphore, mpsc};

use crate::clock;
use crate::queue::command::{
    Command, DeliveryStatus, Dsn, RECIPIENT_BYTES_MAX, RECIPIENTS_MAX, RecipientOutcome,
};
use crate::queue::{MessageId, Queue};
use crate::sync::lock;

/// Results wait this long for company.
const GATHER: Duration = Duration::from_millis(5);
/// Results in one entry.
const OUTCOMES_MAX: usize = 512;
/// Entries on their way at the same time.
const PROPOSALS_MAX: usize = 8;
/// Results that wait; a worker with more waits with them.
const QUEUE_MAX: usize = 4096;
/// Longest reply that is kept of a destination, octets: with one for each recipient a message still fits into its row.
const REPLY_BYTES_MAX: usize = 500;
const _: () =
    assert!(RECIPIENT_BYTES_MAX + RECIPIENTS_MAX * (REPLY_BYTES_MAX + 32) < COMMAND_BYTES_MAX - 4096);
/// One try at proposing.
const TRY: Duration = Duration::from_secs(10);

/// Results of one message, and the notice they cause.
pub(crate) struct Settlement {
    pub(crate) outcomes: Vec<RecipientOutcome>,
    pub(crate) notice: Option<(Dsn, Bytes)>,
    /// [`Fence::Any`] for facts, which any leader may commit. A decision counts in the term in which it was taken or not at all.
    pub(crate) fence: Fence,
}

/// Where results go. Clones share it.
#[derive(Clone)]
pub(crate) struct Settler {
    queue: mpsc::Sender<Settlement>,
    /// Recipients whose results are not yet committed: not to be tried again meanwhile.
    uncommitted: Arc<Mutex<BTreeSet<(MessageId, u16)>>>,
}

impl Settler {
    pub(crate) fn new(cluster: Cluster, scheduled: Arc<Mutex<Queue>>) -> Settler {
        let (queue, results) = mpsc::channel(QUEUE_MAX);
        let under_way = Arc::new(Mutex::new(BTreeSet::new()));
        tokio::spawn(gather(cluster, scheduled, results, under_way.clone()));
        Settler { queue, uncommitted: under_way }
    }

    /// Brings results under way.
    pub(crate) async fn settle(&self, mut settlement: Settlement) {
        for outcome in &mut settlement.outcomes {
            cut(&mut outcome.reply);
        }
        {
            let mut under_way = lock(&self.uncommitted);
            under_way.extend(final_ones(&settlement.outcomes));
        }
        if self.queue.send(settlement).await.is_err() {
            tracing::error!("the settler has ended; results are lost, and mail may be sent twice");
        }
    }

    /// Whether a result that ends this recipient's story is not yet committed.
    pub(crate) fn is_under_way(&self, id: MessageId, recipient: u16) -> bool {
        lock(&self.uncommitted).contains(&(id, recipient))
    }

    /// How many results are not yet committed.
    pub(crate) fn count(&self) -> usize {
        lock(&self.uncommitted).len()
    }
}

/// Keeps as much of a reply as there is room for.
fn cut(reply: &mut String) {
    reply.truncate(reply.floor_char_boundary(REPLY_BYTES_MAX));
}

/// Recipients whose story the outcomes end. To be put off ends nothing: the job waits for its time, whatever is committed when.
fn final_ones(outcomes: &[RecipientOutcome]) -> impl Iterator<Item = (MessageId, u16)> + '_ {
    outcomes
        .iter()
        .filter(|o| !matches!(o.fate, DeliveryStatus::Deferred | DeliveryStatus::Delayed))
        .map(|o| (o.id, o.recipient))
}

type UnderWay = Arc<Mutex<BTreeSet<(MessageId, u16)>>>;

async fn gather(
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    mut results: mpsc::Receiver<Settlement>,
    under_way: UnderWay,
) {
    let room = Arc::new(Semaphore::new(PROPOSALS_MAX));
    while let Some(first) = results.recv().await {
        let mut outcomes = Vec::new();
        let mut alone = Vec::new();
        let mut put = |settlement: Settlement, outcomes: &mut Vec<RecipientOutcome>| {
            let Settlement { outcomes: own, notice, fence } = settlement;
            match notice {
                // A notice's octets are the body of its entry, so it has one of its own.
                Some((notice, octets)) => alone.push((own, Some(notice), octets, fence)),
                None if fence != Fence::Any => alone.push((own, None, Bytes::new(), fence)),
                None => outcomes.extend(own),
            }
        };
        put(first, &mut outcomes);
        let until = tokio::time::sleep(GATHER);
        tokio::pin!(until);
        while outcomes.len() < OUTCOMES_MAX {
            tokio::select! {
                biased;
                more = results.recv() => match more {
                    Some(more) => put(more, &mut outcomes),
                    None => break,
                },
                () = &mut until => break,
            }
        }
        if !outcomes.is_empty() {
            alone.push((outcomes, None, Bytes::new(), Fence::Any));
        }
        for (outcomes, notice, octets, fence) in alone {
            let Ok(permit) = room.clone().acquire_owned().await else { return };
            let (cluster, queue, under_way) = (cluster.clone(), queue.clone(), under_way.clone());
            tokio::spawn(async move {
                let mut names: Vec<(MessageId, u16)> = final_ones(&outcomes).collect();
                names.sort_unstable();
                let command: Bytes = Command::Settle { outcomes, notice }.encode().into();
                loop {
                    let deadline = clock::after(TRY);
                    let proposed =
                        cluster.propose(command.clone(), octets.clone(), fence, false, deadline).await;
                    match proposed {
                        Ok(_) => break,
                        Err(ProposeError::TooLarge) => {
                            // The bounds above exclude it; to try again would only stop what comes after.
                            tracing::error!(results = names.len(), "results are larger than an entry");
                            break;
                        }
                        // Whoever leads now decides anew.
                        Err(_) if fence != Fence::Any => break,
                        Err(e) => tracing::warn!(error = %e, results = names.len(), "settling; trying again"),
                    }
                }
                let is_open = |name: &(MessageId, u16)| names.binary_search(name).is_err();
                lock(&under_way).retain(is_open);
                if fence != Fence::Any {
                    // A decision that was not committed leaves recipients that nobody tries.
                    let mut queue = lock(&queue);
                    names.chunk_by(|one, next| one.0 == next.0).for_each(|of_one| {
                        queue.reschedule(
                            of_one[0].0,
                            of_one.iter().map(|(_, recipient)| *recipient).collect(),
                        );
                    });
                }
                drop(permit);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P1: what hosts and policies say is anything, and a row that is too long could be read by no node.
    #[test]
    fn p1_the_longest_reply_has_so_many_octets() {
        for (said, kept) in [("a", 500), ("\u{fc}", 500), ("\u{20ac}", 498), ("\u{1f4e7}", 500)] {
            let mut reply = said.repeat(1000);
            cut(&mut reply);
            assert_eq!(reply.len(), kept, "{said}");
        }
    }
}
