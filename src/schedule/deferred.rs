//! Pure. Jobs that wait for their time, and how long those were to wait that were forgotten when routes changed. There may be millions, so some are
//! looked at in one go.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::scheduler::{DestinationId, Job};
use crate::queue::MessageId;

/// Of jobs that wait, so many are looked at in one go: others have to get at them.
const STEP: usize = 5000;

/// When a job is ready, ms, and its number among those that wait.
pub(super) type ReadyAt = (u64, u64);

/// Until when a job waits, for which destination, and how often it was put off.
#[derive(Debug)]
struct RememberedWait {
    at_ms: u64,
    key: DestinationId,
    attempts: u32,
}

/// Jobs by the time at which they are ready again.
#[derive(Debug, Default)]
pub(super) struct DeferredJobs {
    jobs: BTreeMap<ReadyAt, (DestinationId, Job)>,
    count: u64,
    /// Jobs that were forgotten, by the time at which they would have been ready; and of the rest of them, by message and recipient, when that is.
    cleared: Vec<BTreeMap<ReadyAt, (DestinationId, Job)>>,
    forgotten: BTreeMap<(MessageId, u16), Arc<RememberedWait>>,
}

impl DeferredJobs {
    pub(super) fn add(&mut self, key: &DestinationId, job: Job, at_ms: u64) {
        self.count += 1;
        self.jobs.insert((at_ms, self.count), (key.clone(), job));
    }

    /// The next job whose time has come.
    pub(super) fn next_ready(&mut self, now_ms: u64) -> Option<(DestinationId, Job)> {
        let is_ready = self.first_at_ms().is_some_and(|at| at <= now_ms);
        is_ready.then(|| self.jobs.pop_first()).flatten().map(|(_, job)| job)
    }

    /// When the first one is ready.
    pub(super) fn first_at_ms(&self) -> Option<u64> {
        self.jobs.first_key_value().map(|((at, _), _)| *at)
    }

    /// Destinations for which some wait.
    pub(super) fn keys(&self) -> BTreeSet<&DestinationId> {
        self.jobs.values().map(|(key, _)| key).collect()
    }

    /// Some of them, behind the last that was `seen`.
    pub(super) fn some(&self, seen: Option<ReadyAt>) -> impl Iterator<Item = (ReadyAt, &Job)> {
        let from = seen.map_or(Bound::Unbounded, Bound::Excluded);
        self.jobs.range((from, Bound::Unbounded)).take(STEP).map(|(at, (_, job))| (*at, job))
    }

    /// Takes one out.
    pub(super) fn take(&mut self, at: ReadyAt) -> Option<(DestinationId, Job)> {
        self.jobs.remove(&at)
    }

    /// Forgets all, but how long they were to wait, which is known once [`DeferredJobs::recall`] is through.
    pub(super) fn clear(&mut self) {
        self.cleared.push(std::mem::take(&mut self.jobs));
    }

    /// Notes until when some of the forgotten jobs were to wait; whether there are more.
    pub(super) fn recall(&mut self) -> bool {
        for _ in 0..STEP {
            let Some(all) = self.cleared.last_mut() else { return false };
            match all.pop_first() {
                Some(((at, _), (key, job))) => self.remember(&key, &job, at),
                None => drop(self.cleared.pop()),
            }
        }
        true
    }

    /// Until when a job is to wait that will be looked for.
    pub(super) fn remember(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        let wait = Arc::new(RememberedWait { at_ms, key: key.clone(), attempts: job.attempts });
        for recipient in &job.recipients {
            // What is known of it stands before what is guessed.
            self.forgotten.entry((job.id, *recipient)).or_insert_with(|| wait.clone());
        }
    }

    /// Until when a recipient was to wait for this destination, and how often it was put off; asked once.
    pub(super) fn recalled(
        &mut self,
        key: &DestinationId,
        id: MessageId,
        recipient: u16,
    ) -> Option<(u64, u32)> {
        let wait = self.forgotten.remove(&(id, recipient)).filter(|wait| wait.key == *key)?;
        Some((wait.at_ms, wait.attempts))
    }

    /// Recipients of these messages wait for nothing any more.
    pub(super) fn forget(&mut self, ids: &BTreeSet<MessageId>) {
        self.forgotten.retain(|(id, _), _| !ids.contains(id));
    }

    /// All were looked for that had been forgotten.
    pub(super) fn forget_all(&mut self) {
        self.forgotten.clear();
    }
}
