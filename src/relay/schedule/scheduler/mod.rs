//! Pure. Serves all destinations in turn, within the overall connection limits.
//!
//! A destination with a million jobs gets as many turns as one with a single job, so a dead one
//! delays no other. Every queued message may have its own dead destination, so no work per job or
//! connection visits them all.
//!
//! Untrusted clients choose where DSNs go, and a domain's hosts can hold connections open in
//! silence. The connections are therefore divided:
//!
//! | class | share |
//! | --- | --- |
//! | hosts of routes | a quarter is reserved |
//! | unresponsive domains | at most a quarter |
//! | backscatter | at most an eighth |
//! | further connections: all but a destination's first | at most half, or `FURTHER_MIN` |
//!
//! With the default limits, hosts that never answer use up all connections only if there are a
//! thousand of them, however much mail waits. A site that expects more raises `max_connections`. A
//! deliberately slow host can hold a connection for half an hour, so a client that may relay can
//! tie up most connections for MX delivery with many domains on one such host, but none of the
//! reserve.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_core::queue::MessageId;

use super::allowance::{Allowance, Demand};
use super::deferred::{DeferredJobs, FirstRetries, ReadyAt};
use super::destination::{CLASSES, ConcurrencyPolicy, Destination, DestinationClass, DownReason, NoJob};
use super::job::{DestinationId, Job, Parties};
use super::throttle::{Pause, Refusal};

/// Fewest known destinations at which the idle ones are dropped.
const CLEANUP_MIN: usize = 1000;
/// Most deferred jobs that become ready under one lock. The rest is still due afterwards.
const READIED_MAX: usize = 5000;
/// Largest retry request whose jobs are moved to the front.
const PRIORITIZED_MAX: usize = 1000;

/// Further connections that are allowed even if they are more than half of all.
const FURTHER_MIN: usize = 500;

/// Bounds over all destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Most connections in all.
    pub connections_max: usize,
    /// The limits of each destination.
    pub per_destination: ConcurrencyPolicy,
}

/// All jobs and destinations of one term.
#[derive(Debug)]
pub struct Scheduler {
    limits: ConnectionLimits,
    destinations: BTreeMap<DestinationId, Destination>,
    /// By class: destinations that are up and can use another connection, in turn order.
    ready_ring: [VecDeque<DestinationId>; CLASSES],
    /// By class: destinations that had their turn while no further connection was allowed.
    awaiting_further: [VecDeque<DestinationId>; CLASSES],
    /// By class: destinations with jobs that wait for a probe or for their rate, by that time.
    probes: [BTreeSet<(u64, DestinationId)>; CLASSES],
    /// The class of the last connection opened.
    last_class: usize,
    /// By class: true if its last connection was a probe.
    last_was_probe: [bool; CLASSES],
    deferred: DeferredJobs,
    /// The ends of pauses. An entry may outlast its pause.
    pauses: BTreeSet<(u64, DestinationId)>,
    /// Open connections. `open_unresponsive + open_backscatter <= open_mx <= open`.
    open: usize,
    open_mx: usize,
    open_unresponsive: usize,
    open_backscatter: usize,
    /// Open connections beyond the first of each destination.
    open_further: usize,
    /// Number of known destinations at which the idle ones are dropped next.
    cleanup_at: usize,
    release: Release,
    /// The destinations whose routes limit connections or the rate, and some that were dropped.
    limited: BTreeSet<DestinationId>,
    /// Set while other clusters share those limits. A destination without an entry waits for one.
    allowances: Option<BTreeMap<DestinationId, Allowance>>,
}

/// A pass over the deferred jobs, page by page, that makes those of some destinations ready.
#[derive(Debug, Default)]
struct Release {
    /// The destinations of the running pass, and its position.
    running: BTreeSet<DestinationId>,
    cursor: Option<ReadyAt>,
    /// The destinations of the next pass.
    requested: BTreeSet<DestinationId>,
}

fn allowance_in(all: &Option<BTreeMap<DestinationId, Allowance>>, key: &DestinationId) -> Allowance {
    all.as_ref().map_or_else(|| Allowance::whole(key), |all| all.get(key).copied().unwrap_or_default())
}

