//! Pure. Jobs that wait for their retry time, and the retry times of jobs cleared by a route
//! change. There may be millions, so they are packed, and no operation visits them all at once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use holdfast_core::queue::MessageId;
use holdfast_storage::packed::PackedMap;

use super::job::{DestinationId, Job, Parties};

/// Jobs searched under one lock of the scheduler.
const PAGE_JOBS: usize = 5000;

/// Tells the jobs of one message apart, and sorts jobs by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadyAt {
    at_ms: u64,
    id: MessageId,
    first_recipient: u16,
    /// A number from [`Names`].
    destination: u32,
}

holdfast_storage::columns!(ReadyAt { at_ms: u64, id: MessageId, first_recipient: u16, destination: u32 });

/// One recipient's share of a deferred job.
#[derive(Clone, Copy, Debug)]
struct Wait {
    at_ms: u64,
    first_recipient: u16,
    destination: u32,
    attempts: u32,
    parties: Parties,
}

holdfast_storage::columns!(Wait {
    at_ms: u64,
    first_recipient: u16,
    destination: u32,
    attempts: u32,
    parties: Parties
});

impl Wait {
    fn of(job: &Job, destination: u32, at_ms: u64) -> Wait {
        let first_recipient = job.recipients.first().copied().unwrap_or_default();
        Wait { at_ms, first_recipient, destination, attempts: job.attempts, parties: job.parties }
    }

    fn ready_at(self, id: MessageId) -> ReadyAt {
        ReadyAt {
            at_ms: self.at_ms,
            id,
            first_recipient: self.first_recipient,
            destination: self.destination,
        }
    }
}

/// Waits by message and recipient.
type Waits = PackedMap<(MessageId, u16), Wait>;

fn waits_of(waits: &Waits, id: MessageId) -> impl Iterator<Item = (u16, Wait)> {
    let own = waits.iter_from(Bound::Included((id, 0))).take_while(move |((other, _), _)| *other == id);
    own.map(|((_, recipient), wait)| (recipient, wait))
}

/// Destinations with the time of their first retry, once that is found.
pub(crate) type FirstRetries = BTreeMap<DestinationId, Option<u64>>;

/// Numbers for the destinations that waits refer to.
#[derive(Debug, Default)]
struct Names {
    numbers: BTreeMap<DestinationId, u32>,
    /// Each number's destination, and its count of waits.
    used: BTreeMap<u32, (DestinationId, usize)>,
    next: u32,
}

impl Names {
    /// Returns the number of `key`, and counts `waits` more for it.
    fn acquire(&mut self, key: &DestinationId, waits: usize) -> u32 {
        let number = self.numbers.get(key).copied().unwrap_or_else(|| {
            while self.used.contains_key(&self.next) {
                self.next = self.next.wrapping_add(1);
            }
            self.numbers.insert(key.clone(), self.next);
            self.next
        });
        self.used.entry(number).or_insert_with(|| (key.clone(), 0)).1 += waits;
        number
    }

    /// Counts `wait` no more.
    fn release(&mut self, wait: Option<Wait>) {
        let Some(Wait { destination, .. }) = wait else { return };
        let Some((key, waits)) = self.used.get_mut(&destination) else { return };
        *waits -= 1;
        if *waits == 0 {
            self.numbers.remove(key);
            self.used.remove(&destination);
        }
    }

    fn get(&self, number: u32) -> Option<&DestinationId> {
        self.used.get(&number).map(|(key, _)| key)
    }
}

/// Jobs by the time at which they are ready again.
#[derive(Debug, Default)]
pub(super) struct DeferredJobs {
    /// A recipient that is deferred twice keeps the later decision.
    waits: Waits,
    /// The jobs of `waits`. One may have lost all its recipients to another.
    by_time: PackedMap<ReadyAt, ()>,
    /// Waits that a queue scan has yet to reach.
    remembered: Waits,
    names: Names,
}

impl DeferredJobs {
    pub(super) fn add(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        if job.recipients.is_empty() {
            return;
        }
        let wait = Wait::of(job, self.names.acquire(key, job.recipients.len()), at_ms);
        for recipient in &job.recipients {
            self.names.release(self.waits.insert((job.id, *recipient), wait));
        }
        self.by_time.insert(wait.ready_at(job.id), ());
    }

    /// The next job whose time has come.
    pub(super) fn next_ready(&mut self, now_ms: u64) -> Option<(DestinationId, Job)> {
        loop {
            let (first, ()) = self.by_time.iter().next().filter(|(first, ())| first.at_ms <= now_ms)?;
            if let Some(job) = self.take(first) {
                return Some(job);
            }
        }
    }

    /// When the first one is ready.
    pub(super) fn first_at_ms(&self) -> Option<u64> {
        self.by_time.iter().next().map(|(first, ())| first.at_ms)
    }

