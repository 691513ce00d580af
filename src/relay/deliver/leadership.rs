//! The permit to deliver, and the state of one term as leader.
//!
//! A node may deliver while [`Cluster::permit`] returns a permit. For that it must lead, have
//! applied an entry of its own term, and hold a quorum's lease. `Lease::permit` in the cluster
//! crate decides. Shared mail also needs its fleet's lease: see `Queue::has_custody`.
//!
//! | moment | check |
//! | --- | --- |
//! | before delivery starts | [`wait_for_permit`] |
//! | before a transaction, an expiry or a bounce | [`may_deliver`] |
//! | before the final dot | [`final_dot_permit`] |
//!
//! Each term rebuilds its [`Leadership`] from the queue, so a crash loses nothing with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::{Background, IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, FinalDotPermit, Term};
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::{MessageId, Queue};
use tokio::sync::{Notify, watch};

use super::host::next_hop::{HostSource, NextHop};
use super::job_signal::JobSignal;
use super::pulse::Pulse;
use crate::schedule::{BACKSCATTER_SUFFIX, ConnectionLimits, DestinationId, DownReason, Pause, Scheduler};

/// Pause between checks for a permit on a leader that does not deliver.
const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Pause between checks on a leader whose lease has lapsed.
pub(crate) const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Longest wait for a lapsed lease before the final dot.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Most pages of deferred jobs that are searched for the first retries of some destinations.
const RETRY_PAGES_MAX: usize = 200;

/// Waits until this node may deliver, and returns the term. By then it has applied all earlier
/// settlements.
pub(crate) async fn wait_for_permit(cluster: &Cluster, pulse: &Pulse, background: &Background) -> Term {
    let mut watch = background.watch(&[Topic::Role], Duration::ZERO);
    loop {
        let leading = cluster.leading();
        match leading {
            Some(_) => pulse.beat_if_applied(*cluster.applied().borrow()),
            None => pulse.beat(),
        }
        match cluster.permit() {
            Some(permit) => return permit.term(),
            None => watch.rest(if leading.is_some() { PERMIT_POLL_INTERVAL } else { IDLE_PAUSE }).await,
        }
    }
}

/// True if this node holds a permit for `term` now, and is not waiting for its fleet's lease.
pub(crate) fn may_deliver(cluster: &Cluster, queue: &Mutex<Queue>, term: Term) -> bool {
    cluster.permit().is_some_and(|permit| permit.term() == term) && !lock(queue).expects_lease(clock::now())
}

/// Returns a permit to hand off message `id`, waiting up to [`LEASE_TIMEOUT`] while this node leads.
pub(crate) async fn final_dot_permit(
    cluster: &Cluster,
    queue: &Mutex<Queue>,
    term: Term,
    id: MessageId,
) -> Option<FinalDotPermit> {
    let deadline = clock::after(LEASE_TIMEOUT);
    loop {
        let (has_custody, expects_lease) = {
            let (queue, now) = (lock(queue), clock::now());
            (queue.has_custody(id, now), queue.expects_lease(now))
        };
        match cluster.permit().filter(|_| has_custody) {
            None if !has_custody && !expects_lease => return None,
            Some(permit) if permit.term() == term => return Some(permit),
            Some(_) => return None,
            None if cluster.leading() != Some(term) || clock::now() > deadline => return None,
            None => tokio::time::sleep(LEASE_POLL_INTERVAL).await,
        }
    }
}

/// Returns the text of `reason` for operators and senders.
pub(crate) fn down_text(reason: DownReason) -> Arc<str> {
    match reason {
        DownReason::Failure(text) => text,
        // The earlier leader's diagnostic concerned one message, and is not shown for others.
        DownReason::UnreachableBefore => "4.4.1 it could not be reached a while ago".into(),
    }
}

/// Returns the text of `pause` for operators.
pub(crate) fn pause_text(pause: &Pause, now_ms: u64) -> String {
    let left_s = pause.until_ms.saturating_sub(now_ms).div_ceil(1000);
    format!("{}: {} is paused for {left_s} s", pause.why, pause.subject())
}

