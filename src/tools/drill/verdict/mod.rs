//! Pure. Judges a drill's history. A promise without evidence is unchecked, never kept.
//!
//! The test mail can show that a promise was kept. Customers' mail can break a promise too, but a
//! cluster may have none. `Judge::not_shown` lists all that the drill could not show, either way.
//!
//! The checks have these names in JSON, and are broken if:
//!
//! * `no_loss`: a test message got 250, did not arrive, and is no longer queued; or any message
//!   left the queue without an outcome.
//! * `intact`: any byte after the `Received` header differs, or a refused message arrives.
//! * `duplicates`: a test message arrives again, unless it first arrived within 3 s of an unplanned
//!   change of leader; or other mail gets more duplicates than P4 allows.
//! * `erasure`: a test message's body is readable in a data directory after `erase_within`. Each
//!   node searches the files that changed during the drill, and must first find a queued message.
//! * `balance`: on any node, accepted messages do not equal delivered, waiting and otherwise
//!   finished ones. All messages since feature level 9 count, DSNs too. Each outcome has its own
//!   replicated counter, and the queue counts those that wait independently.
//! * `service`: a client gets an error from a node that the fault did not affect, or the cluster
//!   stops relaying.
//! * `recovery`: a node does not accept mail again within `--timeout` after the fault.
//! * `routes`, `step_aside`, `status`, `take_over`: see their modules.
//!
//! A check without evidence is in `not_shown`, and makes the verdict `unchecked`. Two more entries
//! there leave the verdict alone, but stand in the headline and the cluster's record.
//! `customer_mail` means that none was delivered, a leader crashed, or a node's trace journal is
//! off, has a gap, is unreadable or has over a million records of the drill. `all_routes` means
//! that the cluster has no routes, or that some passed no test.

use std::collections::{BTreeMap, BTreeSet};

use Verdict::{Broken, Kept, Unchecked};
use holdfast_control::operations::drill::inspect::name_nodes;
use holdfast_core::text::{counted, measured_duration};
use serde::Serialize;

use super::customers::CustomerMail;
use super::failovers::{self, Failover};
use super::history::{Answer, Balance, Evidence, FaultRecord, History, Sent, Setup, StepAside};
use super::{fleet_verdict, routes, step_aside_verdict};
pub use holdfast_control::operations::drill::record::Verdict;

/// Message numbers that a finding lists.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, Serialize)]
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) promise: &'static str,
    pub(super) verdict: Verdict,
    pub(super) finding: String,
}

/// Something that the drill could not show.
#[derive(Debug, Serialize)]
pub(super) struct NotShown {
    /// The name of an unchecked [`Check`], or `customer_mail`, or `all_routes`.
    pub(super) name: &'static str,
    pub(super) subject: &'static str,
    pub(super) reason: String,
}

/// The drill's own mail in numbers. `None` is unknown.
#[derive(Debug, Serialize)]
pub(super) struct Figures {
    pub(super) accepted: usize,
    /// Accepted messages that reached the sink.
    pub(super) delivered: usize,
    pub(super) lost: Option<usize>,
    pub(super) twice: usize,
    /// Attempts at living nodes that got no 250.
    pub(super) not_accepted: usize,
    /// The longest attempt at a living node.
    pub(super) longest_wait_ms: Option<u64>,
    pub(super) no_quorum_ms: u64,
    pub(super) no_answer_ms: u64,
    pub(super) delivery_pause_ms: Option<u64>,
    /// Readable bodies, summed over the nodes.
    pub(super) bodies_readable: Option<usize>,
}

type Finding = (Verdict, String);

pub(super) struct Judge<'a> {
    setup: &'a Setup,
    history: &'a History,
    evidence: &'a Evidence,
    /// The arrival times of each message.
    copies: BTreeMap<u64, Vec<u64>>,
    accepted: usize,
    /// Accepted messages that did not arrive.
    missing: Vec<u64>,
    failovers: Vec<Failover>,
    pub(super) customers: CustomerMail,
}