impl Scheduler {
    /// A scheduler without jobs.
    pub fn new(limits: ConnectionLimits) -> Scheduler {
        Scheduler {
            limits,
            destinations: BTreeMap::new(),
            ready_ring: Default::default(),
            probes: Default::default(),
            last_class: 0,
            last_was_probe: Default::default(),
            deferred: DeferredJobs::default(),
            pauses: BTreeSet::new(),
            open: 0,
            open_mx: 0,
            open_unresponsive: 0,
            open_backscatter: 0,
            open_further: 0,
            awaiting_further: Default::default(),
            cleanup_at: CLEANUP_MIN,
            release: Release::default(),
            limited: BTreeSet::new(),
            allowances: None,
        }
    }

    /// Changes the bounds. Connections beyond them are not closed; none is opened until there are
    /// fewer.
    pub fn set_limits(&mut self, limits: ConnectionLimits) {
        self.limits = limits;
    }

    /// Lists the limited destinations that have work.
    pub fn demands(&mut self) -> Vec<(DestinationId, Demand)> {
        self.limited.retain(|key| self.destinations.contains_key(key));
        let all = self.limited.iter().map(|key| (key, self.destinations[key].demand()));
        all.filter(|(_, it)| *it != Demand::default()).map(|(key, it)| (key.clone(), it)).collect()
    }

    /// Sets this cluster's part of the routes' limits; with `None` the whole. Returns true if that has changed.
    pub fn set_allowances(&mut self, allowances: Option<BTreeMap<DestinationId, Allowance>>) -> bool {
        if self.allowances == allowances {
            return false;
        }
        self.allowances = allowances;
        for key in self.limited.clone() {
            if let Some(destination) = self.destinations.get_mut(&key) {
                destination.allow(allowance_in(&self.allowances, &key));
                self.enqueue(&key);
            }
        }
        true
    }

    fn destination(&mut self, key: &DestinationId) -> &mut Destination {
        let policy = self.limits.per_destination;
        if !self.destinations.contains_key(key) {
            let mut destination = Destination::new(key, policy);
            if destination.is_limited() {
                self.limited.insert(key.clone());
                destination.allow(allowance_in(&self.allowances, key));
            }
            self.destinations.insert(key.clone(), destination);
        }
        self.destinations.get_mut(key).expect("it was just added")
    }

