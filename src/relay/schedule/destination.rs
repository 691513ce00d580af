//! Pure. One destination: its concurrency limit, and the probes while it is down.
//!
//! The limit starts at `connections_initial` and grows up to the route's limit, or else
//! `connections_max`.
//!
//! | event | concurrency limit | state |
//! | --- | --- | --- |
//! | mail is delivered (`reached`) | one more per `rises_after` successes, at first one | up |
//! | nothing is delivered (`answered`) | unchanged | up |
//! | a pause starts (`throttled`) | half; then one more per `RAMP_STEP` successes | unchanged |
//! | one of several connections fails | the others; `rises_after` grows tenfold | briefly down |
//! | any other failure (`not_reached`) | the others, at least one | down, with a growing pause |
//!
//! A destination that is down gets one probe after each pause, and is up when it accepts or rejects
//! a sender. After a failure within a transaction it must complete one; until then each accepted
//! sender allows one more probe.

use std::num::NonZeroU32;
use std::sync::Arc;

use holdfast_core::queue::retry::Backoff;

use super::allowance::{Allowance, Demand};
use super::job::{BACKSCATTER_SUFFIX, DestinationId, Parties, limits_of};
use super::job_list::JobList;
use super::rate::RateLimit;
use super::throttle::{Pause, Refusal, Throttle};

/// The bounds on one destination's connections and probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConcurrencyPolicy {
    /// Connections to begin with.
    pub connections_initial: usize,
    /// Most connections.
    pub connections_max: usize,
    /// Pauses between probes.
    pub probe: Backoff,
}

/// Consecutive failures after which a domain counts as unresponsive.
const UNRESPONSIVE_AFTER: u32 = 3;

/// Most successes needed before another connection is tried.
const RISES_AFTER_MAX: u32 = 10_000;

/// Fewest successes per further connection to a destination that was paused recently.
const RAMP_STEP: u32 = 10;

/// Longest probe pause of a backscatter destination, unless the policy's is longer.
const BACKSCATTER_PROBE_MAX_MS: u64 = 3_600_000;

/// Number of [`DestinationClass`] variants.
pub(super) const CLASSES: usize = 4;

/// Groups of destinations, each with its own share of the connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum DestinationClass {
    /// The hosts of a route.
    Route,
    /// A domain's MX, for mail from clients that may relay.
    Domain,
    /// A domain that seems dead.
    Unresponsive,
    /// A domain's MX, for DSNs that untrusted clients may have caused.
    Backscatter,
}

/// The reason that a destination is down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DownReason {
    /// An attempt in this term failed, with this text.
    Failure(Arc<str>),
    /// An earlier leader could not reach the destination.
    UnreachableBefore,
}

/// The reason that an open connection gets no job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoJob {
    /// No job is ready.
    Empty,
    /// The route's rate allows the next job at this time.
    Until(u64),
    /// The connection must close, because its limit has fallen or others wait for its place.
    Surplus,
}

/// A destination's jobs and its state.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) ready: JobList,
    /// Connections that are open or being opened.
    pub(super) open: usize,
    /// Open connections that wait for a job.
    pub(super) idle: usize,
    /// Connections opened while the destination was unresponsive.
    pub(super) open_unresponsive: usize,
    /// Transactions that the host has answered.
    pub(super) answers: u64,
    limit: usize,
    /// The route's own bound on `limit`.
    route_connections_max: Option<usize>,
    /// The connections that other clusters leave to this one.
    allowed: usize,
    pub(super) rate: Option<RateLimit>,
    /// Set from a refusal until it is forgotten.
    pub(super) throttle: Option<Box<Throttle>>,
    /// True if the last attempt reached the host.
    is_reachable: bool,
    /// Successes since `limit` rose. The limit rises again at `rises_after`.
    successes: u32,
    rises_after: u32,
    /// True if the host has refused a further connection since `limit` rose.
    has_refused: bool,
    failures: u32,
    probe_at_ms: Option<u64>,
    /// The reason, while the destination is down.
    pub(super) why: Option<DownReason>,
    /// True from a failure within a transaction until one completes. Meanwhile an accepted sender
    /// proves no recovery.
    pub(super) fails_mid_transaction: bool,
    /// The last sender at which the host closed the connection since it was last reached.
    last_closed_on: Option<Box<str>>,
    /// True while a probe is running.
    pub(super) is_probed: bool,
    /// True while the destination is in the scheduler's ready ring.
    pub(super) is_in_ready_ring: bool,
    /// True while it waits for room among the scheduler's further connections.
    pub(super) awaits_further: bool,
    /// The destination's position among the scheduler's due probes.
    pub(super) due: Option<(DestinationClass, u64)>,
    /// The class, unless the destination is unresponsive.
    class: DestinationClass,
}

