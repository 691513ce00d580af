//! Pure. One destination: how many connections it bears, and when to look whether it is back.
//!
//! | state | connections | next state |
//! | --- | --- | --- |
//! | open | up to the limit, which rises by one with each success, or ever more slowly where one more was refused | down, when it was not reached |
//! | down | none until the probe time, then one; more, one by one, while a host that broke off takes senders again | open when it takes a message's sender, or says no to one; if it broke off or had no room, when it has ended a transaction; down for longer if not reached again |

use std::collections::VecDeque;
use std::sync::Arc;

use super::scheduler::{DestinationId, Job};
use crate::queue::retry::Backoff;

/// How connections to one destination rise, and how its probes slow down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConcurrencyPolicy {
    /// Connections to begin with.
    pub connections_initial: usize,
    /// Most connections.
    pub connections_max: usize,
    /// Pauses between probes.
    pub probe: Backoff,
}

/// After so many failures in a row a destination seems dead.
const UNRESPONSIVE_AFTER: u32 = 3;

/// One connection more is tried again after so many messages at the most.
const RISES_AFTER_MAX: u32 = 10_000;

/// The longest pause between looks for a host that gets nothing but notices, ms.
const HOUR_MS: u64 = 3_600_000;

/// How many classes there are.
pub(super) const CLASSES: usize = 4;

/// Who says where mail goes, and how sure it is that somebody is there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum DestinationClass {
    /// An operator: a route's hosts.
    Route,
    /// A domain, for mail of somebody who may send anywhere.
    Domain,
    /// A domain that seems dead.
    Unresponsive,
    /// A domain, for notices, which strangers can have sent to it.
    Notices,
}

/// A destination's jobs and its state.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) ready: VecDeque<Job>,
    /// Connections that are open or being opened.
    pub(super) open: usize,
    /// Those of them that wait for a job.
    pub(super) idle: usize,
    /// So many of them were opened while it was doubtful.
    pub(super) doubtful: usize,
    limit: usize,
    /// It takes mail, as far as is known.
    is_reachable: bool,
    /// Successes since the limit rose, and how many it takes: many where a host has refused one connection more than it has.
    successes: u32,
    rises_after: u32,
    /// Whether it has refused one since then.
    has_refused: bool,
    failures: u32,
    probe_at_ms: Option<u64>,
    /// Why it could not be reached, while it is down.
    pub(super) why: Option<Arc<str>>,
    /// It broke off behind a message's sender, or had no room for one, and has ended no transaction since: to take another sender is no sign that it is back.
    pub(super) breaks_off: bool,
    /// The last sender on whom it hung up since it took a message.
    hung_up_on: Option<Box<str>>,
    /// Whether somebody looks if it is back.
    pub(super) is_probed: bool,
    /// Whether it is among those that have a turn.
    pub(super) is_in_ready_ring: bool,
    /// Where it stands among those that are looked for.
    pub(super) due: Option<(DestinationClass, u64)>,
    /// What it is as long as it does not seem dead.
    class: DestinationClass,
}

