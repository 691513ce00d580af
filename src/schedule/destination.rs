//! Pure. One destination: its concurrency limit, and the probes while it is down.
//!
//! The limit starts at `connections_initial` and grows up to `connections_max`.
//!
//! | event | concurrency limit | state |
//! | --- | --- | --- |
//! | a transaction ends (`reached`) | one more per `rises_after` successes, at first one | up |
//! | one of several connections fails | the others; `rises_after` grows tenfold | briefly down |
//! | any other failure (`not_reached`) | the others, at least one | down, with a growing pause |
//!
//! A destination that is down gets one probe after each pause, and is up when it accepts or rejects
//! a sender. After a failure within a transaction it must complete one; until then each accepted
//! sender allows one more probe.

use std::collections::VecDeque;
use std::sync::Arc;

use super::job::{BACKSCATTER_SUFFIX, DestinationId, Job};
use crate::queue::retry::Backoff;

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

/// A destination's jobs and its state.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) ready: VecDeque<Job>,
    /// Connections that are open or being opened.
    pub(super) open: usize,
    /// Open connections that wait for a job.
    pub(super) idle: usize,
    /// Connections opened while the destination was unresponsive.
    pub(super) open_unresponsive: usize,
    limit: usize,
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
        Destination {
            ready: VecDeque::new(),
            open: 0,
            idle: 0,
            open_unresponsive: 0,
            limit: policy.connections_initial.clamp(1, policy.connections_max),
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
            due: None,
            class,
        }
    }

    pub(super) fn class(&self) -> DestinationClass {
        match self.class {
            DestinationClass::Domain if self.failures >= UNRESPONSIVE_AFTER => DestinationClass::Unresponsive,
            class => class,
        }
    }

    /// True if the destination is up and can use another connection.
    pub(super) fn wants_connection(&self) -> bool {
        // Idle connections, including those being opened, will each take a job.
        self.probe_at_ms.is_none() && self.open < self.limit && self.ready.len() > self.idle
    }

    /// Returns the next probe's time, if jobs wait and no probe is running.
    pub(super) fn wakes_at_ms(&self) -> Option<u64> {
        self.probe_at_ms.filter(|_| !self.ready.is_empty() && !self.is_probed)
    }

    /// Marks the destination as up after it accepted or rejected a message, and grows its
    /// concurrency.
    pub(super) fn reached(&mut self, policy: ConcurrencyPolicy) {
        (self.failures, self.is_reachable, self.fails_mid_transaction) = (0, true, false);
        (self.probe_at_ms, self.why, self.is_probed, self.last_closed_on) = (None, None, false, None);
        self.successes += 1;
        if self.successes >= self.rises_after {
            (self.successes, self.limit) = (0, self.limit + 1);
            if !std::mem::take(&mut self.has_refused) {
                self.rises_after = (self.rises_after / 10).max(1);
            }
        }
        self.limit = self.limit.min(policy.connections_max);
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
            (self.is_reachable, self.limit, self.successes) = (false, self.open - 1, 0);
            self.probe_at_ms = Some(now_ms + policy.probe.pause_ms(1, random));
            return false;
        }
        (self.is_reachable, self.successes) = (false, 0);
        if self.open <= 1 {
            (self.rises_after, self.has_refused) = (1, false);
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
        (self.failures, self.is_reachable, self.fails_mid_transaction) =
            (self.failures.min(failures_max), false, true);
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
        (self.probe_at_ms, self.why) = (Some(now_ms), Some(DownReason::UnreachableBefore));
        self.limit = 1;
    }

    /// True while only probes may connect.
    pub(super) fn is_down(&self) -> bool {
        self.probe_at_ms.is_some()
    }

    /// Schedules another probe beside the running one, which may take long.
    pub(super) fn probe_again(&mut self, now_ms: u64, random: u32, policy: ConcurrencyPolicy) {
        if self.open < policy.connections_initial.min(policy.connections_max) {
            (self.is_probed, self.probe_at_ms) = (false, Some(now_ms + policy.probe.pause_ms(1, random)));
        }
    }

    /// Resets the growth rate if the destination is down, because the host may have closed all
    /// connections at once.
    pub(super) fn all_closed(&mut self) {
        if self.is_down() {
            (self.rises_after, self.has_refused) = (1, false);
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
            && self.open == 0
            && self.probe_at_ms.is_none_or(|at| at <= now_ms)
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
    fn who_ends_all_connections_at_once_has_as_many_again_soon() {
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
    fn who_hangs_up_on_one_is_asked_again_sooner_than_who_does_to_all() {
        let policy = ConcurrencyPolicy {
            connections_initial: 5,
            connections_max: 20,
            probe: Backoff { min_ms: 1000, max_ms: 60_000 },
        };
        let hour = |sender: fn(u32) -> &'static str, failures_max| {
            let (mut host, mut now, mut asked) = (Destination::new(&"d".into(), policy), 0, 0);
            host.open = 1;
            while now < 3_600_000 {
                host.closed_before_sender(sender(asked), failures_max, "421", now, 0, policy);
                (now, asked) = (host.probe_at_ms.unwrap(), asked + 1);
            }
            asked
        };
        assert_eq!(hour(|_| "one", 0), 3600);
        assert!(hour(|_| "one", 4) < 240);
        assert!(hour(|n| ["one", "two"][n as usize % 2], 0) < 80);
    }
}
