//! Runs a node's lasting loops by name, and knows which of them are failing or overdue.
//!
//! | started by | after a panic | after a return | if it hangs |
//! | --- | --- | --- | --- |
//! | [`Background::start`] | starts again | starts again, unless finished | is overdue |
//! | [`Background::vital`] | the process ends | the process ends | is overdue |
//! | [`Background::guard`] | the process ends | nothing | nothing |
//! | [`Background::contain`] | is failing until mended | nothing | nothing |
//!
//! Locks ignore poison, so a restarted job finds shared state as the panic left it. A job that
//! cannot bear that is vital. A job that hangs is not canceled, because it may be amid a change.
//!
//! Vital jobs include the scheduling of deliveries, the SMTP listeners, hand-overs and the sending
//! of copies. The process then ends with status 4, and systemd restarts it. A delivery connection
//! that panics stops nothing else, but its message waits for the next leader, and `delivery_worker`
//! is failing until `holdfast cluster transfer`.
//!
//! A log store ends at any panic. It is failing if a round of fetching takes an hour, or a round of
//! maintenance 12 hours.

mod health;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use holdfast_cluster::clock::Grid;
use holdfast_cluster::{Cluster, Term};
use holdfast_core::queue::Queue;
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use crate::clock;
use crate::sync::lock;
use health::{JobHealth, TRANSIENT_SPAN_S};
use watch::{Rounds, Watches};

pub use health::JobState;
pub use watch::{IDLE_PAUSE, Topic, Watch};

/// Longest time between two rests of a job.
pub const ROUND_MAX: Duration = Duration::from_secs(3600);

/// A job's future. It is boxed, so that the code around it is compiled once.
pub type JobFuture = BoxFuture<'static, ()>;
/// Ends the process for the given reason.
pub type EndProcess = Arc<dyn Fn(&str) + Send + Sync>;
type LeaderTest = Box<dyn Fn(RunsOn) -> Option<Term> + Send + Sync>;

/// What a failed step means for its job.
#[derive(Clone, Copy, Debug)]
pub enum Outlook {
    /// Repeating the step will not help, so the job is failing.
    Lasts,
    /// It usually passes, and is a fault only if it stays.
    Passes,
    /// It is never the job's fault, because `status` names its cause, such as a missing quorum.
    NamedElsewhere,
}

/// The error of a job's step. The crates above this one define such errors.
pub trait StepError: Display {
    /// Tells what the error means for the job.
    fn outlook(&self) -> Outlook;
}

/// The node on which a job has work. Its loop runs on the others too, and only rests there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsOn {
    /// Each node.
    Node,
    /// The cluster's leader.
    Leader,
    /// The leader of the cluster that decides the settings.
    Primary,
}

/// The background jobs of one node. Clones share them.
#[derive(Clone)]
pub struct Background(Arc<Shared>);

struct Shared {
    end: EndProcess,
    leader_test: OnceLock<LeaderTest>,
    /// Seconds for which the process has run. A pause of any length counts as one.
    awake_s: AtomicU64,
    /// For each name its counts, and the jobs that run under it.
    names: Mutex<BTreeMap<&'static str, Named>>,
    grid: Grid,
    watches: Arc<Watches>,
}

#[derive(Default)]
struct Named {
    errors: u64,
    panics: u64,
    running: Vec<Weak<Mutex<JobHealth>>>,
}

impl Background {
    /// Creates an empty set. Call it within the runtime.
    pub fn new(end: EndProcess) -> Background {
        let grid = Grid::new(clock::now());
        let background = Background(Arc::new(Shared {
            end,
            leader_test: OnceLock::new(),
            awake_s: AtomicU64::new(0),
            names: Mutex::default(),
            grid,
            watches: Arc::default(),
        }));
        tokio::spawn(keep_time(Arc::downgrade(&background.0), grid));
        background
    }

    /// Announces each later change of the role in `cluster`, and of the state in `queue`.
    pub fn follow(&self, cluster: &Cluster, queue: &Mutex<Queue>) {
        let watches = self.0.watches.clone();
        lock(queue).set_observer(Box::new(move |part| watches.announce(part.into())));
        let watches = self.0.watches.clone();
        let mut role = cluster.role_watch();
        let announce = async move {
            loop {
                role.changed().await;
                watches.announce(Topic::Role);
            }
        };
        spawn_work(self.guard("role_changes", Box::pin(announce)));
    }

    /// Wakes the loops that watch `topic`. Call it after the change.
    pub fn announce(&self, topic: Topic) {
        self.0.watches.announce(topic);
    }

    /// Like [`BackgroundJob::watch`], for a loop whose rounds have no limit.
    pub fn watch(&self, topics: &[Topic], spacing: Duration) -> Watch {
        self.0.watches.add(topics, spacing, self.0.grid)
    }

    /// Like [`BackgroundJob::rest`], for a loop whose rounds have no limit.
    pub async fn rest(&self, pause: Duration) {
        self.0.grid.sleep(pause).await;
    }

