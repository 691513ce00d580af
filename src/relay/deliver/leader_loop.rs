//! The loop of one term as leader: follows the queue, starts workers, and advances cluster time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Bytes, Fence};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::message::ClusterTime;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::context::DeliveryContext;
use super::hand_over::InheritedClaims;
use super::job_board::{JobBoard, Unplaced};
use super::leader_actions::dsn_upkeep::{drop_excess_backscatter, send_delay_notices};
use super::leader_actions::expire::Expiry;
use super::leader_actions::give_up::GiveUp;
use super::leadership::Leadership;
use super::pulse::Pulse;
use super::results::record::Results;
use super::route_shares::RouteShares;
use super::worker::Workers;

/// Interval at which the leader advances cluster time.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Time allowed for committing a tick.
const TICK_TIMEOUT: Duration = Duration::from_secs(5);
/// Shortest sleep before the scheduler's next deadline.
const SLEEP_MIN_MS: u64 = 10;

/// The loop's state.
pub(crate) struct LeaderLoop<'a> {
    context: &'a Arc<DeliveryContext>,
    jobs: &'a JobBoard,
    results: &'a Results,
    workers: &'a Arc<Workers>,
    leadership: &'a Arc<Leadership>,
    expiry: Expiry<'a>,
    unplaced: Unplaced,
    /// Cluster time at `started`.
    time_base: ClusterTime,
    started: Instant,
}

impl<'a> LeaderLoop<'a> {
    pub(crate) fn new(
        context: &'a Arc<DeliveryContext>,
        jobs: &'a JobBoard,
        results: &'a Results,
        workers: &'a Arc<Workers>,
        leadership: &'a Arc<Leadership>,
    ) -> LeaderLoop<'a> {
        let (time_base, started) = (lock(&context.queue).now(), clock::now());
        let expiry = Expiry::new(context, jobs, results, leadership);
        let unplaced = Unplaced::new();
        LeaderLoop { context, jobs, results, workers, leadership, expiry, unplaced, time_base, started }
    }

    /// Runs until this node no longer leads in the term.
    pub(crate) async fn run(mut self, retry_requests: &watch::Sender<BTreeSet<MessageId>>, pulse: &Pulse) {
        let cluster = &self.context.cluster;
        let leadership = self.leadership;
        lock(&self.context.queue).forget_withdrawals_before(leadership.term);
        lock(&self.context.queue).begin_change_feed();
        let mut applied = cluster.applied();
        let mut ticks = tokio::time::interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut placement = cluster.placement_watch();
        let mut retry = retry_requests.subscribe();
        retry.mark_changed(); // Requests from just before this term count too.
        let mut shares = RouteShares::new(self.context);
        let mut inherited = InheritedClaims::default();
        while cluster.leading() == Some(leadership.term) {
            inherited.follow(self.context, self.jobs);
            self.jobs.apply_changes(leadership, &mut self.unplaced);
            self.jobs.schedule_placed(leadership, &mut self.unplaced);
            let is_scanning = self.jobs.scan_queue(leadership, &mut self.unplaced).await;
            let now_ms = self.context.now_ms();
            let next_division = shares.update(self.context, leadership).unwrap_or(Duration::MAX);
            self.workers.start_due(leadership, now_ms);
            let pause = if is_scanning {
                Duration::ZERO
            } else {
                self.until_next_deadline(now_ms).min(next_division)
            };
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { break },
                () = placement.changed() => {}
                () = leadership.wake.notified() => {}
                // Requests wait until the scheduler has all jobs.
                changed = retry.changed(), if !is_scanning => if changed.is_ok() {
                    self.retry_now(retry_requests).await;
                },
                () = tokio::time::sleep(pause) => {}
                _ = ticks.tick() => {
                    if self.results.are_being_committed() {
                        pulse.beat_if_applied(*cluster.applied().borrow());
                    }
                    self.tick().await;
                }
            }
        }
        self.jobs.apply_changes(leadership, &mut self.unplaced);
        leadership.ended.send_replace(true);
        inherited.release(self.context, self.jobs);
    }

    fn until_next_deadline(&self, now_ms: u64) -> Duration {
        let Some(at_ms) = lock(&self.leadership.scheduler).wakes_at_ms(now_ms) else { return TICK_INTERVAL };
        Duration::from_millis(at_ms.saturating_sub(self.context.now_ms()).max(SLEEP_MIN_MS))
    }

    /// Takes the operator's retry requests and puts their jobs first.
    async fn retry_now(&self, requests: &watch::Sender<BTreeSet<MessageId>>) {
        let mut ids = BTreeSet::new();
        requests.send_if_modified(|requested| {
            ids = std::mem::take(requested);
            false
        });
        self.leadership.end_waits(&ids).await;
        lock(&self.leadership.scheduler).prioritize(&ids, self.context.now_ms());
        self.leadership.job_signal.notify_all();
    }

    /// Advances cluster time and does the periodic work.
    async fn tick(&mut self) {
        let context = self.context;
        let leadership = self.leadership;
        let now = self.cluster_time();
        self.propose_tick(now);
        self.expiry.run(now).await;
        GiveUp { context, jobs: self.jobs, results: self.results, term: leadership.term }.returning().await;
        send_delay_notices(context, self.results, leadership, now).await;
        drop_excess_backscatter(context, self.jobs, self.results, leadership).await;
        let mut scheduler = lock(&leadership.scheduler);
        scheduler.set_limits(context.config.get().settings.limits);
        scheduler.drop_idle_destinations(context.now_ms(), &mut lock(&leadership.next_hops));
    }

    /// Returns cluster time, which follows the leader's monotonic clock and never the wall clock.
    fn cluster_time(&mut self) -> ClusterTime {
        let (committed, elapsed) = (lock(&self.context.queue).now(), clock::now() - self.started);
        if committed.0 > self.time_base.0 + elapsed.as_millis() as u64 {
            // Time has jumped, because the cluster has joined a fleet.
            self.time_base = committed;
            self.started = clock::now();
        }
        let elapsed_ms = clock::now().duration_since(self.started).as_millis() as u64;
        ClusterTime(self.time_base.0 + elapsed_ms)
    }

    fn propose_tick(&self, now: ClusterTime) {
        let context = self.context.clone();
        let fence = Fence::Term(self.leadership.term);
        tokio::spawn(async move {
            let command = Command::Tick { now }.encode();
            let deadline = clock::after(TICK_TIMEOUT);
            // A failure is harmless, because the next tick follows.
            drop(context.cluster.propose(command.into(), Bytes::new(), fence, false, deadline).await);
        });
    }
}