impl Destination {
    pub(super) fn new(key: &DestinationId, policy: ConcurrencyPolicy) -> Destination {
        let class = match is_named_by_domain(key) {
            true if key.ends_with(BACKSCATTER_SUFFIX) => DestinationClass::Backscatter,
            true => DestinationClass::Domain,
            false => DestinationClass::Route,
        };
        let limits = limits_of(key);
        let route_connections_max = limits.connections.map(|max| max.get() as usize);
        Destination {
            ready: JobList::default(),
            open: 0,
            idle: 0,
            open_unresponsive: 0,
            answers: 0,
            limit: policy
                .connections_initial
                .clamp(1, route_connections_max.unwrap_or(policy.connections_max)),
            route_connections_max,
            allowed: usize::MAX,
            rate: limits.messages_per_hour.map(RateLimit::per_hour),
            throttle: None,
            is_reachable: false,
            successes: 0,
            rises_after: 1,
            has_refused: false,
            failures: 0,
            probe_at_ms: None,
            why: None,
            fails_mid_transaction: false,
            last_closed_on: None,
            is_probed: false,
            is_in_ready_ring: false,
            awaits_further: false,
            due: None,
            class,
        }
    }

    /// True if its route limits connections or the rate.
    pub(super) fn is_limited(&self) -> bool {
        self.route_connections_max.is_some() || self.rate.is_some()
    }

    /// Sets this cluster's part of those limits. Without any of the rate, it needs no connection either.
    pub(super) fn allow(&mut self, Allowance { connections, per_hour }: Allowance) {
        self.allowed = self.route_connections_max.map_or(usize::MAX, |_| connections as usize);
        match (&mut self.rate, NonZeroU32::new(per_hour)) {
            (Some(rate), Some(per_hour)) => rate.set(per_hour),
            (Some(_), None) => self.allowed = 0,
            (None, _) => {}
        }
    }

    /// Returns what it would use of those limits.
    pub(super) fn demand(&self) -> Demand {
        Demand { ready: self.ready.len().try_into().unwrap_or(u32::MAX), open: self.open as u32 }
    }

    pub(super) fn class(&self) -> DestinationClass {
        match self.class {
            DestinationClass::Domain if self.failures >= UNRESPONSIVE_AFTER => DestinationClass::Unresponsive,
            class => class,
        }
    }

    fn connections_max(&self, policy: ConcurrencyPolicy) -> usize {
        self.route_connections_max.unwrap_or(policy.connections_max)
    }

    /// Returns the list in which a job of `parties` waits for its turn.
    pub(super) fn jobs_for(&mut self, parties: Parties) -> &mut JobList {
        match &mut self.throttle {
            Some(throttle) if throttle.pause_of(parties).is_some() => &mut throttle.parked,
            _ => &mut self.ready,
        }
    }

    /// True if the destination is up and can use another connection at any time.
    pub(super) fn wants_connection(&self) -> bool {
        // Idle connections, including those being opened, will each take a job.
        !self.is_down()
            && self.rate.is_none()
            && self.open < self.limit.min(self.allowed)
            && self.ready.len() > self.idle
    }

    /// True if more jobs are ready than idle and new connections could take now.
    pub(super) fn has_backlog(&self) -> bool {
        !self.is_down()
            && self.rate.is_none()
            && self.ready.len() > self.idle + self.limit.min(self.allowed).saturating_sub(self.open)
    }

    /// Returns the time of the next probe, or of the next connection that the route's rate allows.
    pub(super) fn wakes_at_ms(&self) -> Option<u64> {
        if self.ready.is_empty()
            || self.open >= self.route_connections_max.unwrap_or(usize::MAX).min(self.allowed)
        {
            return None;
        }
        let allowed_at_ms = self.rate.as_ref().map(RateLimit::next_at_ms);
        if self.is_down() {
            self.probe_at_ms.max(allowed_at_ms).filter(|_| !self.is_probed)
        } else {
            allowed_at_ms.filter(|_| self.idle == 0 && self.open < self.limit)
        }
    }

    /// Returns the time of the next probe, unless the destination is up or is being probed.
    pub(super) fn next_probe_at_ms(&self) -> Option<u64> {
        self.probe_at_ms.filter(|_| self.is_down() && !self.is_probed)
    }

    /// Checks that an open connection may start a transaction.
    pub(super) fn may_send(&self, now_ms: u64) -> Result<(), NoJob> {
        // Probes are opened regardless of the limit.
        if self.has_paused() && !self.is_down() && self.open > self.limit || self.open > self.allowed {
            return Err(NoJob::Surplus);
        }
        match self.rate.as_ref().map(RateLimit::next_at_ms) {
            Some(at_ms) if at_ms > now_ms => Err(NoJob::Until(at_ms)),
            _ => Ok(()),
        }
    }