    /// Returns the time at which a rest of `pause` would end.
    pub fn deadline(&self, pause: Duration) -> Instant {
        self.0.grid.after(pause)
    }

    /// Sets the test behind [`BackgroundJob::leading`]. Until then no job leads.
    pub fn set_leader_test(&self, test: LeaderTest) {
        drop(self.0.leader_test.set(test));
    }

    /// Starts `run` with a clone of `state`, and again after each panic.
    pub fn start<S: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        runs_on: RunsOn,
        state: &S,
        run: impl Fn(S, BackgroundJob) -> F + Send + 'static,
    ) {
        spawn_work(self.restarting(name, runs_on, state, run));
    }

    /// Returns the future behind [`Background::start`]. Dropping it ends the job and its problems.
    pub fn restarting<S: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        runs_on: RunsOn,
        state: &S,
        run: impl Fn(S, BackgroundJob) -> F + Send + 'static,
    ) -> JobFuture {
        let state = state.clone();
        self.register(name, runs_on).repeat(Box::new(move |job| Box::pin(run(state.clone(), job))))
    }

    /// Wraps an endless loop whose restart would be unsafe for mail.
    pub fn vital(&self, name: &'static str, work: JobFuture) -> JobFuture {
        let job = self.register(name, RunsOn::Node);
        Box::pin(async move {
            let how = job.attempt(work).await;
            job.background.end_process(name, how);
        })
    }

    /// Wraps vital work that may wait forever, or end, as a listener does.
    pub fn guard(&self, name: &'static str, work: JobFuture) -> JobFuture {
        let background = self.clone();
        Box::pin(async move {
            if panics(work).await {
                background.end_process(name, "panicked");
            }
        })
    }

    /// Wraps work that reads what strangers send, whose panic must not end one node after the other.
    /// After a panic `name` is failing until `mended`, when other work has taken over.
    pub fn contain(&self, name: &'static str, work: JobFuture, mended: JobFuture) -> JobFuture {
        let background = self.clone();
        Box::pin(async move {
            if panics(work).await {
                let job = background.register(name, RunsOn::Node);
                job.health().is_broken = true;
                lock(&background.0.names).entry(name).or_default().panics += 1;
                mended.await;
            }
        })
    }

    /// Ends the process, because the job `name` has stopped.
    pub fn end_process(&self, name: &str, how: &str) {
        (self.0.end)(&format!("the background job {name} {how}"));
    }

    /// Adds a job that the caller runs itself. It counts until its last handle is dropped.
    pub fn register(&self, name: &'static str, runs_on: RunsOn) -> BackgroundJob {
        let health = Arc::default();
        let mut names = lock(&self.0.names);
        let running = &mut names.entry(name).or_default().running;
        running.retain(|other| other.strong_count() > 0);
        running.push(Arc::downgrade(&health));
        BackgroundJob { background: self.clone(), name, runs_on, health }
    }

    /// Returns the state of every job that was ever started.
    pub fn states(&self) -> Vec<(&'static str, JobState)> {
        let now_s = self.now_s();
        let state_of = |named: &Named| {
            let mut state = JobState { errors: named.errors, panics: named.panics, ..JobState::default() };
            for health in named.running.iter().filter_map(Weak::upgrade) {
                let health = lock(&health);
                state.failing |= health.is_failing(now_s);
                state.overdue |= health.is_overdue(now_s);
            }
            state
        };
        lock(&self.0.names).iter().map(|(name, named)| (*name, state_of(named))).collect()
    }

    /// Words the problem of each job that is failing or overdue.
    pub fn problems(&self) -> Vec<String> {
        self.states().iter().filter_map(|(name, state)| state.problem(name)).collect()
    }

    fn now_s(&self) -> u64 {
        self.0.awake_s.load(Ordering::Relaxed)
    }
}

/// The handle by which a job's loop tells how it fares.
#[derive(Clone)]
pub struct BackgroundJob {
    background: Background,
    name: &'static str,
    runs_on: RunsOn,
    health: Arc<Mutex<JobHealth>>,
}

impl Rounds for BackgroundJob {
    fn end_round(&self) {
        self.health().end_round();
    }

    fn begin_next_round(&self) {
        self.begin_round(ROUND_MAX);
    }
}

impl BackgroundJob {
    /// Returns the term if this node leads; for [`RunsOn::Primary`], only in the primary.
    pub fn leading(&self) -> Option<Term> {
        let term = self.background.0.leader_test.get().and_then(|test| test(self.runs_on));
        if self.runs_on != RunsOn::Node {
            self.health().note_leading(term.is_some());
        }
        term
    }

    /// True if [`BackgroundJob::leading`] has a term.
    pub fn leads(&self) -> bool {
        self.leading().is_some()
    }

    /// Sleeps for up to `pause` between two rounds: see [`Grid::after`]. The next must end within
    /// [`ROUND_MAX`].
    ///
    /// A loop whose round may wait for another datacenter uses [`Background::rest`] instead.
    pub async fn rest(&self, pause: Duration) {
        self.rest_until(self.background.deadline(pause)).await;
    }

