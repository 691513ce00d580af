//! The primary's leader starts the runs that are due, and discards those that are outdated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_relay::background::{BackgroundJob, ChildTask};
use holdfast_relay::tenancy::directory::runs::Runs;
use holdfast_relay::tenancy::directory::settings::Directory;
use holdfast_relay::tenancy::kind::Kind;
use holdfast_relay::tenancy::{CustomerId, ServiceResult, View};
use tokio::sync::Semaphore;

use super::info::standing;
use super::report::Job;
use crate::customers::context::Service;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Polls after which the schedule is read although no record has changed.
const POLLS_PER_LOOK: u64 = 20;
/// Pause before a run that could not be stored is repeated.
const REPEAT_PAUSE: Duration = Duration::from_secs(5);
/// Most readings at once. Each customer has at most one run, so that its slow servers hold up nobody.
const READERS_MAX: usize = 4;
/// Most runs, including those that wait for a reader or for their second reading.
const RUNS_MAX: usize = 64;

/// Returns the last log entry that wrote any directory or run. Decodes nothing.
fn last_change(view: &View<'_>) -> ServiceResult<Option<u64>> {
    let of_kind =
        |kind: Kind| view.queue().records().range(&kind.key(""), None).map(|(_, it)| it.changed_by.0).max();
    Ok(of_kind(Kind::Directory).max(of_kind(Kind::DirectoryRuns)))
}

impl Service {
    /// Runs directories whenever this node leads the primary. Never ends.
    pub(crate) async fn sync_directories(self: Arc<Self>, own: BackgroundJob) {
        let mut running = BTreeMap::<CustomerId, (Job, ChildTask)>::new();
        let (readers, mut seen) = (Arc::new(Semaphore::new(READERS_MAX)), None);
        for poll in 0_u64.. {
            own.rest(POLL_INTERVAL).await;
            let leads = own.leads();
            let is_over = |job: &Job| !leads || self.read(|view| job.require_current(view)).is_err();
            for (_, (_, task)) in running.extract_if(.., |_, (job, task)| task.is_finished() || is_over(job))
            {
                drop(task);
                seen = None;
            }
            let changed = self.read(last_change).ok().flatten().filter(|_| leads);
            let is_same = std::mem::replace(&mut seen, changed) == changed;
            if changed.is_none() || is_same && !poll.is_multiple_of(POLLS_PER_LOOK) {
                continue;
            }
            for job in self.due_jobs(&own).await {
                if running.len() < RUNS_MAX && !running.contains_key(&job.directory.customer) {
                    let task =
                        own.start_child(Box::pin(self.clone().run_or_pause(job.clone(), readers.clone())));
                    running.insert(job.directory.customer.clone(), (job, task));
                }
            }
        }
    }

    /// Lists the runs that are due: those that people wait for, then the longest due.
    async fn due_jobs(&self, own: &BackgroundJob) -> Vec<Job> {
        let mut jobs = Vec::new();
        for name in self.read(|view| Ok(view.names(&Directory::all()))).unwrap_or_default() {
            // One lock for each, because Raft waits for the queue.
            let due = self.read(|view| match view.get(&Directory::all().key(&name))? {
                Some(directory) if standing(view, &directory)?.1 => {
                    Ok(Some(Job { runs: Runs::load(view, &directory)?, directory }))
                }
                _ => Ok(None),
            });
            if let Err(why) = &due {
                own.note_until(why, POLL_INTERVAL * POLLS_PER_LOOK as u32);
            }
            jobs.extend(due.ok().flatten());
            tokio::task::yield_now().await;
        }
        jobs.sort_by_key(|job| (job.runs.request.is_none(), job.runs.next_at(&job.directory, true)));
        jobs
    }

    async fn run_or_pause(self: Arc<Self>, job: Job, readers: Arc<Semaphore>) {
        if let Err(why) = self.run_directory(&job, &readers).await {
            tracing::info!(directory = %job.directory.id, "a directory's run will be repeated: {why}");
            tokio::time::sleep(REPEAT_PAUSE).await;
        }
    }
}