    fn has_paused(&self) -> bool {
        self.throttle.as_ref().is_some_and(|throttle| throttle.has_paused)
    }

    /// Counts a refusal. If that starts a pause, halves the concurrency and returns the pause.
    pub(super) fn throttled(&mut self, refusal: Refusal, now_ms: u64, random: u32) -> Option<Pause> {
        self.throttle.take_if(|throttle| throttle.is_forgotten(now_ms));
        let pause =
            self.throttle.get_or_insert_default().refused(refusal, &mut self.ready, now_ms, random)?;
        self.limit = (self.limit.min(self.open) / 2).max(1);
        self.successes = 0;
        Some(pause)
    }

    /// Records a delivery, which ends a streak of refusals and grows the concurrency.
    pub(super) fn delivered(&mut self, parties: Parties, now_ms: u64, policy: ConcurrencyPolicy) {
        self.throttle.take_if(|throttle| throttle.is_forgotten(now_ms));
        if let Some(throttle) = &mut self.throttle {
            throttle.delivered(parties);
        }
        self.reached(policy);
    }

    /// Marks the destination as up, and keeps its concurrency.
    pub(super) fn answered(&mut self) {
        self.failures = 0;
        self.is_reachable = true;
        self.fails_mid_transaction = false;
        self.probe_at_ms = None;
        self.why = None;
        self.is_probed = false;
        self.last_closed_on = None;
    }

    /// Marks the destination as up after a delivery or an outage, and grows its concurrency.
    pub(super) fn reached(&mut self, policy: ConcurrencyPolicy) {
        self.answered();
        self.successes += 1;
        if self.successes >= self.rises_after && (self.successes >= RAMP_STEP || !self.has_paused()) {
            self.successes = 0;
            self.limit += 1;
            if !std::mem::take(&mut self.has_refused) {
                self.rises_after = (self.rises_after / 10).max(1);
            }
        }
        self.limit = self.limit.min(self.connections_max(policy));
    }

    /// Marks the destination as down and lowers its concurrency. Returns true if this counts as a
    /// new failure; connections that fail together count once.
    pub(super) fn not_reached(
        &mut self,
        why: &str,
        now_ms: u64,
        random: u32,
        policy: ConcurrencyPolicy,
    ) -> bool {
        self.is_probed = false;
        if self.probe_at_ms.is_some_and(|at| now_ms < at) {
            self.limit = self.limit.min(self.open.max(2) - 1);
            return false;
        }
        if self.is_reachable && self.open > 1 {
            // The host may just want no more connections. It is probed unless an open one succeeds
            // soon.
            if !std::mem::replace(&mut self.has_refused, true) {
                self.rises_after = (10 * self.rises_after).min(RISES_AFTER_MAX);
            }
            self.is_reachable = false;
            self.limit = self.open - 1;
            self.successes = 0;
            self.probe_at_ms = Some(now_ms + policy.probe.pause_ms(1, random));
            return false;
        }
        self.is_reachable = false;
        self.successes = 0;
        if self.open <= 1 {
            self.rises_after = 1;
            self.has_refused = false;
        }
        self.failures = self.failures.saturating_add(1);
        self.why = Some(DownReason::Failure(why.into()));
        self.limit = self.open.max(2) - 1;
        // Untrusted clients can aim DSNs at any host, and these are not urgent.
        let longest = if self.class == DestinationClass::Backscatter { BACKSCATTER_PROBE_MAX_MS } else { 0 };
        let probe = Backoff { max_ms: policy.probe.max_ms.max(longest), ..policy.probe };
        self.probe_at_ms = Some(now_ms + probe.pause_ms(self.failures, random));
        true
    }

    /// Records that the host disconnected after MAIL, or had no room. The message may be the cause,
    /// so the failure count rises to at most `failures_max` + 1.
    pub(super) fn failed_mid_transaction(
        &mut self,
        why: &str,
        failures_max: u32,
        now_ms: u64,
        random: u32,
        policy: ConcurrencyPolicy,
    ) -> bool {
        self.failures = self.failures.min(failures_max);
        self.is_reachable = false;
        self.fails_mid_transaction = true;
        self.not_reached(why, now_ms, random, policy)
    }