/// One term of this node as leader.
pub(crate) struct Leadership {
    pub(crate) term: Term,
    pub(crate) scheduler: Mutex<Scheduler>,
    /// The next hop of each scheduled destination.
    pub(crate) next_hops: Mutex<BTreeMap<DestinationId, NextHop>>,
    /// Wakes the leader loop.
    pub(crate) wake: Notify,
    /// Wakes idle workers.
    pub(crate) job_signal: JobSignal,
    /// Announces the destinations whose mail has just got another way.
    pub(crate) rerouted: watch::Sender<Vec<DestinationId>>,
    /// Becomes true when the term's loop has ended.
    pub(crate) ended: watch::Sender<bool>,
    /// Cluster time of the first route change since the last complete scan; else `u64::MAX`.
    routes_changed_at: AtomicU64,
    is_first_scan: AtomicBool,
}

impl Leadership {
    pub(crate) fn new(term: Term, limits: ConnectionLimits) -> Leadership {
        Leadership {
            term,
            scheduler: Mutex::new(Scheduler::new(limits)),
            next_hops: Mutex::default(),
            wake: Notify::new(),
            job_signal: JobSignal::default(),
            rerouted: watch::Sender::default(),
            ended: watch::Sender::new(false),
            routes_changed_at: AtomicU64::new(u64::MAX),
            is_first_scan: AtomicBool::new(true),
        }
    }

    /// True until the whole queue has been scanned once in this term.
    pub(crate) fn is_first_scan(&self) -> bool {
        self.is_first_scan.load(Ordering::Relaxed)
    }

    pub(crate) fn scan_finished(&self) {
        lock(&self.scheduler).scan_finished();
        self.routes_changed_at.store(u64::MAX, Ordering::Relaxed);
        self.is_first_scan.store(false, Ordering::Relaxed);
    }

    /// Records a route change, and forgets the next hops derived from the old routes.
    pub(crate) fn routes_changed(&self, at: ClusterTime) {
        self.routes_changed_at.fetch_min(at.0, Ordering::Relaxed);
        lock(&self.next_hops).clear();
    }

    /// True if a route set at `since` changed after the last complete scan.
    pub(crate) fn is_new_route(&self, since: ClusterTime) -> bool {
        since.0 >= self.routes_changed_at.load(Ordering::Relaxed)
    }

    /// Makes the deferred jobs of `ids` ready, unlocking the scheduler between messages.
    pub(crate) async fn end_waits(&self, ids: &BTreeSet<MessageId>) {
        for id in ids {
            lock(&self.scheduler).retry_now(*id);
            tokio::task::consume_budget().await;
        }
    }

    /// Returns the time of the first retry at each of `destinations`, as far as it is found.
    pub(crate) fn first_retries(
        &self,
        destinations: Vec<DestinationId>,
    ) -> BTreeMap<DestinationId, Option<u64>> {
        let mut wanted: BTreeMap<_, _> = destinations.into_iter().map(|key| (key, None)).collect();
        let mut cursor = None;
        for _ in 0..RETRY_PAGES_MAX {
            cursor = lock(&self.scheduler).find_first_retries(&mut wanted, cursor);
            if cursor.is_none() || wanted.values().all(Option::is_some) {
                break;
            }
        }
        wanted
    }

    /// Returns up to `max` domains whose MX takes ordinary mail in this term.
    pub(crate) fn mx_domains_in_use(&self, max: usize) -> Vec<String> {
        let (scheduler, next_hops) = (lock(&self.scheduler), lock(&self.next_hops));
        let is_ordinary = |hop: &&NextHop| !hop.guarded && !hop.destination.ends_with(BACKSCATTER_SUFFIX);
        let domains = next_hops.values().filter(is_ordinary).filter_map(|hop| match &hop.source {
            HostSource::Mx(domain) if scheduler.why_down(&hop.destination).is_none() => Some(domain.clone()),
            _ => None,
        });
        domains.take(max).collect()
    }

    /// Returns the host lists of unreachable routes, each with the reason.
    pub(crate) fn routes_down(&self) -> BTreeMap<String, Arc<str>> {
        let (scheduler, next_hops) = (lock(&self.scheduler), lock(&self.next_hops));
        let down = next_hops.iter().filter_map(|(destination, next_hop)| match &next_hop.source {
            HostSource::Hosts(hosts) => {
                let hosts: Vec<String> = hosts.iter().map(|(name, port)| format!("{name}:{port}")).collect();
                Some((hosts.join(","), down_text(scheduler.why_down(destination)?)))
            }
            HostSource::Mx(_) => None,
        });
        down.collect()
    }
}