impl Destination {
    pub(super) fn new(key: &DestinationId, pace: ConcurrencyPolicy) -> Destination {
        let class = match is_named_by_domain(key) {
            true if key.ends_with(BACKSCATTER_SUFFIX) => DestinationClass::Notices,
            true => DestinationClass::Domain,
            false => DestinationClass::Route,
        };
        Destination {
            ready: VecDeque::new(),
            open: 0,
            idle: 0,
            doubtful: 0,
            limit: pace.connections_initial.clamp(1, pace.connections_max),
            is_reachable: false,
            successes: 0,
            rises_after: 1,
            has_refused: false,
            failures: 0,
            probe_at_ms: None,
            why: None,
            breaks_off: false,
            hung_up_on: None,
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

    /// Whether another connection should be opened while it is there.
    pub(super) fn wants_connection(&self) -> bool {
        // One that waits takes the next job, and so does one that is being opened.
        self.probe_at_ms.is_none() && self.open < self.limit && self.ready.len() > self.idle
    }

    /// When it should be looked at again, if only time is in the way.
    pub(super) fn wakes_at_ms(&self) -> Option<u64> {
        self.probe_at_ms.filter(|_| !self.ready.is_empty() && !self.is_probed)
    }

    /// It took a message, or said no to one: it is there.
    pub(super) fn reached(&mut self, pace: ConcurrencyPolicy) {
        (self.failures, self.is_reachable, self.breaks_off) = (0, true, false);
        (self.probe_at_ms, self.why, self.is_probed, self.hung_up_on) = (None, None, false, None);
        self.successes += 1;
        if self.successes >= self.rises_after {
            (self.successes, self.limit) = (0, self.limit + 1);
            if !std::mem::take(&mut self.has_refused) {
                self.rises_after = (self.rises_after / 10).max(1);
            }
        }
        self.limit = self.limit.min(pace.connections_max);
    }

    /// It could not be reached, or broke off, for this reason. False if that was known: other connections that were opened before tell the same again,
    /// and it is no further away for that.
    pub(super) fn not_reached(
        &mut self,
        why: &str,
        now_ms: u64,
        random: u32,
        pace: ConcurrencyPolicy,
    ) -> bool {
        self.is_probed = false;
        if self.probe_at_ms.is_some_and(|at| now_ms < at) {
            self.limit = self.limit.min(self.open.max(2) - 1);
            return false;
        }
        if self.is_reachable && self.open > 1 {
            // It may take mail on the others, and want no more of them. If none of these says so soon, it is looked for.
            if !std::mem::replace(&mut self.has_refused, true) {
                self.rises_after = (10 * self.rises_after).min(RISES_AFTER_MAX);
            }
            (self.is_reachable, self.limit, self.successes) = (false, self.open - 1, 0);
            self.probe_at_ms = Some(now_ms + pace.probe.pause_ms(1, random));
            return false;
        }
        (self.is_reachable, self.successes) = (false, 0);
        if self.open <= 1 {
            (self.rises_after, self.has_refused) = (1, false);
        }
        self.failures = self.failures.saturating_add(1);
        self.why = Some(why.into());
        self.limit = self.open.max(2) - 1;
        // Strangers may have notices sent to whomever they like: nobody waits for these by the minute.
        let longest = if self.class == DestinationClass::Notices { HOUR_MS } else { 0 };
        let probe = Backoff { max_ms: pace.probe.max_ms.max(longest), ..pace.probe };
        self.probe_at_ms = Some(now_ms + probe.pause_ms(self.failures, random));
        true
    }

    /// It took a message's sender and broke off then, or had no room for it, perhaps for that message's sake: others wait no longer than after one more than so many
    /// failures.
    pub(super) fn failed_mid_transaction(
        &mut self,
        why: &str,
        most: u32,
        now_ms: u64,
        random: u32,
        pace: ConcurrencyPolicy,
    ) -> bool {
        (self.failures, self.is_reachable, self.breaks_off) = (self.failures.min(most), false, true);
        self.not_reached(why, now_ms, random, pace)
    }

    /// It answered, and hung up before it took this sender. While it does so with messages of one alone, others wait no longer than after one more than so many
    /// failures; a host that does it to everybody is one that is away, and is not asked by the second for each message that comes.
    pub(super) fn closed_before_sender(
        &mut self,
        sender: &str,
        most: u32,
        why: &str,
        now_ms: u64,
        random: u32,
        pace: ConcurrencyPolicy,
    ) {
        let last = self.hung_up_on.replace(sender.into());
        if last.is_none_or(|last| *last == *sender) {
            self.failures = self.failures.min(most);
        }
        self.not_reached(why, now_ms, random, pace);
    }

    /// An earlier leader could not reach it, for this reason: it is looked for before it counts as there.
    pub(super) fn assume_unreachable(&mut self, why: &str, times: u32, now_ms: u64) {
        self.failures = times.min(UNRESPONSIVE_AFTER);
        (self.probe_at_ms, self.why) = (Some(now_ms), Some(why.into()));
        self.limit = 1;
    }

    /// Whether it is down.
    pub(super) fn is_down(&self) -> bool {
        self.probe_at_ms.is_some()
    }

    /// It is looked for once more soon, beside who looks now: that may take long.
    pub(super) fn look_again(&mut self, now_ms: u64, random: u32, pace: ConcurrencyPolicy) {
        if self.open < pace.connections_initial.min(pace.connections_max) {
            (self.is_probed, self.probe_at_ms) = (false, Some(now_ms + pace.probe.pause_ms(1, random)));
        }
    }

    /// Its last connection was closed. How many it bears is found out anew if it is down: it may have ended all of them at once.
    pub(super) fn all_closed(&mut self) {
        if self.is_down() {
            (self.rises_after, self.has_refused) = (1, false);
        }
    }

    /// Looks for it at once.
    pub(super) fn probe_now(&mut self, now_ms: u64) {
        if self.probe_at_ms.is_some() {
            self.probe_at_ms = Some(now_ms);
        }
    }

    /// Whether nothing waits for it, and nothing has to be kept of it.
    pub(super) fn is_idle(&self, now_ms: u64) -> bool {
        self.ready.is_empty()
            && !self.is_in_ready_ring
            && self.open == 0
            && self.probe_at_ms.is_none_or(|at| at <= now_ms)
    }
}

/// What the names of destinations end with that are for notices alone.
pub const BACKSCATTER_SUFFIX: &str = "/notices";

/// Whether a domain's own records name the hosts. A route may have one that is called `mx`.
fn is_named_by_domain(key: &DestinationId) -> bool {
    let domain = key.strip_prefix("mx:").and_then(|rest| rest.split(['/', ',']).next());
    domain.is_some_and(|domain| domain.parse::<u16>().is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Else it has one connection for the next ten thousand messages.
    #[test]
    fn who_ends_all_connections_at_once_has_as_many_again_soon() {
        let probe = Backoff { min_ms: 1000, max_ms: 8000 };
        let pace = ConcurrencyPolicy { connections_initial: 5, connections_max: 20, probe };
        let mut busy = Destination::new(&"busy".into(), pace);
        busy.open = 5;
        // It takes four, and says so whenever there is one more.
        for _ in 0..5 {
            (0..busy.rises_after).for_each(|_| busy.reached(pace));
            busy.not_reached("421", 0, 0, pace);
        }
        assert_eq!(busy.rises_after, RISES_AFTER_MAX);
        for _ in 0..4 {
            busy.failed_mid_transaction("4.4.2 lost connection", 0, 0, 0, pace);
        }
        busy.open = 0;
        busy.all_closed();
        let limit = busy.limit;
        (0..4).for_each(|_| busy.reached(pace));
        assert_eq!(busy.limit, limit + 4);
    }

    /// Others wait for the shortest pause for each new message of one on whom it hangs up. Where it does so to all, it is not asked so often: each time a message
    /// is put off.
    #[test]
    fn who_hangs_up_on_one_is_asked_again_sooner_than_who_does_to_all() {
        let pace = ConcurrencyPolicy {
            connections_initial: 5,
            connections_max: 20,
            probe: Backoff { min_ms: 1000, max_ms: 60_000 },
        };
        let hour = |sender: fn(u32) -> &'static str, most| {
            let (mut host, mut now, mut asked) = (Destination::new(&"d".into(), pace), 0, 0);
            host.open = 1;
            while now < 3_600_000 {
                host.closed_before_sender(sender(asked), most, "421", now, 0, pace);
                (now, asked) = (host.probe_at_ms.unwrap(), asked + 1);
            }
            asked
        };
        assert_eq!(hour(|_| "one", 0), 3600);
        assert!(hour(|_| "one", 4) < 240);
        assert!(hour(|n| ["one", "two"][n as usize % 2], 0) < 80);
    }
}
