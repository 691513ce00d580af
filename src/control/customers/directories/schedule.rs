//! The primary's leader starts the runs that are due, and discards those that are outdated.
//!
//! A customer has at most one run. Runs that may take long fill only a part of the [`RUNS_MAX`]
//! places:
//!
//! | runs that nobody has asked for | at most |
//! | --- | --- |
//! | all | [`SCHEDULED_MAX`] |
//! | after a failure | [`AFTER_FAILURE_MAX`] |
//! | of large directories | [`LARGE_MAX`] |
//!
//! Each run reads in a process of up to 96 MiB. One that needs more starts again with 1 GiB, as a
//! large directory (over 10,000 addresses) does at once. [`LARGE_READERS_MAX`] bounds those.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, ChildTask, IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::directory::runs::Runs;
use holdfast_tenancy::directory::settings::Directory;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{CustomerId, ServiceResult, Timestamp, View};
use tokio::sync::Semaphore;

use super::report::Job;
use crate::customers::context::Service;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause before a run that could not be stored is repeated.
const REPEAT_PAUSE: Duration = Duration::from_secs(5);
/// Most readings of large directories at once.
const LARGE_READERS_MAX: usize = 4;
/// Most runs, including those that wait for a reader or for their second reading.
const RUNS_MAX: usize = 96;
const SCHEDULED_MAX: usize = 80;
const AFTER_FAILURE_MAX: usize = 40;
const LARGE_MAX: usize = 16;

/// The kind of a run, which decides on its places.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Requested,
    Ordinary,
    AfterFailure,
    Large,
}

impl Class {
    fn of(runs: &Runs) -> Class {
        match runs.request {
            Some(_) => Class::Requested,
            None if runs.failures > 0 => Class::AfterFailure,
            None if runs.is_large() => Class::Large,
            None => Class::Ordinary,
        }
    }

    /// True if such a run may start beside those that are `running`, counted by class.
    fn has_room(self, running: [usize; 4]) -> bool {
        let all: usize = running.iter().sum();
        let own_max = [RUNS_MAX, SCHEDULED_MAX, AFTER_FAILURE_MAX, LARGE_MAX][self as usize];
        all < RUNS_MAX
            && running[self as usize] < own_max
            && (self == Class::Requested || all - running[Class::Requested as usize] < SCHEDULED_MAX)
    }
}

/// The time and the class of a run. A requested run has the time 0, and so comes first.
type Start = (Timestamp, Class);

/// Returns the next run of a customer's directories: of those that are due, one that was asked for.
fn next_run(view: &View<'_>, customer: &CustomerId) -> ServiceResult<Option<(Start, Job)>> {
    let mut all = Vec::new();
    for directory in view.all(&Directory::prefix(customer))? {
        let runs = Runs::load(view, &directory)?;
        let is_confirmed = Feed::of(view, &directory)?.iter().any(|feed| feed.is_confirmed);
        let at = runs.request.as_ref().map(|_| Timestamp(0)).or(runs.next_at(&directory, is_confirmed));
        all.extend(at.map(|at| ((at, Class::of(&runs)), Job { directory, runs })));
    }
    Ok(all.into_iter().min_by_key(|(start, job)| (*start, job.runs.request.as_ref().map(|it| it.at))))
}

/// The next run of each customer, which follows the changes of records.
#[derive(Default)]
struct Schedule {
    seen: SeenChanges,
    starts: BTreeMap<CustomerId, Start>,
    /// The customers whose records must be read again.
    stale: BTreeSet<CustomerId>,
}

impl Schedule {
    fn note_changes(&mut self, view: &View<'_>) {
        let kinds = [Kind::Directory, Kind::DirectoryRuns, Kind::Feed];
        let names = view.changed(&mut self.seen, &kinds).unwrap_or_else(|| {
            self.stale.extend(self.starts.keys().cloned());
            view.names(&Directory::all())
        });
        self.stale.extend(names.iter().filter_map(|name| CustomerId::parse(name.split('/').next()?)));
    }

