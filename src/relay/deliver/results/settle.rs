//! Commits results: batches them for a few milliseconds, and proposes them until they commit.
//!
//! A delivery is a fact under any leader, so a deposed node still reports it through its successor.
//! The queue ignores duplicates. A crash before the commit loses the result, and the message is
//! sent again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::{COMMAND_BYTES_MAX, Cluster, Fence, ProposeError};
use holdfast_core::queue::command::{Command, RECIPIENT_BYTES_MAX, RECIPIENTS_MAX};
use holdfast_core::queue::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use holdfast_core::queue::{MessageId, Queue};
use tokio::sync::{Semaphore, mpsc};

use crate::background::Background;
use crate::clock;
use crate::maillog::MailLog;
use crate::sync::lock;

/// Time that a result waits for others to share its log entry.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// Results in one entry.
const OUTCOMES_MAX: usize = 512;
/// Entries on their way at the same time.
const PROPOSALS_MAX: usize = 8;
/// Results that wait; a worker with more waits with them.
const QUEUE_MAX: usize = 4096;
/// Longest reply that is kept of a destination, octets: with one for each recipient a message still
/// fits into its row.
const REPLY_BYTES_MAX: usize = 500;
/// Room for the rest of a row, with our fields in its prefix.
const OTHER_BYTES_MAX: usize = 32 << 10;
const _: () = assert!(
    RECIPIENT_BYTES_MAX + RECIPIENTS_MAX * (REPLY_BYTES_MAX + 32) < COMMAND_BYTES_MAX - OTHER_BYTES_MAX
);
/// Timeout of one proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Results of one message, and the notice they cause.
pub(crate) struct Settlement {
    pub(crate) outcomes: Vec<RecipientOutcome>,
    pub(crate) dsn: Option<(Dsn, Bytes)>,
    /// [`Fence::Any`] for facts, which any leader may commit. A decision counts in the term in
    /// which it was taken or not at all.
    pub(crate) fence: Fence,
}

/// A handle to the task that commits results.
#[derive(Clone)]
pub(crate) struct Settler {
    queue: mpsc::Sender<Settlement>,
    /// Recipients whose results are not yet committed: not to be tried again meanwhile.
    uncommitted: Arc<Mutex<BTreeSet<(MessageId, u16)>>>,
    /// Set by each commit.
    has_committed: Arc<AtomicBool>,
}

impl Settler {
    pub(crate) fn new(
        cluster: Cluster,
        scheduled: Arc<Mutex<Queue>>,
        log: Arc<MailLog>,
        background: &Background,
    ) -> Settler {
        let (queue, results) = mpsc::channel(QUEUE_MAX);
        let uncommitted = Arc::new(Mutex::new(BTreeSet::new()));
        let has_committed = Arc::new(AtomicBool::new(false));
        let work = gather(
            cluster,
            scheduled,
            log,
            results,
            uncommitted.clone(),
            has_committed.clone(),
            background.clone(),
        );
        tokio::spawn(background.guard("settlement", Box::pin(work)));
        Settler { queue, uncommitted, has_committed }
    }

    /// True if no final result waits, or an entry was committed since the last call.
    pub(crate) fn makes_progress(&self) -> bool {
        self.has_committed.swap(false, Ordering::Relaxed) || self.uncommitted_count() == 0
    }

    /// Queues results for their commit, and marks the final ones as uncommitted.
    pub(crate) async fn settle(&self, mut settlement: Settlement) {
        for outcome in &mut settlement.outcomes {
            cut(&mut outcome.reply);
        }
        {
            let mut uncommitted = lock(&self.uncommitted);
            uncommitted.extend(finished_recipients(&settlement.outcomes));
        }
        if self.queue.send(settlement).await.is_err() {
            tracing::error!("the settler has ended; results are lost, and mail may be sent twice");
        }
    }

