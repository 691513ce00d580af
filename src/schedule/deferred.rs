//! Pure. Jobs that wait for their retry time, and the retry times of jobs cleared by a route
//! change.
//!
//! There may be millions, so long operations work in pages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::job::{DestinationId, Job};
use crate::queue::MessageId;

/// Jobs handled under one lock of the scheduler.
const PAGE_JOBS: usize = 5000;

/// A job's retry time in milliseconds, and a sequence number.
pub(super) type ReadyAt = (u64, u64);

/// Destinations with the time of their first retry, once that is found.
pub(crate) type FirstRetries = BTreeMap<DestinationId, Option<u64>>;

/// The retry time, destination and deferral count of a cleared job.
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
    /// Cleared jobs that are not yet indexed in `remembered` by message and recipient.
    cleared: Vec<BTreeMap<ReadyAt, (DestinationId, Job)>>,
    remembered: BTreeMap<(MessageId, u16), Arc<RememberedWait>>,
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

    /// Returns the page of jobs after `cursor`.
    pub(super) fn page(&self, cursor: Option<ReadyAt>) -> impl Iterator<Item = (ReadyAt, &Job)> {
        let from = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        self.jobs.range((from, Bound::Unbounded)).take(PAGE_JOBS).map(|(at, (_, job))| (*at, job))
    }

    /// Notes the first retry time of each destination in `wanted` that the page after `cursor` has.
    /// Returns the next cursor; `None` at the end.
    pub(super) fn find_first(&self, wanted: &mut FirstRetries, cursor: Option<ReadyAt>) -> Option<ReadyAt> {
        let from = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (at, (key, _)) in self.jobs.range((from, Bound::Unbounded)).take(PAGE_JOBS) {
            if let Some(first) = wanted.get_mut(key) {
                first.get_or_insert(at.0);
            }
            last = Some(*at);
        }
        last
    }

    /// Takes one out.
    pub(super) fn take(&mut self, at: ReadyAt) -> Option<(DestinationId, Job)> {
        self.jobs.remove(&at)
    }

    /// Clears all jobs. Their retry times are available once [`DeferredJobs::index_cleared`] has
    /// finished.
    pub(super) fn clear(&mut self) {
        self.cleared.push(std::mem::take(&mut self.jobs));
    }

    /// Remembers the retry times of one page of cleared jobs. Returns true if more may remain.
    pub(super) fn index_cleared(&mut self) -> bool {
        for _ in 0..PAGE_JOBS {
            let Some(all) = self.cleared.last_mut() else { return false };
            match all.pop_first() {
                Some(((at, _), (key, job))) => self.remember(&key, &job, at),
                None => drop(self.cleared.pop()),
            }
        }
        true
    }

    /// Remembers that `job` waits until `at_ms`, for the queue scan.
    pub(super) fn remember(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        let wait = Arc::new(RememberedWait { at_ms, key: key.clone(), attempts: job.attempts });
        for recipient in &job.recipients {
            // A known time takes precedence over a later estimate.
            self.remembered.entry((job.id, *recipient)).or_insert_with(|| wait.clone());
        }
    }

    /// Removes a recipient's retry time and deferral count, and returns them if they were for
    /// `key`.
    pub(super) fn take_wait(
        &mut self,
        key: &DestinationId,
        id: MessageId,
        recipient: u16,
    ) -> Option<(u64, u32)> {
        let wait = self.remembered.remove(&(id, recipient)).filter(|wait| wait.key == *key)?;
        Some((wait.at_ms, wait.attempts))
    }

    /// Recipients of these messages wait for nothing any more.
    pub(super) fn forget(&mut self, ids: &BTreeSet<MessageId>) {
        self.remembered.retain(|(id, _), _| !ids.contains(id));
    }

    /// Forgets all remembered retry times.
    pub(super) fn forget_all(&mut self) {
        self.remembered.clear();
    }
}