    /// Lists the customers with a due run: those that people wait for, then the longest due.
    fn due(&self, now: Timestamp) -> Vec<(Start, &CustomerId)> {
        let all = self.starts.iter().filter(|(_, (at, _))| *at <= now);
        let mut due = Vec::from_iter(all.map(|(customer, start)| (*start, customer)));
        due.sort();
        due
    }
}

impl Service {
    /// Runs directories whenever this node leads the primary. Never ends.
    pub(crate) async fn sync_directories(self: Arc<Self>, own: BackgroundJob) {
        let mut running = BTreeMap::<CustomerId, (Job, ChildTask)>::new();
        let readers = Arc::new(Semaphore::new(LARGE_READERS_MAX));
        let mut schedule = Schedule::default();
        let mut watch = own.watch(&[Topic::Role, Topic::Settings], POLL_INTERVAL);
        loop {
            watch.rest(if running.is_empty() { IDLE_PAUSE } else { POLL_INTERVAL }).await;
            if !own.leads() {
                (running, schedule) = Default::default();
                continue;
            }
            running.retain(|_, (_, task)| !task.is_finished());
            for customer in self.update_schedule(&mut schedule, &own).await {
                let is_over = |(job, _): &(Job, _)| self.read(|view| job.require_current(view)).is_err();
                if running.get(&customer).is_some_and(is_over) {
                    running.remove(&customer);
                }
            }
            let now = Timestamp::from(clock::wall());
            let mut counts = [0; 4];
            running.values().for_each(|(job, _)| counts[Class::of(&job.runs) as usize] += 1);
            for ((_, class), customer) in schedule.due(now) {
                if class.has_room(counts)
                    && !running.contains_key(customer)
                    && let Ok(Some(((at, _), job))) = self.read(|view| next_run(view, customer))
                    && at <= now
                {
                    counts[class as usize] += 1;
                    let run = Box::pin(self.clone().run_or_pause(job.clone(), readers.clone()));
                    running.insert(customer.clone(), (job, own.start_child(run)));
                }
            }
        }
    }

    /// Reads the customers whose directories have changed, and returns them.
    async fn update_schedule(&self, schedule: &mut Schedule, own: &BackgroundJob) -> BTreeSet<CustomerId> {
        self.view(|view| schedule.note_changes(view));
        let changed = std::mem::take(&mut schedule.stale);
        for customer in &changed {
            schedule.starts.remove(customer);
            // One lock for each, because Raft waits for the queue.
            match self.read(|view| next_run(view, customer)) {
                Ok(next) => schedule.starts.extend(next.map(|(start, _)| (customer.clone(), start))),
                Err(why) => {
                    own.note(&why);
                    schedule.stale.insert(customer.clone());
                }
            }
            tokio::task::yield_now().await;
        }
        changed
    }

    async fn run_or_pause(self: Arc<Self>, job: Job, readers: Arc<Semaphore>) {
        if let Err(why) = self.run_directory(&job, &readers).await {
            tracing::info!(directory = %job.directory.id, "a directory's run will be repeated: {why}");
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }
}

#[cfg(test)]
#[test]
fn slow_classes_of_runs_leave_places_for_the_others() {
    use Class::{AfterFailure, Large, Ordinary, Requested};
    let with_room = |running| [Requested, Ordinary, AfterFailure, Large].map(|it| it.has_room(running));
    assert_eq!(with_room([0, 0, AFTER_FAILURE_MAX, LARGE_MAX]), [true, true, false, false]);
    assert_eq!(with_room([9, SCHEDULED_MAX - 1, 0, 0]), [true; 4]);
    assert_eq!(with_room([0, SCHEDULED_MAX, 0, 0]), [true, false, false, false]);
    assert_eq!(with_room([RUNS_MAX - 1, 1, 0, 0]), [false; 4]);
}