    /// True while a final result of this recipient awaits its commit.
    pub(crate) fn is_uncommitted(&self, id: MessageId, recipient: u16) -> bool {
        lock(&self.uncommitted).contains(&(id, recipient))
    }

    /// Counts the final results that await their commit.
    pub(crate) fn uncommitted_count(&self) -> usize {
        lock(&self.uncommitted).len()
    }
}

/// Keeps as much of a reply as there is room for.
fn cut(reply: &mut String) {
    reply.truncate(reply.floor_char_boundary(REPLY_BYTES_MAX));
}

/// Returns the recipients with a final result. A deferred job keeps its retry time regardless of
/// the commit.
fn finished_recipients(outcomes: &[RecipientOutcome]) -> impl Iterator<Item = (MessageId, u16)> + '_ {
    outcomes
        .iter()
        .filter(|o| !matches!(o.status, DeliveryStatus::Deferred | DeliveryStatus::Delayed))
        .map(|o| (o.id, o.recipient))
}

type Uncommitted = Arc<Mutex<BTreeSet<(MessageId, u16)>>>;

async fn gather(
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    log: Arc<MailLog>,
    mut results: mpsc::Receiver<Settlement>,
    uncommitted: Uncommitted,
    has_committed: Arc<AtomicBool>,
    background: Background,
) {
    let room = Arc::new(Semaphore::new(PROPOSALS_MAX));
    while let Some(first) = results.recv().await {
        let mut outcomes = Vec::new();
        let mut alone = Vec::new();
        let mut put = |settlement: Settlement, outcomes: &mut Vec<RecipientOutcome>| {
            let Settlement { outcomes: own, dsn, fence } = settlement;
            match dsn {
                // A notice's octets are the body of its entry, so it has one of its own.
                Some((dsn, body)) => alone.push((own, Some(dsn), body, fence)),
                None if fence != Fence::Any => alone.push((own, None, Bytes::new(), fence)),
                None => outcomes.extend(own),
            }
        };
        put(first, &mut outcomes);
        let until = tokio::time::sleep(BATCH_DELAY);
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
        // A crash must not leave a settled recipient without its line.
        log.written().await;
        for (outcomes, dsn, body, fence) in alone {
            let Ok(permit) = room.clone().acquire_owned().await else { return };
            let (cluster, queue, uncommitted) = (cluster.clone(), queue.clone(), uncommitted.clone());
            let has_committed = has_committed.clone();
            let commit = async move {
                let mut names: Vec<(MessageId, u16)> = finished_recipients(&outcomes).collect();
                names.sort_unstable();
                let command: Bytes = Command::Settle { outcomes, dsn }.encode().into();
                loop {
                    let deadline = clock::after(PROPOSE_TIMEOUT);
                    let proposed =
                        cluster.propose(command.clone(), body.clone(), fence, false, deadline).await;
                    match proposed {
                        Ok(_) => break has_committed.store(true, Ordering::Relaxed),
                        Err(ProposeError::TooLarge) => {
                            // The bounds above exclude it; to try again would only stop what comes
                            // after.
                            tracing::error!(results = names.len(), "results are larger than an entry");
                            break;
                        }
                        // The current leader decides anew.
                        Err(_) if fence != Fence::Any => break,
                        Err(e) => tracing::warn!(error = %e, results = names.len(), "settling; trying again"),
                    }
                }
                {
                    let mut uncommitted = lock(&uncommitted);
                    for name in &names {
                        uncommitted.remove(name);
                    }
                }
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
            };
            tokio::spawn(background.guard("settlement", Box::pin(commit)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P1: what hosts and policies say is anything, and a row that is too long could be read by no
    /// node.
    #[test]
    fn p1_the_longest_reply_has_so_many_octets() {
        for (said, kept) in [("a", 500), ("\u{fc}", 500), ("\u{20ac}", 498), ("\u{1f4e7}", 500)] {
            let mut reply = said.repeat(1000);
            cut(&mut reply);
            assert_eq!(reply.len(), kept, "{said}");
        }
    }
}