    /// Returns the time at which the last job of message `id` is ready.
    pub(super) fn last_at_ms(&self, id: MessageId) -> Option<u64> {
        waits_of(&self.waits, id).map(|(_, wait)| wait.at_ms).max()
    }

    /// True if a job or a remembered time waits for `key`.
    pub(super) fn waits_for(&self, key: &DestinationId) -> bool {
        self.names.numbers.contains_key(key)
    }

    /// Notes the first retry time of each destination in `wanted` that the page after `cursor` has.
    /// Returns the next cursor; `None` at the end.
    pub(super) fn find_first(&self, wanted: &mut FirstRetries, cursor: Option<ReadyAt>) -> Option<ReadyAt> {
        let mut last = None;
        for (job, ()) in self.by_time.after(cursor).take(PAGE_JOBS) {
            if let Some(first) = self.names.get(job.destination).and_then(|key| wanted.get_mut(key)) {
                first.get_or_insert(job.at_ms);
            }
            last = Some(job);
        }
        last
    }

    /// Takes out the jobs of `keys` in the page after `cursor`, and moves the cursor; to `None` at
    /// the end.
    pub(super) fn take_page_of(
        &mut self,
        keys: &BTreeSet<DestinationId>,
        cursor: &mut Option<ReadyAt>,
    ) -> Vec<(DestinationId, Job)> {
        let numbers: BTreeSet<u32> =
            keys.iter().filter_map(|key| self.names.numbers.get(key).copied()).collect();
        let length = if numbers.is_empty() { 0 } else { PAGE_JOBS };
        let page: Vec<ReadyAt> = self.by_time.after(*cursor).take(length).map(|(job, ())| job).collect();
        *cursor = page.get(PAGE_JOBS - 1).copied();
        page.into_iter()
            .filter(|job| numbers.contains(&job.destination))
            .filter_map(|job| self.take(job))
            .collect()
    }

    /// Takes out the jobs of message `id`.
    pub(super) fn take_of(&mut self, id: MessageId) -> Vec<(DestinationId, Job)> {
        let jobs: BTreeSet<ReadyAt> = waits_of(&self.waits, id).map(|(_, wait)| wait.ready_at(id)).collect();
        jobs.into_iter().filter_map(|job| self.take(job)).collect()
    }

    fn take(&mut self, job: ReadyAt) -> Option<(DestinationId, Job)> {
        self.by_time.remove(&job);
        let id = job.id;
        let (recipients, waits): (Vec<u16>, Vec<Wait>) =
            waits_of(&self.waits, id).filter(|(_, wait)| wait.ready_at(id) == job).unzip();
        let Wait { attempts, parties, .. } = *waits.first()?;
        let key = self.names.get(job.destination)?.clone();
        for recipient in &recipients {
            self.names.release(self.waits.remove(&(id, *recipient)));
        }
        Some((key, Job { id, recipients, attempts, parties }))
    }

    /// Clears all jobs, and remembers their retry times.
    pub(super) fn clear(&mut self) {
        self.by_time = PackedMap::default();
        let earlier = std::mem::replace(&mut self.remembered, std::mem::take(&mut self.waits));
        for (recipient, wait) in earlier.iter() {
            self.names.release(self.remembered.insert(recipient, wait));
        }
    }

    /// Remembers that `job` waits until `at_ms`, for the queue scan.
    pub(super) fn remember(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        for recipient in &job.recipients {
            // A known time takes precedence over a later estimate.
            if !self.remembered.contains_key(&(job.id, *recipient)) {
                let wait = Wait::of(job, self.names.acquire(key, 1), at_ms);
                self.remembered.insert((job.id, *recipient), wait);
            }
        }
    }

    pub(super) fn remembers_any(&self) -> bool {
        !self.remembered.is_empty()
    }

    /// Removes a recipient's retry time and deferral count, and returns them if they were for
    /// `key`.
    pub(super) fn take_wait(
        &mut self,
        key: &DestinationId,
        id: MessageId,
        recipient: u16,
    ) -> Option<(u64, u32)> {
        let wait = self.remembered.remove(&(id, recipient))?;
        let is_for_key = self.names.get(wait.destination) == Some(key);
        self.names.release(Some(wait));
        is_for_key.then_some((wait.at_ms, wait.attempts))
    }

    /// Forgets the remembered retry times of message `id`.
    pub(super) fn forget(&mut self, id: MessageId) {
        for (recipient, _) in Vec::from_iter(waits_of(&self.remembered, id)) {
            self.names.release(self.remembered.remove(&(id, recipient)));
        }
    }

    /// Forgets all remembered retry times.
    pub(super) fn forget_all(&mut self) {
        std::mem::take(&mut self.remembered).iter().for_each(|(_, wait)| self.names.release(Some(wait)));
    }
}