    /// Puts a changed destination into the ready ring or among the probes, as its state requires.
    fn enqueue(&mut self, key: &DestinationId) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        let class = destination.class();
        if destination.due.is_some() && destination.due == destination.wakes_at_ms().map(|at| (class, at)) {
            return;
        }
        if let Some((class, at)) = destination.due.take() {
            self.probes[class as usize].remove(&(at, key.clone()));
        }
        if let Some(at) = destination.wakes_at_ms() {
            destination.due = Some((class, at));
            self.probes[class as usize].insert((at, key.clone()));
        } else if destination.wants_connection() && !destination.is_in_ready_ring {
            destination.is_in_ready_ring = true;
            self.ready_ring[class as usize].push_back(key.clone());
        }
    }

    /// Adds a job that is ready.
    pub fn add(&mut self, key: &DestinationId, job: Job) {
        self.destination(key).jobs_for(job.parties).push_back(job);
        self.enqueue(key);
    }

    /// Adds a job found in the queue. Recipients keep a remembered retry time if their destination
    /// is unchanged.
    pub fn add_from_scan(&mut self, key: &DestinationId, job: Job) {
        if !self.deferred.remembers_any() {
            return self.add(key, job);
        }
        let mut by_wait: BTreeMap<Option<(u64, u32)>, Vec<u16>> = BTreeMap::new();
        for recipient in job.recipients {
            by_wait.entry(self.deferred.take_wait(key, job.id, recipient)).or_default().push(recipient);
        }
        for (wait, recipients) in by_wait {
            match wait {
                Some((at, attempts)) => self.add_later(key, Job { recipients, attempts, ..job }, at),
                None => self.add(key, Job { recipients, ..job }),
            }
        }
    }

    /// Remembers that `job` waits until `at_ms`, for when the queue scan finds it.
    pub fn remember_wait(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        self.deferred.remember(key, job, at_ms);
    }

    /// Forgets a recipient's remembered retry time.
    pub fn forget_wait(&mut self, id: MessageId, recipient: u16) {
        self.deferred.take_wait(&DestinationId::new(), id, recipient);
    }

    /// Forgets the retry times that the finished queue scan did not use.
    pub fn scan_finished(&mut self) {
        self.deferred.forget_all();
    }

    /// Adds a job that is ready at a later time.
    pub fn add_later(&mut self, key: &DestinationId, job: Job, at_ms: u64) {
        self.deferred.add(key, &job, at_ms);
    }

    /// Makes the due jobs ready. Returns true if there were any.
    pub fn advance(&mut self, now_ms: u64) -> bool {
        let mut any = self.release_page();
        while self.pauses.first().is_some_and(|(until_ms, _)| *until_ms <= now_ms)
            && let Some((_, key)) = self.pauses.pop_first()
        {
            if let Some(Destination { throttle: Some(throttle), ready, .. }) = self.destinations.get_mut(&key)
                && throttle.running().is_some_and(|pause| pause.until_ms <= now_ms)
            {
                throttle.resume(ready);
                self.enqueue(&key);
                any = true;
            }
        }
        for _ in 0..READIED_MAX {
            let Some((key, job)) = self.deferred.next_ready(now_ms) else { break };
            self.add(&key, job);
            any = true;
        }
        any
    }

    /// Ends all waits of a destination: for a probe, for the end of a pause, and for retry times.
    /// The deferred jobs become ready over the next calls of [`Scheduler::advance`].
    pub fn release(&mut self, key: &DestinationId, now_ms: u64) {
        self.try_now(key, now_ms);
        if self.deferred.waits_for(key) {
            self.release.requested.insert(key.clone());
        }
    }

    /// Adds a job ahead of all others, and tries it at once even if its destination is down.
    pub fn add_first(&mut self, key: &DestinationId, job: Job, now_ms: u64) {
        self.destination(key).ready.push_front(job);
        self.destination(key).probe_now(now_ms);
        self.enqueue(key);
    }

    fn try_now(&mut self, key: &DestinationId, now_ms: u64) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        if let Some(throttle) = &mut destination.throttle {
            throttle.resume(&mut destination.ready);
        }
        destination.probe_now(now_ms);
        self.enqueue(key);
    }

    /// Continues the release of deferred jobs. Returns true if any became ready.
    fn release_page(&mut self) -> bool {
        let Release { running, cursor, requested } = &mut self.release;
        if cursor.is_none() {
            *running = std::mem::take(requested);
        }
        if running.is_empty() {
            return false;
        }
        let jobs = self.deferred.take_page_of(running, cursor);
        let any = !jobs.is_empty();
        jobs.into_iter().for_each(|(key, job)| self.add(&key, job));
        any
    }

    /// Clears all jobs, keeping their retry times, the connections and the destinations' state.
    pub fn clear_jobs(&mut self) {
        self.deferred.clear();
        (self.ready_ring, self.probes) = Default::default();
        for destination in self.destinations.values_mut() {
            destination.ready.clear();
            if let Some(throttle) = &mut destination.throttle {
                throttle.parked.clear();
            }
            destination.is_in_ready_ring = false;
            destination.due = None;
        }
    }

    /// Records that a connection starts or stops waiting for a job.
    pub fn idle(&mut self, key: &DestinationId, waits: bool) {
        let destination = self.destination(key);
        destination.idle = if waits { destination.idle + 1 } else { destination.idle.saturating_sub(1) };
        self.enqueue(key);
    }

    /// True if the share of `class` allows another connection.
    fn has_room(&self, class: DestinationClass) -> bool {
        let max = self.limits.connections_max;
        match class {
            DestinationClass::Route => self.open < max,
            DestinationClass::Domain => self.open < max && self.open_mx < max - max / 4,
            DestinationClass::Unresponsive => {
                self.has_room(DestinationClass::Domain) && self.open_unresponsive < (max / 4).max(1)
            }
            DestinationClass::Backscatter => {
                self.has_room(DestinationClass::Domain) && self.open_backscatter < (max / 8).max(1)
            }
        }
    }

    /// Returns the next destination to connect to. The connection counts as open, and as idle until
    /// [`Scheduler::idle`] says otherwise.
    pub fn open_next(&mut self, now_ms: u64) -> Option<DestinationId> {
        let last_class = self.last_class;
        let all = [
            DestinationClass::Route,
            DestinationClass::Domain,
            DestinationClass::Unresponsive,
            DestinationClass::Backscatter,
        ];
        for class in (1..=CLASSES).map(|n| all[(last_class + n) % CLASSES]) {
            if !self.has_room(class) {
                continue;
            }
            // Probes alternate with other connections, because dead destinations are many and
            // always due.
            let last_was_probe = self.last_was_probe[class as usize];
            for is_probe in [!last_was_probe, last_was_probe] {
                let next = if is_probe { self.next_probe(class, now_ms) } else { self.next_ready(class) };
                if let Some(key) = next {
                    self.last_class = class as usize;
                    self.last_was_probe[class as usize] = is_probe;
                    return Some(self.open(key));
                }
            }
        }
        None
    }

    /// Returns the next destination of `class` whose probe is due.
    fn next_probe(&self, class: DestinationClass, now_ms: u64) -> Option<DestinationId> {
        let (at, key) = self.probes[class as usize].first()?;
        (*at <= now_ms).then(|| key.clone())
    }

    /// Returns the next destination of `class` that is up and can use another connection.
    fn next_ready(&mut self, class: DestinationClass) -> Option<DestinationId> {
        let allows_further = self.open_further < FURTHER_MIN.max(self.limits.connections_max / 2);
        while allows_further && let Some(key) = self.awaiting_further[class as usize].pop_front() {
            let Some(destination) = self.destinations.get_mut(&key) else { continue };
            destination.awaits_further = false;
            if destination.wants_connection() {
                return Some(key);
            }
        }
        while let Some(key) = self.ready_ring[class as usize].pop_front() {
            let Some(destination) = self.destinations.get_mut(&key) else { continue };
            destination.is_in_ready_ring = false;
            if !destination.wants_connection() {
                continue;
            } else if allows_further || destination.open == 0 {
                return Some(key);
            } else if !std::mem::replace(&mut destination.awaits_further, true) {
                self.awaiting_further[class as usize].push_back(key);
            }
        }
        None
    }

    fn open(&mut self, key: DestinationId) -> DestinationId {
        let destination = self.destination(&key);
        destination.open += 1;
        destination.idle += 1;
        destination.is_probed |= destination.is_down();
        let class = destination.class();
        destination.open_unresponsive += usize::from(class == DestinationClass::Unresponsive);
        self.open_further += usize::from(destination.open > 1);
        self.open += 1;
        self.open_mx += usize::from(class != DestinationClass::Route);
        self.open_unresponsive += usize::from(class == DestinationClass::Unresponsive);
        self.open_backscatter += usize::from(class == DestinationClass::Backscatter);
        self.enqueue(&key);
        key
    }

    /// Checks that an open connection may start a transaction.
    ///
    /// # Errors
    /// If the connection must wait or close.
    pub fn may_send(&self, key: &DestinationId, now_ms: u64) -> Result<(), NoJob> {
        let destination = self.destinations.get(key).ok_or(NoJob::Empty)?;
        let class = destination.class();
        let others_wait = !self.has_room(class) && !self.ready_ring[class as usize].is_empty();
        if others_wait && destination.ready.is_empty() {
            return Err(NoJob::Surplus);
        }
        destination.may_send(now_ms)
    }

    /// True if a destination has a job that only a busy connection can take.
    pub fn has_backlog(&self, key: &DestinationId) -> bool {
        self.destinations.get(key).is_some_and(Destination::has_backlog)
    }

    /// Counts a transaction against the route's rate.
    pub fn started(&mut self, key: &DestinationId, now_ms: u64) {
        if let Some(Destination { rate: Some(rate), .. }) = self.destinations.get_mut(key) {
            rate.started(now_ms);
            self.enqueue(key);
        }
    }

    /// The next job for an open connection.
    pub fn take(&mut self, key: &DestinationId) -> Option<Job> {
        let destination = self.destinations.get_mut(key)?;
        let job = destination.ready.pop_front();
        if destination.ready.is_empty() {
            self.enqueue(key);
        }
        job
    }

    /// Puts a job that was not attempted back at the front.
    pub fn return_job(&mut self, key: &DestinationId, job: Job) {
        self.destination(key).jobs_for(job.parties).push_front(job);
        self.enqueue(key);
    }

    /// Records a transaction that delivered mail, which grows the destination's concurrency.
    pub fn delivered(&mut self, key: &DestinationId, parties: Parties, now_ms: u64) {
        let policy = self.limits.per_destination;
        let destination = self.destination(key);
        destination.answers += 1;
        destination.delivered(parties, now_ms, policy);
        self.enqueue_as_up(key);
    }

    /// Records a transaction that delivered nothing, with a host that is up.
    pub fn answered(&mut self, key: &DestinationId) {
        let destination = self.destination(key);
        destination.answers += 1;
        destination.answered();
        self.enqueue_as_up(key);
    }

    /// Counts a refusal, and returns the pause if it starts one.
    pub fn throttled(
        &mut self,
        key: &DestinationId,
        refusal: Refusal,
        now_ms: u64,
        random: u32,
    ) -> Option<Pause> {
        let pause = self.destination(key).throttled(refusal, now_ms, random)?;
        self.pauses.insert((pause.until_ms, key.clone()));
        self.enqueue(key);
        Some(pause)
    }

    /// Returns the pause for which a job of `parties` waits.
    pub fn pause_of(&self, key: &DestinationId, parties: Parties) -> Option<Pause> {
        self.destinations.get(key)?.throttle.as_ref()?.pause_of(parties).cloned()
    }

    /// Returns the time until which a job of `parties` waits for the end of a pause or for a probe.
    pub fn blocked_until_ms(&self, key: &DestinationId, parties: Parties) -> Option<u64> {
        let pause_end = self.pause_of(key, parties).map(|pause| pause.until_ms);
        pause_end.max(self.destinations.get(key)?.next_probe_at_ms())
    }

    /// Looks for the first retries of the destinations in `wanted`, within one page after `cursor`.
    pub fn find_first_retries(&self, wanted: &mut FirstRetries, cursor: Option<ReadyAt>) -> Option<ReadyAt> {
        self.deferred.find_first(wanted, cursor)
    }

    fn reached(&mut self, key: &DestinationId) {
        let policy = self.limits.per_destination;
        self.destination(key).reached(policy);
        self.enqueue_as_up(key);
    }

    fn enqueue_as_up(&mut self, key: &DestinationId) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        if destination.class() != DestinationClass::Unresponsive {
            let open_unresponsive = std::mem::take(&mut destination.open_unresponsive);
            self.open_unresponsive -= open_unresponsive;
        }
        self.enqueue(key);
    }

    /// Records a failed connection. Returns true if it counts as a new failure.
    pub fn not_reached(&mut self, key: &DestinationId, why: &str, now_ms: u64, random: u32) -> bool {
        let policy = self.limits.per_destination;
        let is_news = self.destination(key).not_reached(why, now_ms, random, policy);
        self.enqueue(key);
        is_news
    }

    /// Records an accepted MAIL, and returns true if the destination was down. The destination is
    /// up again unless it failed within a transaction.
    pub fn sender_accepted(&mut self, key: &DestinationId, now_ms: u64, random: u32) -> bool {
        let policy = self.limits.per_destination;
        let Some(destination) = self.destinations.get_mut(key).filter(|d| d.is_down()) else { return false };
        if destination.fails_mid_transaction {
            destination.probe_again(now_ms, random, policy);
            self.enqueue(key);
        } else {
            self.reached(key);
        }
        true
    }

    /// Requires a probe of a destination that an earlier leader could not reach, unless this term
    /// already knows it.
    pub fn assume_unreachable(&mut self, key: &DestinationId, failures: u32, now_ms: u64) {
        if !self.destinations.contains_key(key) {
            self.destination(key).assume_unreachable(failures, now_ms);
        }
    }

    /// Records a disconnect after MAIL, or a lack of room. The failure count rises to at most
    /// `failures_max` + 1.
    pub fn failed_mid_transaction(
        &mut self,
        key: &DestinationId,
        why: &str,
        failures_max: u32,
        now_ms: u64,
        random: u32,
    ) {
        let policy = self.limits.per_destination;
        self.destination(key).failed_mid_transaction(why, failures_max, now_ms, random, policy);
        self.enqueue(key);
    }

    /// Records a close before MAIL was accepted. The failure count rises to at most `failures_max`
    /// + 1, unless other senders fare the same.
    pub fn closed_before_sender(
        &mut self,
        key: &DestinationId,
        sender: &str,
        failures_max: u32,
        why: &str,
        now_ms: u64,
        random: u32,
    ) {
        let policy = self.limits.per_destination;
        self.destination(key).closed_before_sender(sender, failures_max, why, now_ms, random, policy);
        self.enqueue(key);
    }

    /// Returns up to `max` backscatter destinations that are down and have jobs, in probe order.
    pub fn backscatter_down(&self, max: usize) -> Vec<(DestinationId, DownReason)> {
        let down = self.probes[DestinationClass::Backscatter as usize].iter().take(max);
        down.filter_map(|(_, key)| Some((key.clone(), self.why_down(key)?))).collect()
    }

    /// Returns the reason that a destination is down, for operators and DSNs.
    pub fn why_down(&self, key: &DestinationId) -> Option<DownReason> {
        self.destinations.get(key)?.why.clone()
    }

    /// Counts the transactions that a destination has answered; `None` while it has no connection.
    pub fn answers(&self, key: &DestinationId) -> Option<u64> {
        self.destinations.get(key).filter(|it| it.open > 0).map(|it| it.answers)
    }

    /// Drops idle destinations, here and from `about`. Acts only when their number has doubled,
    /// which bounds both cost and memory.
    pub fn drop_idle_destinations<T>(&mut self, now_ms: u64, about: &mut BTreeMap<DestinationId, T>) {
        if about.len().max(self.destinations.len()) < self.cleanup_at {
            return;
        }
        self.destinations.retain(|key, destination| {
            !destination.is_idle(now_ms) || destination.is_down() && self.deferred.waits_for(key)
        });
        self.limited.retain(|key| self.destinations.contains_key(key));
        about.retain(|key, _| self.destinations.contains_key(key) || self.deferred.waits_for(key));
        self.cleanup_at = CLEANUP_MIN.max(2 * about.len().max(self.destinations.len()));
    }

    /// A connection was closed.
    pub fn closed(&mut self, key: &DestinationId, now_ms: u64) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        self.open_further -= usize::from(destination.open > 1);
        destination.open = destination.open.saturating_sub(1);
        destination.is_probed = false;
        if destination.open == 0 {
            destination.all_closed();
        }
        // Connections are interchangeable for this count.
        let was_unresponsive = destination.open_unresponsive > 0;
        destination.open_unresponsive -= usize::from(was_unresponsive);
        self.open_unresponsive -= usize::from(was_unresponsive);
        self.open = self.open.saturating_sub(1);
        self.open_mx =
            self.open_mx.saturating_sub(usize::from(destination.class() != DestinationClass::Route));
        self.open_backscatter = self
            .open_backscatter
            .saturating_sub(usize::from(destination.class() == DestinationClass::Backscatter));
        if destination.is_idle(now_ms) { drop(self.destinations.remove(key)) } else { self.enqueue(key) }
    }

    /// Makes the deferred jobs of message `id` ready, and forgets its remembered retry times.
    pub fn retry_now(&mut self, id: MessageId) {
        self.deferred.forget(id);
        for (key, job) in self.deferred.take_of(id) {
            self.add(&key, job);
        }
    }

    /// Moves the ready jobs of `ids` to the front, ends their pauses, and probes their destinations
    /// at once if those are down.
    pub fn prioritize(&mut self, ids: &BTreeSet<MessageId>, now_ms: u64) {
        let mut sooner = Vec::new();
        for (key, destination) in &mut self.destinations {
            if let Some(throttle) = &mut destination.throttle
                && throttle.parked.has_any(ids)
            {
                throttle.resume(&mut destination.ready);
            }
            if !destination.ready.has_any(ids) {
                continue;
            }
            destination.probe_now(now_ms);
            sooner.push(key.clone());
            if ids.len() <= PRIORITIZED_MAX {
                let first = destination.ready.take_of(ids);
                let rest = std::mem::replace(&mut destination.ready, first);
                destination.ready.append(rest);
            }
        }
        sooner.iter().for_each(|key| self.enqueue(key));
    }

    /// Returns the next retry, probe or end of a pause, once all work due at `now_ms` has started.
    pub fn wakes_at_ms(&self, now_ms: u64) -> Option<u64> {
        // An overdue probe waits for a connection to close, not for a time.
        let probes = self
            .probes
            .iter()
            .filter_map(|probes| probes.first().map(|(at, _)| *at))
            .filter(|at| *at > now_ms);
        let pause_end = self.pauses.first().map(|(until_ms, _)| *until_ms);
        let release = (self.release.cursor.is_some() || !self.release.requested.is_empty()).then_some(now_ms);
        self.deferred.first_at_ms().into_iter().chain(probes).chain(pause_end).chain(release).min()
    }

    /// Returns the time at which the last deferred job of message `id` is ready.
    pub fn waits_until_ms(&self, id: MessageId) -> Option<u64> {
        self.deferred.last_at_ms(id)
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod throttle_tests;
