//! Answers the other clusters' calls about settings. Any node may, from the state that it has
//! applied.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, Primacy};
use holdfast_core::queue::record_change::{RecordWrite, RecordsCommand};
use holdfast_core::queue::service_state::StatePart;
use holdfast_core::queue::shared_settings::position::Position;
use holdfast_core::queue::{Command, MessageId, Queue};

use super::confirm::{HOLD_MAX, value_digest};
use super::messages::{Answer, Ask, LAST_CHANGES_PER_STEP};
use super::roles;
use super::state::OpenCopy;
use super::state::SharedSettings;

/// Bytes of changes at which an answer ends. Its last change may exceed them.
const CHANGES_BYTES: usize = 512 << 10;
/// Parts of a full copy in one answer.
const PARTS_PER_ANSWER: usize = 4;
/// Time after which a full copy that nobody asks for is dropped.
const COPY_IDLE_MAX: Duration = Duration::from_secs(30);
/// Time for a replica's records to be committed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
const RESTORING: &str = "it is being restored";

/// True if the change at `position` is here, and every later primary will have it.
///
/// A successor asks for this cluster's position only after the closing, which ends the second part.
fn is_safe(queue: &Queue, position: Position) -> bool {
    let history = queue.settings_journal().history();
    history.includes(position)
        && history.head().map(|head| head.primacy) == queue.fleet().and_then(roles::ruling)
}

impl SharedSettings {
    /// Answers a call of `cluster`. `id` is fresh, for the case that it writes.
    pub(super) async fn answer(
        &self,
        cluster: ClusterNumber,
        ask: Ask,
        id: MessageId,
    ) -> Result<Answer, String> {
        match ask {
            Ask::Changes { after, waits } => self.changes_after(after, waits).await,
            Ask::Head => Ok(Answer::Head(lock(&self.queue).settings_journal().head())),
            Ask::Copy => self.open_copy(cluster),
            Ask::LastChanges { copy } => self.next_last_changes(cluster, copy),
            Ask::Parts { copy, number } => self.next_parts(cluster, copy, number),
            Ask::Confirm(position) => {
                let has_it = self.wait_for_queue(clock::after(HOLD_MAX), &|it| is_safe(it, position)).await;
                has_it.then_some(Answer::Confirmed).ok_or_else(|| "it lacks the change".into())
            }
            Ask::FinalHead(former) => self.final_head(former).await,
            Ask::Write { seen, writes } => self.write_for_replica(id, seen, writes).await,
        }
    }

    async fn changes_after(&self, after: Position, waits: bool) -> Result<Answer, String> {
        if waits {
            let has_news = |queue: &Queue| queue.settings_journal().head() != Some(after);
            self.wait_for_queue(clock::after(HOLD_MAX), &has_news).await;
        }
        let queue = lock(&self.queue);
        let journal = queue.settings_journal();
        let changes = journal.after(after, queue.now(), CHANGES_BYTES);
        if queue.is_restoring() {
            Err(RESTORING.into())
        } else {
            Ok(changes.map_or(Answer::Head(journal.head()), Answer::Changes))
        }
    }

    async fn final_head(&self, former: Primacy) -> Result<Answer, String> {
        let is_closed = |queue: &Queue| queue.fleet().and_then(roles::ruling) != Some(former);
        if self.wait_for_queue(clock::after(HOLD_MAX), &is_closed).await {
            Ok(Answer::Head(lock(&self.queue).settings_journal().head()))
        } else {
            Err("it has not closed the primary's epoch yet".into())
        }
    }

    fn open_copy(&self, cluster: ClusterNumber) -> Result<Answer, String> {
        let (history, items, last_changes) = {
            let queue = lock(&self.queue);
            if queue.is_restoring() {
                return Err(RESTORING.into());
            }
            (queue.settings_journal().history().clone(), queue.shared_settings(), queue.last_changes())
        };
        history.head().ok_or("it is taking a full copy itself")?;
        let id = u64::from(clock::random()) << 32 | u64::from(clock::random());
        lock(&self.copies)
            .insert(cluster, OpenCopy { id, number: 0, items, last_changes, asked_at: clock::now() });
        Ok(Answer::Copy { copy: id, node: self.cluster.id(), history })
    }

    fn next_last_changes(&self, cluster: ClusterNumber, id: u64) -> Result<Answer, String> {
        let mut copies = lock(&self.copies);
        let copy =
            copies.get_mut(&cluster).filter(|it| it.id == id).ok_or("it no longer holds the full copy")?;
        copy.asked_at = clock::now();
        let rest = copy.last_changes.len().saturating_sub(LAST_CHANGES_PER_STEP);
        Ok(Answer::LastChanges(copy.last_changes.split_off(rest)))
    }

    fn next_parts(&self, cluster: ClusterNumber, id: u64, number: u64) -> Result<Answer, String> {
        let mut copies = lock(&self.copies);
        let copy = copies.get_mut(&cluster).filter(|copy| (copy.id, copy.number) == (id, number));
        let copy = copy.ok_or("it no longer holds the full copy")?;
        copy.number = number + 1;
        copy.asked_at = clock::now();
        let parts =
            Vec::from_iter(std::iter::from_fn(|| StatePart::take(&mut copy.items)).take(PARTS_PER_ANSWER));
        if parts.is_empty() {
            copies.remove(&cluster);
        }
        Ok(Answer::Parts(parts))
    }

    /// Drops the full copies whose callers have gone.
    pub(super) fn drop_idle_copies(&self) {
        lock(&self.copies).retain(|_, copy| clock::now() < copy.asked_at + COPY_IDLE_MAX);
    }

    async fn write_for_replica(
        &self,
        id: MessageId,
        seen: Vec<(String, Option<Vec<u8>>)>,
        writes: Vec<RecordWrite>,
    ) -> Result<Answer, String> {
        self.check_primary().map_err(|why| why.to_string())?;
        let seen = {
            let queue = lock(&self.queue);
            if seen.iter().any(|(key, digest)| value_digest(&queue, key) != *digest) {
                return Ok(Answer::Conflict);
            }
            seen.into_iter().map(|(key, _)| (key.clone(), queue.records().version(&key))).collect()
        };
        let change = RecordsCommand { id, seen, writes, route: None, mailboxes: Vec::new(), notice: None };
        let command = Command::Records { change: Box::new(change) }.encode().into();
        let deadline = clock::after(WRITE_TIMEOUT);
        let proposed = self.cluster.propose(command, Bytes::new(), Fence::Any, false, deadline).await;
        match CommandResult::decode(&proposed.map_err(|why| why.to_string())?.outcome) {
            Some(CommandResult::Recorded(_)) => {
                self.wait_for_queue(deadline, &|queue| queue.change_result(id).is_some()).await;
                lock(&self.queue)
                    .settings_journal()
                    .head()
                    .map(Answer::Written)
                    .ok_or_else(|| RESTORING.into())
            }
            Some(CommandResult::Conflict) => Ok(Answer::Conflict),
            result => Err(format!("not done: {result:?}")),
        }
    }
}
