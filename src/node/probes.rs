//! Looks at each kind of this node's work once a second, and tells its [`Health`] what fails.
//!
//! | work | fails while | when the node is idle |
//! | --- | --- | --- |
//! | `Sync` | a sync takes over 500 ms, or the log is 5 s or 10,000 entries behind | the leader's tick |
//! | `Commit` | it hears a quorum, but for 3 s has applied nothing, or found no leased leader | the same |
//! | `Forward` | it hears its leader, which has answered no request for 3 s | a poll for the status |
//! | `Call` | a member does not answer within a lease | a trial each second |
//! | `Lookup` | the name servers are needed, and fail a trial | a trial every 8 s |
//! | `Copy` | no other datacenter has answered for 2 s, or only small requests pass | a poll for the report |
//! | `Keep` | its disk has no room for copies, or no other datacenter can call it | their trial every 8 s |
//!
//! Name servers are tried for an hour after any member has resolved a name, or had mail wait for
//! one, and for good once they have answered. A site that routes by address thus needs none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::dns::trial::TRIAL_TIMEOUT;
use holdfast_base::health::{Failures, Health, Work};
use holdfast_cluster::{Cluster, LogIndex};
use holdfast_control::operations::succession::QUORUM_AGE_MAX;
use holdfast_core::text::short_duration;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::intake::Intake;

const INTERVAL: Duration = Duration::from_secs(1);
const SYNC_TIME_MAX: Duration = Duration::from_millis(500);
/// Time after its commit by which an entry must be on this node's disk.
const WRITE_LAG_MAX: Duration = Duration::from_secs(5);
/// Time in which work that is due each second must succeed once.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Time between two trials of name servers that answer.
const TRIAL_PAUSE: Duration = Duration::from_secs(8);
const PEERS_NEED_REMEMBERED_FOR: Duration = Duration::from_mins(10);

/// Watches one entry that was committed by `at`, and may not be on the disk yet.
#[derive(Clone, Copy, Debug)]
struct WriteLag {
    index: LogIndex,
    at: Instant,
}

impl WriteLag {
    /// Moves on to the entry `last` once the watched one is written, and returns how long that has waited.
    ///
    /// Only one entry's wait shows a lag, because a busy disk always has writes pending.
    fn advance(&mut self, last: LogIndex, now: Instant, is_written: impl Fn(LogIndex) -> bool) -> Duration {
        if is_written(self.index) {
            *self = WriteLag { index: last, at: now };
        }
        now.saturating_duration_since(self.at)
    }
}

/// The state between two looks.
struct Probes {
    cluster: Cluster,
    intake: Arc<Intake>,
    write_lag: WriteLag,
    /// The count of applied entries, and when it last grew.
    applied: (u64, Instant),
    /// When this node last lacked a quorum, which is a problem of its own.
    cut_off_at: Instant,
}

impl Probes {
    fn look(&mut self, lookups_fail: bool) -> Failures {
        let cluster = self.cluster.clone();
        let fleet = self.intake.handles.fleet.clone();
        let has_quorum = cluster.quorum_age() < QUORUM_AGE_MAX;
        let mut failures = Failures::new();
        let mut add = |work, peer, why: Option<String>| failures.extend(why.map(|why| ((work, peer), why)));
        add(Work::Sync, None, self.why_slow_disk());
        add(Work::Commit, None, self.why_no_commits(has_quorum).map(String::from));
        if let Some(leader) =
            cluster.leader().filter(|it| has_quorum && cluster.unanswered_for(*it) > SILENCE_MAX)
        {
            add(Work::Forward, Some(leader), Some(format!("it cannot pass mail to node {leader}")));
        }
        for peer in cluster.take_failed_trials() {
            add(
                Work::Call,
                Some(peer),
                Some(format!("no answer within {} ms", cluster.trial_limit().as_millis())),
            );
        }
        let no_names =
            || format!("its name servers give no answer within {}s; see [dns]", TRIAL_TIMEOUT.as_secs());
        add(Work::Lookup, None, lookups_fail.then(no_names));
        fleet.forget_failures_while_alone();
        add(Work::Copy, None, fleet.why_no_copies_sent().map(String::from));
        add(Work::Keep, None, fleet.why_no_copies_kept().map(String::from));
        failures
    }

    fn why_slow_disk(&mut self) -> Option<String> {
        let cluster = &self.cluster;
        let lag = self.write_lag.advance(last_applied(cluster), clock::now(), |it| cluster.is_written(it));
        match cluster.sync_time() {
            time if time.as_secs() > 0 => {
                Some(format!("its disk takes over {} to sync", short_duration(time.as_secs())))
            }
            time if time > SYNC_TIME_MAX => {
                Some(format!("its disk takes over {} ms to sync", SYNC_TIME_MAX.as_millis()))
            }
            _ if lag >= WRITE_LAG_MAX => {
                Some(format!("its disk is {} behind", short_duration(lag.as_secs())))
            }
            _ if self.intake.handles.health.cluster_view().is_catching_up => {
                Some("its log is still catching up with the leader's".into())
            }
            _ => None,
        }
    }

