//! Commits results: batches them for a few milliseconds, and proposes them until they commit.
//! A batch for which a connection waits goes as soon as no other is under way.
//!
//! A delivery is a fact under any leader, so a deposed node still reports it through its successor.
//! The queue ignores duplicates. A crash before the commit loses the result, and the message is
//! sent again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{COMMAND_BYTES_MAX, Cluster, Fence, ProposeError};
use holdfast_core::queue::command::{Command, RECIPIENT_BYTES_MAX, RECIPIENTS_MAX};
use holdfast_core::queue::settlement::{DeliveryStatus, Dsn, REPLY_BYTES_MAX, RecipientOutcome};
use holdfast_core::queue::{MessageId, Queue};
use holdfast_events::maillog::MailLog;
use tokio::sync::{Semaphore, mpsc};

use crate::deliver::in_flight::{FinalDot, InFlight};

/// Time that a result waits for others to share its log entry.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// Results in one entry.
const OUTCOMES_MAX: usize = 512;
/// Entries on their way at the same time.
const PROPOSALS_MAX: usize = 8;
/// Results that wait; a worker with more waits with them.
const QUEUE_MAX: usize = 4096;
/// Room for the rest of a row, with our fields in its prefix.
const OTHER_BYTES_MAX: usize = 32 << 10;
const _: () = assert!(
    RECIPIENT_BYTES_MAX + RECIPIENTS_MAX * (REPLY_BYTES_MAX + 80) < COMMAND_BYTES_MAX - OTHER_BYTES_MAX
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
    /// The dot that these results answer.
    pub(crate) final_dot: Option<Arc<FinalDot>>,
}

/// The content of one log entry.
struct Entry {
    outcomes: Vec<RecipientOutcome>,
    dsn: Option<(Dsn, Bytes)>,
    fence: Fence,
    final_dots: Vec<Arc<FinalDot>>,
}

impl From<Settlement> for Entry {
    fn from(Settlement { outcomes, dsn, fence, final_dot }: Settlement) -> Entry {
        Entry { outcomes, dsn, fence, final_dots: Vec::from_iter(final_dot) }
    }
}

/// What the settler's task shares with its handles.
struct Shared {
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    /// Recipients whose results are not yet committed: not to be tried again meanwhile.
    uncommitted: Mutex<BTreeSet<(MessageId, u16)>>,
    /// Set by each commit.
    has_committed: AtomicBool,
}

/// A handle to the task that commits results.
#[derive(Clone)]
pub(crate) struct Settler {
    queue: mpsc::Sender<Settlement>,
    shared: Arc<Shared>,
}

