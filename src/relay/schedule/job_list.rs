//! Pure. Jobs in the order of their turns. All but those at the ends are packed.

use std::collections::{BTreeSet, VecDeque};

use holdfast_core::queue::MessageId;
use holdfast_storage::packed::Page;

use super::job::{Job, Parties};

/// Jobs in a page.
const PAGE_JOBS: usize = if cfg!(test) { 3 } else { 256 };

/// One recipient of a packed job.
#[derive(Clone, Copy, Debug)]
struct JobRow {
    id: MessageId,
    recipient: u16,
    attempts: u32,
    parties: Parties,
    /// True if the row before belongs to the same job.
    continues: bool,
}

holdfast_storage::columns!(JobRow {
    id: MessageId,
    recipient: u16,
    attempts: u32,
    parties: Parties,
    continues: bool
});

/// Some jobs, and what a search needs to skip them.
#[derive(Debug)]
struct JobPage {
    rows: Page<JobRow>,
    jobs: usize,
    lowest: MessageId,
    highest: MessageId,
    /// The parties of one job, if all have the same sender.
    sole_sender: Option<Parties>,
}

impl JobPage {
    /// Packs `jobs`, each of which has a recipient.
    fn of(jobs: &[Job]) -> Option<JobPage> {
        let mut rows = Vec::with_capacity(jobs.len());
        for &Job { id, ref recipients, attempts, parties } in jobs {
            let row = |(n, &recipient)| JobRow { id, recipient, attempts, parties, continues: n > 0 };
            rows.extend(recipients.iter().enumerate().map(row));
        }
        let first = jobs.first()?.parties;
        let ids = || jobs.iter().map(|job| job.id);
        Some(JobPage {
            rows: Page::of(&rows),
            jobs: jobs.len(),
            lowest: ids().min()?,
            highest: ids().max()?,
            sole_sender: jobs.iter().all(|job| job.parties.sender == first.sender).then_some(first),
        })
    }

    fn unpack(&self) -> Vec<Job> {
        let mut jobs: Vec<Job> = Vec::with_capacity(self.jobs);
        for JobRow { id, recipient, attempts, parties, continues } in self.rows.iter() {
            match jobs.last_mut().filter(|_| continues) {
                Some(job) => job.recipients.push(recipient),
                None => jobs.push(Job { id, recipients: vec![recipient], attempts, parties }),
            }
        }
        jobs
    }

    fn may_have_any(&self, ids: &BTreeSet<MessageId>) -> bool {
        ids.range(self.lowest..=self.highest).next().is_some()
    }
}

/// A queue of jobs.
#[derive(Debug, Default)]
pub(super) struct JobList {
    front: VecDeque<Job>,
    middle: VecDeque<JobPage>,
    back: Vec<Job>,
    len: usize,
}

impl JobList {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn clear(&mut self) {
        *self = JobList::default();
    }

    pub(super) fn push_front(&mut self, job: Job) {
        self.len += usize::from(!job.recipients.is_empty());
        if !job.recipients.is_empty() {
            self.front.push_front(job);
        }
    }

    pub(super) fn push_back(&mut self, job: Job) {
        if job.recipients.is_empty() {
            return;
        }
        if self.len == self.front.len() && self.len < PAGE_JOBS {
            self.front.push_back(job);
        } else {
            self.back.push(job);
        }
        self.len += 1;
        if self.back.len() == PAGE_JOBS {
            self.pack_back();
        }
    }

    fn pack_back(&mut self) {
        self.middle.extend(JobPage::of(&std::mem::take(&mut self.back)));
    }

    fn push_page(&mut self, page: JobPage) {
        self.pack_back();
        self.len += page.jobs;
        self.middle.push_back(page);
    }

    pub(super) fn pop_front(&mut self) -> Option<Job> {
        if self.front.is_empty() {
            let next = self.middle.pop_front().map(|page| page.unpack());
            self.front = next.unwrap_or_else(|| std::mem::take(&mut self.back)).into();
        }
        self.front.pop_front().inspect(|_| self.len -= 1)
    }