    fn why_no_commits(&mut self, has_quorum: bool) -> Option<&'static str> {
        let applied = *self.cluster.applied().borrow();
        let now = clock::now();
        if applied != self.applied.0 {
            self.applied = (applied, now);
        }
        // A quorum that comes and goes must not hide that nothing is committed.
        if !has_quorum && !self.intake.handles.health.has_stopped(Work::Commit) {
            self.cut_off_at = now;
        }
        let is_overdue =
            |last: Option<Instant>| now >= self.cut_off_at.max(last.unwrap_or(self.cut_off_at)) + SILENCE_MAX;
        if is_overdue(Some(self.applied.1)) {
            Some("it applies no commits")
        } else {
            is_overdue(self.cluster.lease_confirmed_at())
                .then_some("its cluster's leader keeps losing its lease")
        }
    }
}

fn last_applied(cluster: &Cluster) -> LogIndex {
    LogIndex(cluster.applied().borrow().saturating_sub(1))
}

/// Looks for as long as the node runs.
pub(super) async fn run(
    (cluster, intake, delivery): (Cluster, Arc<Intake>, Arc<DeliveryEngine>),
    job: BackgroundJob,
) {
    let health: Arc<Health> = intake.handles.health.clone();
    let write_lag = WriteLag { index: last_applied(&cluster), at: clock::now() };
    let mut probes = Probes {
        cluster: cluster.clone(),
        intake,
        write_lag,
        applied: (0, clock::now()),
        cut_off_at: clock::now(),
    };
    let lookups_fail = AtomicBool::new(false);
    let looks = async {
        loop {
            job.rest(INTERVAL).await;
            health.note(probes.look(lookups_fail.load(Ordering::Relaxed)));
        }
    };
    tokio::join!(looks, try_name_servers(&cluster, &delivery, &health, &lookups_fail, &job));
}

/// Keeps `lookups_fail` current. A lookup that gets no answer brings the next trial forward.
async fn try_name_servers(
    cluster: &Cluster,
    delivery: &DeliveryEngine,
    health: &Health,
    lookups_fail: &AtomicBool,
    job: &BackgroundJob,
) {
    let mut next_trial = clock::now();
    let mut has_answered = false;
    let mut has_failed = false;
    let mut needed_by_peer_at = None;
    let mut last_miss = None;
    loop {
        job.rest(INTERVAL).await;
        let config = delivery.config();
        let trials = config.resolver.trials();
        let demand = trials.demand();
        let now = clock::now();
        let view = health.cluster_view();
        if let Some(name) = view.resolved_name.filter(|_| cluster.leading().is_none()) {
            trials.learn_name(name);
        }
        // The member that needs them may die, and this node may lead next.
        if view.needs_names {
            needed_by_peer_at = Some(now);
        }
        let is_needed = has_answered
            || demand.is_needed()
            || needed_by_peer_at.is_some_and(|at| now < at + PEERS_NEED_REMEMBERED_FOR);
        let missed_at = demand.missed_at();
        let is_urgent = has_failed || missed_at > last_miss;
        if is_needed && (is_urgent || now >= next_trial) {
            has_failed = !trials.passes(is_urgent || view.doubts_names).await;
            has_answered |= !has_failed;
            last_miss = last_miss.max(missed_at);
            next_trial = now + TRIAL_PAUSE;
        }
        lookups_fail.store(is_needed && has_failed, Ordering::Relaxed);
    }
}

/// P8: unwritten entries would fill a slow leader's memory, or slow all mail to its pace.
#[test]
fn p8_a_disk_is_behind_when_one_entry_waits_for_long() {
    let start = clock::now();
    let mut watched = WriteLag { index: LogIndex(100), at: start };
    let mut is_behind = |seconds, last, written| {
        let now = start + Duration::from_secs(seconds);
        watched.advance(LogIndex(last), now, |index| index.0 <= written) >= WRITE_LAG_MAX
    };
    // Busy all the time, and never by much.
    assert!((0..60).all(|second| !is_behind(second, 100 + second * 10, 70 + second * 10)));
    assert!((60..62).all(|second| !is_behind(second, 700 + second, 660)), "it hangs, and is watched");
    assert!(is_behind(66, 800, 660) && is_behind(71, 900, 660));
    assert!(!is_behind(72, 900, 900), "it has caught up");
}