    /// Records that the host closed before accepting MAIL. While that happens to one sender only,
    /// the failure count rises to at most `failures_max` + 1. Otherwise the pauses grow as for an
    /// unreachable host.
    pub(super) fn closed_before_sender(
        &mut self,
        sender: &str,
        failures_max: u32,
        why: &str,
        now_ms: u64,
        random: u32,
        policy: ConcurrencyPolicy,
    ) {
        let last = self.last_closed_on.replace(sender.into());
        if last.is_none_or(|last| *last == *sender) {
            self.failures = self.failures.min(failures_max);
        }
        self.not_reached(why, now_ms, random, policy);
    }

    /// Requires a probe first, because an earlier leader failed `failures` times.
    pub(super) fn assume_unreachable(&mut self, failures: u32, now_ms: u64) {
        self.failures = failures.min(UNRESPONSIVE_AFTER);
        self.probe_at_ms = Some(now_ms);
        self.why = Some(DownReason::UnreachableBefore);
        self.limit = 1;
    }

    /// True while only probes may connect.
    pub(super) fn is_down(&self) -> bool {
        self.probe_at_ms.is_some()
    }

    /// Schedules another probe beside the running one, which may take long.
    pub(super) fn probe_again(&mut self, now_ms: u64, random: u32, policy: ConcurrencyPolicy) {
        if self.open < policy.connections_initial.min(self.connections_max(policy)) {
            self.is_probed = false;
            self.probe_at_ms = Some(now_ms + policy.probe.pause_ms(1, random));
        }
    }

    /// Resets the growth rate if the destination is down, because the host may have closed all
    /// connections at once.
    pub(super) fn all_closed(&mut self) {
        if self.is_down() {
            self.rises_after = 1;
            self.has_refused = false;
        }
    }

    /// Probes at once if the destination is down.
    pub(super) fn probe_now(&mut self, now_ms: u64) {
        if self.probe_at_ms.is_some() {
            self.probe_at_ms = Some(now_ms);
        }
    }

    /// True if the destination has no jobs and no state worth keeping.
    pub(super) fn is_idle(&self, now_ms: u64) -> bool {
        self.ready.is_empty()
            && !self.is_in_ready_ring
            && !self.awaits_further
            && self.open == 0
            && self.probe_at_ms.is_none_or(|at| at <= now_ms)
            && self.rate.as_ref().is_none_or(|rate| rate.next_at_ms() <= now_ms)
            && self.throttle.as_ref().is_none_or(|throttle| throttle.is_forgotten(now_ms))
    }
}

/// True if MX records name the hosts. A route's host may itself be called `mx`.
fn is_named_by_domain(key: &DestinationId) -> bool {
    let domain = key.strip_prefix("mx:").and_then(|rest| rest.split(['/', ',']).next());
    domain.is_some_and(|domain| domain.parse::<u16>().is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without the reset, the host would get one connection for the next ten thousand messages.
    #[test]
    fn concurrency_recovers_quickly_after_a_host_drops_all_connections() {
        let probe = Backoff { min_ms: 1000, max_ms: 8000 };
        let policy = ConcurrencyPolicy { connections_initial: 5, connections_max: 20, probe };
        let mut busy = Destination::new(&"busy".into(), policy);
        busy.open = 5;
        // It takes four, and says so whenever there is one more.
        for _ in 0..5 {
            (0..busy.rises_after).for_each(|_| busy.reached(policy));
            busy.not_reached("421", 0, 0, policy);
        }
        assert_eq!(busy.rises_after, RISES_AFTER_MAX);
        for _ in 0..4 {
            busy.failed_mid_transaction("4.4.2 lost connection", 0, 0, 0, policy);
        }
        busy.open = 0;
        busy.all_closed();
        let limit = busy.limit;
        (0..4).for_each(|_| busy.reached(policy));
        assert_eq!(busy.limit, limit + 4);
    }

    /// A host that closes on one sender delays others by the shortest pause. A host that closes on
    /// all is probed rarely, because each probe defers a message.
    #[test]
    fn a_host_that_hangs_up_on_one_sender_is_probed_sooner_than_on_all() {
        let policy = ConcurrencyPolicy {
            connections_initial: 5,
            connections_max: 20,
            probe: Backoff { min_ms: 1000, max_ms: 60_000 },
        };
        let hour = |sender: fn(u32) -> &'static str, failures_max| {
            let mut host = Destination::new(&"d".into(), policy);
            let mut now = 0;
            let mut asked = 0;
            host.open = 1;
            while now < 3_600_000 {
                host.closed_before_sender(sender(asked), failures_max, "421", now, 0, policy);
                now = host.probe_at_ms.unwrap();
                asked += 1;
            }
            asked
        };
        assert_eq!(hour(|_| "one", 0), 3600);
        assert!(hour(|_| "one", 4) < 240);
        assert!(hour(|n| ["one", "two"][n as usize % 2], 0) < 80);
    }
}