    /// Like [`BackgroundJob::rest`], for a deadline that must not be rounded.
    pub async fn rest_until(&self, deadline: Instant) {
        self.health().end_round();
        sleep_until(deadline.into()).await;
        self.begin_round(ROUND_MAX);
    }

    /// Returns a watch whose rests a change of `topics` ends too, about once in `spacing` at most.
    pub fn watch(&self, topics: &[Topic], spacing: Duration) -> Watch {
        let mut watch = self.background.watch(topics, spacing);
        watch.job = Some(Box::new(self.clone()));
        watch
    }

    /// Begins a round that is overdue after `limit`.
    pub fn begin_round(&self, limit: Duration) {
        self.health().begin_round(self.background.now_s(), limit.as_secs());
    }

    /// Waits for work, which is never overdue.
    pub async fn wait_for(&self, work: &tokio::sync::Notify) {
        self.health().is_idle = true;
        work.notified().await;
        self.begin_round(ROUND_MAX);
        self.health().is_idle = false;
    }

    /// Notes a fault of our own in a step that the next round repeats.
    pub fn fail(&self, why: &dyn Display) {
        self.fail_until(why, Duration::ZERO);
    }

    /// Notes a fault of our own in a step that is repeated within `retry`.
    pub fn fail_until(&self, why: &dyn Display, retry: Duration) {
        lock(&self.background.0.names).entry(self.name).or_default().errors += 1;
        let is_first = self.health().errors.note(self.background.now_s(), retry.as_secs());
        if is_first {
            tracing::warn!(job = self.name, "a background job has failed: {why}");
        }
    }

    /// Notes the error of a step that the next round repeats.
    pub fn note(&self, error: &dyn StepError) {
        self.note_until(error, Duration::ZERO);
    }

    /// Notes the error of a step that is repeated within `retry`.
    pub fn note_until(&self, error: &dyn StepError, retry: Duration) {
        let is_fault = match error.outlook() {
            Outlook::Lasts => true,
            Outlook::NamedElsewhere => false,
            Outlook::Passes => {
                let mut health = self.health();
                health.transient.note(self.background.now_s(), retry.as_secs());
                health.transient.have_lasted(TRANSIENT_SPAN_S)
            }
        };
        if is_fault {
            self.fail_until(error, retry);
        }
    }

    /// Allows the job to return.
    pub fn finish(&self) {
        self.health().is_finished = true;
    }

    /// True if an earlier run has panicked.
    pub fn is_restarted(&self) -> bool {
        self.health().has_panicked()
    }

    /// Starts a task whose panic counts as the job's. It then ends only after the job's pause.
    pub fn start_child(&self, work: JobFuture) -> ChildTask {
        let job = self.clone();
        ChildTask(spawn_work(Box::pin(async move {
            if panics(work).await {
                job.pause_after("panicked").await;
            }
        })))
    }

    fn health(&self) -> MutexGuard<'_, JobHealth> {
        lock(&self.health)
    }

    fn repeat(self, run: Box<dyn Fn(BackgroundJob) -> JobFuture + Send>) -> JobFuture {
        Box::pin(async move {
            loop {
                let work = run(self.clone());
                let how = self.attempt(work).await;
                if self.health().is_finished {
                    return;
                }
                self.pause_after(how).await;
            }
        })
    }

    /// Runs `work`, and words how it ended.
    async fn attempt(&self, mut work: JobFuture) -> &'static str {
        let watched = poll_fn(move |context| {
            self.health().woken_s = Some(self.background.now_s());
            work.as_mut().poll(context)
        });
        if panics(Box::pin(watched)).await { "panicked" } else { "returned" }
    }

    async fn pause_after(&self, how: &str) {
        lock(&self.background.0.names).entry(self.name).or_default().panics += 1;
        let pause_s = self.health().note_panic(self.background.now_s());
        tracing::error!(job = self.name, pause_s, "a background job {how}, and starts again");
        sleep(Duration::from_secs(pause_s)).await;
    }
}

/// A task that ends when this is dropped, so that a restarted job does not run it twice.
pub struct ChildTask(JoinHandle<()>);

impl ChildTask {
    /// True if it has ended.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for ChildTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn spawn_work(work: JobFuture) -> JoinHandle<()> {
    tokio::spawn(work)
}

async fn panics(work: BoxFuture<'_, ()>) -> bool {
    AssertUnwindSafe(work).catch_unwind().await.is_err()
}

/// Counts the seconds, and logs each job that turns bad or well.
async fn keep_time(shared: Weak<Shared>, grid: Grid) {
    let mut bad = BTreeSet::new();
    loop {
        grid.sleep(Duration::from_secs(1)).await;
        let Some(background) = shared.upgrade().map(Background) else { return };
        background.0.awake_s.fetch_add(1, Ordering::Relaxed);
        for (job, JobState { failing, overdue, .. }) in background.states() {
            match failing || overdue {
                true if bad.insert(job) => {
                    tracing::error!(job, failing, overdue, "a background job does not work")
                }
                false if bad.remove(job) => tracing::info!(job, "a background job works again"),
                _ => {}
            }
        }
    }
}