/// Returns `2 test messages (no. 7, 9)`.
fn name_messages(numbers: &[u64]) -> String {
    let examples: Vec<String> = numbers.iter().take(EXAMPLES_MAX).map(u64::to_string).collect();
    let more = if numbers.len() > EXAMPLES_MAX { ", ..." } else { "" };
    format!("{} (no. {}{more})", counted(numbers.len(), "test message"), examples.join(", "))
}

impl<'a> Judge<'a> {
    pub(super) fn new(setup: &'a Setup, history: &'a History, evidence: &'a Evidence) -> Judge<'a> {
        let mut copies: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        history.received.iter().for_each(|copy| copies.entry(copy.number).or_default().push(copy.at_ms));
        let accepted: BTreeSet<u64> =
            history.sent.iter().filter(|sent| sent.is_accepted()).map(|sent| sent.number).collect();
        let missing = accepted.iter().copied().filter(|number| !copies.contains_key(number)).collect();
        let failovers = failovers::find(setup, history);
        let customers = CustomerMail::count(setup, history, evidence, &failovers);
        Judge { setup, history, evidence, copies, accepted: accepted.len(), missing, failovers, customers }
    }

    pub(super) fn figures(&self) -> Figures {
        let readable = self.evidence.searches.values().map(|search| search.readable).sum();
        let attempts = self.history.at_living_nodes();
        Figures {
            accepted: self.accepted,
            delivered: self.accepted - self.missing.len(),
            lost: self.lost(),
            twice: self.repeated(&|_| true).len(),
            not_accepted: attempts.iter().filter(|sent| !sent.is_accepted()).count(),
            no_answer_ms: self.history.no_answer_ms(),
            no_quorum_ms: self.spared().iter().map(History::no_quorum_ms).max().unwrap_or(0),
            longest_wait_ms: attempts.iter().map(|sent| sent.wait_ms()).max(),
            delivery_pause_ms: self.delivery_pause_ms().filter(|_| self.missing.is_empty()),
            bodies_readable: (self.in_each(|own| own.erasure()).0 != Unchecked).then_some(readable),
        }
    }

    /// Judges each promise. Those about the fault apply only to built-in drills.
    pub(super) fn checks(&self, is_built_in: bool) -> Vec<Check> {
        let mut all = vec![
            ("no_loss", "No accepted mail is lost", self.loss()),
            ("intact", "Mail arrives unchanged", self.integrity()),
            ("duplicates", "No needless duplicates", self.duplicates()),
            ("erasure", "Delivered mail is erased", self.erasure_everywhere()),
            ("balance", "The balance holds", self.in_each(|own| own.balance())),
        ];
        let is_fleet = !self.setup.datacenters.is_empty();
        if is_fleet {
            all.push(("take_over", "Another datacenter takes over", fleet_verdict::take_over(self.history)));
        }
        if let Some((fault, seen)) = self.step_aside() {
            let judge = |judge: fn(_, _) -> Finding| self.unconfirmed().unwrap_or(judge(fault, seen));
            all.push(("step_aside", "The leader steps aside", judge(step_aside_verdict::successor)));
            all.push(("status", "Status shows the fault", judge(step_aside_verdict::status)));
        }
        if is_built_in {
            let recovers = if is_fleet { "The fleet recovers" } else { "The cluster recovers" };
            all.push(("service", "Living nodes keep serving", self.service()));
            all.push(("recovery", recovers, self.recovery()));
        }
        let routes =
            self.in_each(|own| routes::judge(&own.setup.routes, &own.evidence.routes, &own.history.samples));
        all.push(("routes", "Routes keep working", routes));
        let check = |(name, promise, (verdict, finding)): (_, _, Finding)| {
            let (verdict, finding) = match verdict {
                Kept if self.evidence.interrupted.is_some() => {
                    (Unchecked, "no violation before the drill stopped".into())
                }
                Kept if self.accepted == 0 => (Unchecked, "no test message was accepted".into()),
                _ => (verdict, finding),
            };
            Check { name, promise, verdict, finding }
        };
        all.into_iter().map(check).collect()
    }

    /// Lists the unchecked ones among `checks`, and the mail and routes that the others say nothing about.
    pub(super) fn not_shown(&self, checks: &[Check]) -> Vec<NotShown> {
        let unchecked = checks.iter().filter(|check| check.verdict == Unchecked);
        let mut all = Vec::from_iter(unchecked.map(|check| NotShown {
            name: check.name,
            subject: check.promise,
            reason: check.finding.clone(),
        }));
        if !self.customers.limits.is_empty() {
            let reason = self.customers.limits.join("; ");
            all.push(NotShown { name: "customer_mail", subject: "Real mail", reason });
        }
        if checks.iter().any(|check| check.name == "routes" && check.verdict == Kept)
            && let (Unchecked, reason) = self.in_each(|own| {
                let limit = routes::limit(&own.setup.routes, &own.evidence.routes);
                limit.map_or((Kept, String::new()), |reason| (Unchecked, reason))
            })
        {
            all.push(NotShown { name: "all_routes", subject: "Working routes", reason });
        }
        all
    }

    /// Returns the fault of a leader that half worked, with what came of it.
    fn step_aside(&self) -> Option<(&'a FaultRecord, &'a StepAside)> {
        self.history.faults.iter().find_map(|fault| Some((fault, fault.step_aside.as_ref()?)))
    }

    /// Applies `judge` to the one cluster, or to each cluster of a fleet.
    fn in_each(&self, judge: fn(&Judge) -> Finding) -> Finding {
        if self.setup.datacenters.is_empty() {
            return judge(self);
        }
        let clusters = self.setup.datacenters.iter().zip(&self.evidence.datacenters);
        fleet_verdict::join(&Vec::from_iter(clusters.map(|((place, setup), evidence)| {
            // A cluster rightly keeps the copies of mail that waits in another.
            let evidence = Evidence { waiting: self.evidence.waiting, ..evidence.clone() };
            (place.name.as_str(), judge(&Judge::new(setup, &self.history.at(place), &evidence)))
        })))
    }

    /// Returns the history of the one cluster, or of each cluster of a fleet that did not crash.
    fn spared(&self) -> Vec<History> {
        if self.setup.datacenters.is_empty() {
            return vec![History { samples: self.history.samples.clone(), ..History::default() }];
        }
        let places = self.setup.datacenters.iter().map(|(place, _)| place);
        let is_spared = |first: u64| self.history.faults.iter().all(|fault| !fault.nodes.contains(&first));
        places.filter(|place| is_spared(place.first)).map(|place| self.history.at(place)).collect()
    }

    /// Counts the missing messages that cannot be in the queue. `None` while all of them may be.
    fn lost(&self) -> Option<usize> {
        match self.missing.len() {
            0 => Some(0),
            missing => missing.checked_sub(self.evidence.waiting?).filter(|lost| *lost > 0),
        }
    }

    fn loss(&self) -> Finding {
        let missing = name_messages(&self.missing);
        let unaccounted = self.customers.lost.unwrap_or(0);
        match (self.lost(), self.evidence.waiting) {
            (Some(1..), Some(0)) => (Broken, format!("{missing} left the queue and never arrived")),
            (Some(lost @ 1..), _) => {
                (Broken, format!("{missing} did not arrive; at least {lost} left the queue"))
            }
            _ if unaccounted > 0 => {
                (Broken, format!("{} left the queue without an outcome", counted(unaccounted, "message")))
            }
            (Some(0), _) => (Kept, format!("all {} accepted test messages arrived", self.accepted)),
            (None, Some(_)) => (Unchecked, format!("{missing} still waited when --timeout ran out")),
            (None, None) => (Unchecked, format!("{missing} had not arrived when the drill ended")),
        }
    }

    fn integrity(&self) -> Finding {
        let altered: Vec<u64> =
            self.history.received.iter().filter(|copy| !copy.is_intact).map(|copy| copy.number).collect();
        let refused = self.history.sent.iter().filter(|sent| matches!(sent.answer, Answer::Refused(_)));
        let revived: Vec<u64> =
            refused.map(|sent| sent.number).filter(|number| self.copies.contains_key(number)).collect();
        if !altered.is_empty() {
            (Broken, format!("{} arrived altered", name_messages(&altered)))
        } else if !revived.is_empty() {
            (Broken, format!("{} arrived despite a refusal", name_messages(&revived)))
        } else if self.copies.is_empty() {
            (Unchecked, "nothing arrived".into())
        } else {
            (Kept, "every byte matched, and no refused message arrived".into())
        }
    }

    /// Returns the messages that arrived more than once, at times that `selects` accepts.
    fn repeated(&self, selects: &dyn Fn(&[u64]) -> bool) -> Vec<u64> {
        self.copies
            .iter()
            .filter(|(_, times)| times.len() > 1 && selects(times))
            .map(|(number, _)| *number)
            .collect()
    }

    fn duplicates(&self) -> Finding {
        let (verdict, finding) = self.duplicates_of_test_mail();
        let Some(repeats) = self.customers.repeats_in_words() else { return (verdict, finding) };
        (if self.customers.exceeds_bound() { Broken } else { verdict }, format!("{repeats}; {finding}"))
    }

    /// P4: each failover may repeat, once, the deliveries that were under way.
    fn duplicates_of_test_mail(&self) -> Finding {
        let needless = self.repeated(&|times| {
            let mut unused = self.failovers.iter();
            !times[..times.len() - 1].iter().all(|at_ms| unused.any(|failover| failover.covers(*at_ms)))
        });
        let twice = self.repeated(&|_| true);
        if !needless.is_empty() && self.evidence.interrupted.is_none() {
            (
                Broken,
                format!("{} arrived again, and no leader's failure explains it", name_messages(&needless)),
            )
        } else if !twice.is_empty() {
            let verdict = if needless.is_empty() { Kept } else { Unchecked };
            (
                verdict,
                format!(
                    "{} arrived twice; SMTP cannot prevent that for mail in transit at a failure",
                    name_messages(&twice)
                ),
            )
        } else if self.copies.is_empty() {
            (Unchecked, "nothing arrived".into())
        } else {
            (Kept, "no test message arrived twice".into())
        }
    }

    fn members_without(&self, has: &dyn Fn(u64) -> bool) -> Option<String> {
        let lacking: BTreeSet<u64> =
            self.setup.members.iter().map(|member| member.id).filter(|id| !has(*id)).collect();
        (!lacking.is_empty()).then(|| name_nodes(&lacking))
    }

    fn erasure(&self) -> Finding {
        let searches = &self.evidence.searches;
        if let Some((node, found)) = searches.iter().find(|(_, found)| found.readable > 0) {
            // The bodies of mail that may still be queued are rightly there.
            let verdict = if self.evidence.waiting == Some(0) { Broken } else { Unchecked };
            let file = found.file.as_deref().unwrap_or("?");
            (verdict, format!("readable bodies on node {node}: {}, first in {file}", found.readable))
        } else if let Some(nodes) = self.members_without(&|id| searches.contains_key(&id)) {
            (Unchecked, format!("{nodes} could not be searched"))
        } else if let Some(nodes) = self.members_without(&|id| self.setup.search_proven.contains(&id)) {
            (Unchecked, format!("the search on {nodes} was not shown to find a queued body"))
        } else {
            (Kept, String::new())
        }
    }

    fn erasure_everywhere(&self) -> Finding {
        let searches = &self.evidence.searches;
        let mib = searches.values().map(|search| search.bytes).sum::<u64>() >> 20;
        match self.in_each(|own| own.erasure()) {
            (Kept, _) => {
                (Kept, format!("no body is readable in {mib} MiB of files on {} nodes", searches.len()))
            }
            finding => finding,
        }
    }

    fn balance(&self) -> Finding {
        let before = &self.setup.before;
        let after = &self.evidence.after;
        for (when, balances) in [("before", before), ("after", after)] {
            if let Some(wrong) = balances.iter().find(|own| !own.ledger.balances(own.waiting)) {
                let ledger = wrong.ledger;
                let node = wrong.node;
                let waiting = wrong.waiting;
                let sum = format!(
                    "{} + {waiting} + {}",
                    ledger.handed_off,
                    ledger.settled_otherwise() + ledger.ceded
                );
                return (
                    Broken,
                    format!(
                        "on node {node}, {when} the drill, {} is not {sum}",
                        ledger.accepted + ledger.adopted
                    ),
                );
            }
        }
        let (Some(first), Some(last)) = (before.first(), after.first()) else {
            return (Unchecked, "the counters could not be read".into());
        };
        let has = |balances: &[Balance], id| balances.iter().any(|own| own.node == id);
        // A node that joined during an own drill has no SMTP address and no earlier balance.
        let is_read = |id| has(after, id) && (has(before, id) || !self.setup.smtp.contains_key(&id));
        if let Some(nodes) = self.members_without(&is_read) {
            (Unchecked, format!("the counters of {nodes} could not be read"))
        } else if last.ledger.accepted < first.ledger.accepted + self.accepted as u64 {
            (Broken, "the cluster counts fewer new messages than it acknowledged to the drill".into())
        } else {
            (Kept, "the counters of every node add up, before and after".into())
        }
    }

    fn unconfirmed(&self) -> Option<Finding> {
        let faults = &self.history.faults;
        if self.evidence.interrupted.is_some() {
            return Some((Unchecked, "the drill did not run to its end".into()));
        }
        (faults.is_empty() || faults.iter().any(|fault| !fault.confirmed))
            .then(|| (Unchecked, "the intended fault was not seen to happen".into()))
    }

    fn service(&self) -> Finding {
        // A leader that half works may cost temporary failures until it has stepped aside.
        let is_excused = |sent: &&Sent| {
            self.step_aside().is_some_and(|(fault, seen)| {
                sent.is_temporary_failure()
                    && sent.ended_ms >= fault.ordered_ms
                    && Some(sent.begun_ms) <= seen.flowed_ms
            })
        };
        let (excused, attempts): (Vec<_>, Vec<_>) =
            self.history.at_living_nodes().into_iter().partition(is_excused);
        let failures: Vec<String> = attempts.iter().filter_map(|sent| sent.failure(self.setup)).collect();
        if self.history.faults.iter().any(|fault| fault.stalled) {
            (Broken, "the cluster stopped relaying mail during the fault".into())
        } else if let Some(first) = failures.first().filter(|_| self.evidence.interrupted.is_none()) {
            (Broken, format!("{} of {} attempts failed, first at {first}", failures.len(), attempts.len()))
        } else {
            let outage = self.history.faults.iter().find_map(|it| Some(it.alone_ms? - it.ordered_ms));
            let outage = outage.map(|ms| {
                format!(
                    "the drill's clients needed {} to get mail accepted again; otherwise ",
                    measured_duration(ms)
                )
            });
            let outage = outage.or((!excused.is_empty()).then(|| {
                format!(
                    "{} failed until the leader had stepped aside; otherwise ",
                    counted(excused.len(), "attempt")
                )
            }));
            let finding = format!(
                "{}all {} attempts at these nodes succeeded",
                outage.unwrap_or_default(),
                attempts.len()
            );
            self.unconfirmed().unwrap_or((Kept, finding))
        }
    }

    fn recovery(&self) -> Finding {
        let times: Option<Vec<u64>> = self
            .history
            .faults
            .iter()
            .map(|fault| Some(fault.recovered_ms?.saturating_sub(fault.ended_ms?)))
            .collect();
        self.unconfirmed().unwrap_or(match times.and_then(|times| times.into_iter().max()) {
            Some(ms) => {
                (Kept, format!("all nodes took mail {} after the fault ended", measured_duration(ms)))
            }
            None => (Broken, "not all nodes took mail again within --timeout".into()),
        })
    }

    /// Returns the longest time without an arrival while a message was on its way.
    fn delivery_pause_ms(&self) -> Option<u64> {
        let begun: BTreeMap<u64, u64> =
            self.history.sent.iter().map(|sent| (sent.number, sent.begun_ms)).collect();
        let received = &self.history.received;
        let mut oldest = u64::MAX;
        let pauses = received.iter().enumerate().rev().map(|(n, copy)| {
            oldest = oldest.min(*begun.get(&copy.number).unwrap_or(&copy.at_ms));
            let previous = received[..n].last().map_or(0, |previous| previous.at_ms);
            let resumed = self.history.faults.iter().filter_map(|fault| fault.sink_resumed_ms);
            let resumed = resumed.filter(|at_ms| *at_ms <= copy.at_ms).max().unwrap_or(0);
            copy.at_ms.saturating_sub(previous.max(oldest).max(resumed))
        });
        pauses.max()
    }
}

#[cfg(test)]
mod tests;