    /// Moves all of `other` to the end.
    pub(super) fn append(&mut self, other: JobList) {
        other.front.into_iter().for_each(|job| self.push_back(job));
        other.middle.into_iter().for_each(|page| self.push_page(page));
        other.back.into_iter().for_each(|job| self.push_back(job));
    }

    /// True if a job belongs to one of `ids`.
    pub(super) fn has_any(&self, ids: &BTreeSet<MessageId>) -> bool {
        let mut pages = self.middle.iter().filter(|page| page.may_have_any(ids));
        self.front.iter().chain(&self.back).any(|job| ids.contains(&job.id))
            || pages.any(|page| page.rows.iter().any(|row| ids.contains(&row.id)))
    }

    /// Takes out the jobs of `ids`.
    pub(super) fn take_of(&mut self, ids: &BTreeSet<MessageId>) -> JobList {
        self.take_if(&|job| ids.contains(&job.id), &|page| (!page.may_have_any(ids)).then_some(false))
    }

    /// Takes out the jobs whose parties `is_taken` selects. It may look at the sender alone if
    /// `by_sender` is set, which saves unpacking most pages.
    pub(super) fn take_by_parties(&mut self, is_taken: &dyn Fn(Parties) -> bool, by_sender: bool) -> JobList {
        self.take_if(&|job| is_taken(job.parties), &|page| {
            page.sole_sender.filter(|_| by_sender).map(is_taken)
        })
    }

    /// Takes out the jobs that `is_taken` selects. `whole` may answer for all jobs of a page.
    fn take_if(
        &mut self,
        is_taken: &dyn Fn(&Job) -> bool,
        whole: &dyn Fn(&JobPage) -> Option<bool>,
    ) -> JobList {
        let JobList { front, middle, back, .. } = std::mem::take(self);
        let mut lists: [JobList; 2] = Default::default();
        let sort = |lists: &mut [JobList; 2], jobs: Vec<Job>| {
            jobs.into_iter().for_each(|job| lists[usize::from(is_taken(&job))].push_back(job));
        };
        sort(&mut lists, front.into());
        for page in middle {
            match whole(&page) {
                Some(is_taken) => lists[usize::from(is_taken)].push_page(page),
                None => sort(&mut lists, page.unpack()),
            }
        }
        sort(&mut lists, back);
        let taken;
        [*self, taken] = lists;
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn drain(mut list: JobList) -> Vec<Job> {
        std::iter::from_fn(|| list.pop_front()).collect()
    }

    proptest! {
            #[test]
            fn a_job_list_behaves_like_a_plain_queue(steps in prop::collection::vec((0..12u8, 0..20u16), 0..200)) {
                let mut list = JobList::default();
    let mut plain = VecDeque::new();
                for (number, (step, n)) in (0..).zip(steps) {
                    let parties = Parties { sender: n / 15, recipient: n };
                    let job = Job { id: MessageId(n.into()), recipients: (n..=n + n % 3).collect(), attempts: number, parties };
                    match step {
                        0..7 => drop((list.push_back(job.clone()), plain.push_back(job))),
                        7 => drop((list.push_front(job.clone()), plain.push_front(job))),
                        8 | 9 => prop_assert_eq!(list.pop_front(), plain.pop_front()),
                        _ => {
                            let ids = BTreeSet::from([job.id]);
                            prop_assert_eq!(list.has_any(&ids), plain.iter().any(|other| other.id == job.id));
                            let is_taken = |other: &Job| match step {
                                10 => other.id == job.id,
                                _ => other.parties.sender == parties.sender,
                            };
                            let taken = match step {
                                10 => list.take_of(&ids),
                                _ => list.take_by_parties(&|other| other.sender == parties.sender, true),
                            };
                            list.append(taken);
                            plain.make_contiguous().sort_by_key(is_taken);
                        }
                    }
                    prop_assert_eq!(list.len(), plain.len());
                }
                prop_assert_eq!(drain(list), Vec::from(plain));
            }
        }
}