impl Settler {
    pub(crate) fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        log: Arc<MailLog>,
        in_flight: Arc<InFlight>,
        background: &Background,
    ) -> Settler {
        let (sender, results) = mpsc::channel(QUEUE_MAX);
        let shared = Arc::new(Shared {
            cluster,
            queue,
            uncommitted: Mutex::default(),
            has_committed: AtomicBool::new(false),
        });
        let work = gather(shared.clone(), log, results, in_flight, background.clone());
        tokio::spawn(background.guard("settlement", Box::pin(work)));
        Settler { queue: sender, shared }
    }

    /// True if no final result waits, or an entry was committed since the last call.
    pub(crate) fn makes_progress(&self) -> bool {
        self.shared.has_committed.swap(false, Ordering::Relaxed) || self.uncommitted_count() == 0
    }

    /// Queues results for their commit, and marks the final ones as uncommitted.
    pub(crate) async fn settle(&self, mut settlement: Settlement) {
        for outcome in &mut settlement.outcomes {
            cut(&mut outcome.reply);
        }
        // They are marked before the wait below, because the worker releases them once this returns.
        {
            let mut uncommitted = lock(&self.shared.uncommitted);
            uncommitted.extend(finished_recipients(&settlement.outcomes));
        }
        if self.queue.send(settlement).await.is_err() {
            tracing::error!("the settler has ended; results are lost, and mail may be sent twice");
        }
    }

    /// True while a final result of this recipient awaits its commit.
    pub(crate) fn is_uncommitted(&self, id: MessageId, recipient: u16) -> bool {
        lock(&self.shared.uncommitted).contains(&(id, recipient))
    }

    /// Counts the final results that await their commit.
    pub(crate) fn uncommitted_count(&self) -> usize {
        lock(&self.shared.uncommitted).len()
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

async fn gather(
    shared: Arc<Shared>,
    log: Arc<MailLog>,
    mut results: mpsc::Receiver<Settlement>,
    in_flight: Arc<InFlight>,
    background: Background,
) {
    let room = Arc::new(Semaphore::new(PROPOSALS_MAX));
    while let Some(first) = results.recv().await {
        let is_due = async {
            in_flight.commit_awaited().await;
            drop(room.acquire_many(PROPOSALS_MAX as u32).await);
        };
        let entries = batch(first, &mut results, tokio::time::timeout(BATCH_DELAY, is_due)).await;
        // A crash must not leave a settled recipient without its line.
        log.written().await;
        for entry in entries {
            let Ok(permit) = room.clone().acquire_owned().await else { return };
            let shared = shared.clone();
            let work = async move {
                commit(&shared, entry).await;
                drop(permit);
            };
            tokio::spawn(background.guard("settlement", Box::pin(work)));
        }
    }
}

/// Makes entries of `first` and of the results that come until `end`.
async fn batch(first: Settlement, results: &mut mpsc::Receiver<Settlement>, end: impl Future) -> Vec<Entry> {
    let mut end = std::pin::pin!(end);
    let mut common = Entry { outcomes: Vec::new(), dsn: None, fence: Fence::Any, final_dots: Vec::new() };
    let mut entries = Vec::new();
    let mut next = Some(first);
    while let Some(settlement) = next {
        // A notice is the body of its entry, so it needs one of its own.
        if settlement.dsn.is_some() || settlement.fence != Fence::Any {
            entries.push(settlement.into());
        } else {
            common.outcomes.extend(settlement.outcomes);
            common.final_dots.extend(settlement.final_dot);
        }
        if common.outcomes.len() >= OUTCOMES_MAX {
            break;
        }
        next = tokio::select! {
            biased;
            more = results.recv() => more,
            _ = &mut end => None,
        };
    }
    entries.extend(Some(common).filter(|entry| !entry.outcomes.is_empty()));
    entries
}

/// Proposes an entry until it is committed, or its term has ended.
async fn commit(shared: &Shared, entry: Entry) {
    let Entry { outcomes, dsn, fence, final_dots } = entry;
    let mut names: Vec<(MessageId, u16)> = finished_recipients(&outcomes).collect();
    names.sort_unstable();
    let (dsn, body) = dsn.unzip();
    let body = body.unwrap_or_default();
    assert_eq!(dsn.is_some(), !body.is_empty(), "the entry's body is the DSN");
    let command: Bytes = Command::Settle { outcomes, dsn }.encode().into();
    loop {
        let deadline = clock::after(PROPOSE_TIMEOUT);
        match shared.cluster.propose(command.clone(), body.clone(), fence, false, deadline).await {
            Ok(_) => break shared.has_committed.store(true, Ordering::Relaxed),
            Err(ProposeError::TooLarge) => {
                // The bounds above exclude it; to try again would only stop what comes after.
                tracing::error!(results = names.len(), "results are larger than an entry");
                break;
            }
            // The current leader decides anew.
            Err(_) if fence != Fence::Any => break,
            Err(e) => tracing::warn!(error = %e, results = names.len(), "settling; trying again"),
        }
    }
    {
        let mut uncommitted = lock(&shared.uncommitted);
        for name in &names {
            uncommitted.remove(name);
        }
    }
    // Only now may the connections send further dots. That bounds the duplicates of a crash (P4).
    drop(final_dots);
    if fence != Fence::Any {
        // A decision that was not committed leaves recipients that nobody tries.
        let mut queue = lock(&shared.queue);
        for of_one in names.chunk_by(|one, next| one.0 == next.0) {
            queue.reschedule(of_one[0].0, of_one.iter().map(|(_, recipient)| *recipient).collect());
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
