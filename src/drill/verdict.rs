//! Pure. Judges a drill's history. A promise without evidence is unchecked, never kept.

use std::collections::{BTreeMap, BTreeSet};

use Verdict::{Broken, Kept, Unchecked};
use holdfast_control::operations::drill::inspect::name_nodes;
use holdfast_core::text::{counted, measured_duration};
use serde::Serialize;

use super::history::{Answer, Balance, Evidence, History, Setup};
use super::{fleet_verdict, routes};
pub(crate) use holdfast_control::operations::drill::record::Verdict;

/// Time around a change of leader in which a delivery's result may have been lost.
const SETTLE_MARGIN_MS: u64 = 3000;
/// Message numbers that a finding lists.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, Serialize)]
pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) promise: &'static str,
    pub(super) verdict: Verdict,
    pub(super) finding: String,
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
}

/// Returns `2 messages (no. 7, 9)`.
fn name_messages(numbers: &[u64]) -> String {
    let examples: Vec<String> = numbers.iter().take(EXAMPLES_MAX).map(u64::to_string).collect();
    let more = if numbers.len() > EXAMPLES_MAX { ", ..." } else { "" };
    format!("{} (no. {}{more})", counted(numbers.len(), "message"), examples.join(", "))
}

impl<'a> Judge<'a> {
    pub(super) fn new(setup: &'a Setup, history: &'a History, evidence: &'a Evidence) -> Judge<'a> {
        let mut copies: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        history.received.iter().for_each(|copy| copies.entry(copy.number).or_default().push(copy.at_ms));
        let accepted: BTreeSet<u64> =
            history.sent.iter().filter(|sent| sent.is_accepted()).map(|sent| sent.number).collect();
        let missing = accepted.iter().copied().filter(|number| !copies.contains_key(number)).collect();
        Judge { setup, history, evidence, copies, accepted: accepted.len(), missing }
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
        match (self.lost(), self.evidence.waiting) {
            (Some(0), _) => (Kept, format!("all {} accepted messages arrived", self.accepted)),
            (Some(_), Some(0)) => (Broken, format!("{missing} left the queue and never arrived")),
            (Some(lost), _) => (Broken, format!("{missing} did not arrive; at least {lost} left the queue")),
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

    /// Returns each unplanned change of leader: the last sight of the old and the first of the new.
    fn failovers(&self) -> Vec<(u64, u64)> {
        let mut changes = Vec::new();
        for history in self.spared() {
            let mut terms: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
            for sample in &history.samples {
                if let Some(term) = sample.leads {
                    terms.entry(term).or_insert((sample.at_ms, 0)).1 = sample.at_ms;
                }
            }
            let pairs = terms.values().zip(terms.values().skip(1));
            changes.extend(pairs.map(|(old, new)| (old.1.min(new.0), new.0)));
        }
        if !self.setup.datacenters.is_empty() {
            // A crashed datacenter delivers nothing more, so only the moment of the crash counts.
            changes.extend(self.history.faults.iter().filter_map(|fault| fault.began_ms.zip(fault.began_ms)));
            changes.sort_unstable();
        }
        for fault in self.history.faults.iter().filter(|fault| fault.hands_over) {
            if let Some(planned) = changes.iter().position(|(_, new)| *new >= fault.ordered_ms) {
                changes.remove(planned);
            }
        }
        changes
    }

    /// P4: each failover may repeat, once, the deliveries that were under way.
    fn duplicates(&self) -> Finding {
        let failovers = self.failovers();
        let needless = self.repeated(&|times| {
            let mut unused = failovers.iter();
            !times[..times.len() - 1].iter().all(|at| {
                unused.any(|(old, new)| {
                    (old.saturating_sub(SETTLE_MARGIN_MS)..=new + SETTLE_MARGIN_MS).contains(at)
                })
            })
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
            (Kept, "no message arrived twice".into())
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
        let (before, after) = (&self.setup.before, &self.evidence.after);
        for (when, balances) in [("before", before), ("after", after)] {
            if let Some(wrong) = balances.iter().find(|own| !own.ledger.balances(own.waiting)) {
                let (ledger, node, waiting) = (wrong.ledger, wrong.node, wrong.waiting);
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
        let attempts = self.history.at_living_nodes();
        let failures: Vec<String> = attempts.iter().filter_map(|sent| sent.failure(self.setup)).collect();
        if self.history.faults.iter().any(|fault| fault.stalled) {
            (Broken, "the cluster stopped relaying mail during the fault".into())
        } else if let Some(first) = failures.first().filter(|_| self.evidence.interrupted.is_none()) {
            (Broken, format!("{} of {} attempts failed, first at {first}", failures.len(), attempts.len()))
        } else {
            let outage = self.history.faults.iter().find_map(|it| Some(it.alone_ms? - it.ordered_ms));
            let outage = outage.map(|ms| {
                format!(
                    "the drill's clients needed {} to get mail accepted again; otherwise  ",
                    measured_duration(ms)
                )
            });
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
mod tests {
    use holdfast_control::operations::drill::fleet::Adoption;
    use holdfast_control::operations::drill::inspect::DrillMember;
    use holdfast_control::operations::drill::search::SearchResult;
    use holdfast_control::operations::route_survey::RouteSurvey;
    use holdfast_core::queue::ledger::Ledger;

    use super::*;
    use crate::drill::history::{FaultRecord, NodeState, Place, Received, Routes, Sample, Sent, TakeOver};

    struct Case {
        setup: Setup,
        history: History,
        evidence: Evidence,
    }

    impl Case {
        /// Node 2 relays message `n` at second `10 n`. Node 1 leads and fails at second 10.
        fn good() -> Case {
            let member = |id| DrillMember { id, admin: "a".into(), power: "p".into(), network: "n".into() };
            let balances = |count| {
                let ledger = Ledger { accepted: count, handed_off: count, ..Ledger::default() };
                [1, 2].map(|node| Balance { node, ledger, waiting: 0 }).to_vec()
            };
            let sent = |n| Sent {
                number: n,
                node: 2,
                begun_ms: n * 10_000,
                ended_ms: n * 10_000 + 5,
                answer: Answer::Accepted,
            };
            let leads = |node, at_ms| Sample {
                node,
                at_ms,
                state: NodeState::Leader,
                lacks_quorum: false,
                leads: Some(node),
                waiting: 0,
            };
            let routes = |leader| {
                let survey =
                    RouteSurvey { routes: [("a.example".into(), None)].into(), ..Default::default() };
                Routes { leader: Some(leader), surveys: [1, 2, 3].map(|id| (id, survey.clone())).into() }
            };
            let fault = FaultRecord {
                nodes: [1].into(),
                ordered_ms: 10_000,
                ended_ms: Some(15_000),
                recovered_ms: Some(16_000),
                confirmed: true,
                ..FaultRecord::default()
            };
            Case {
                setup: Setup {
                    members: vec![member(1), member(2)],
                    smtp: [1, 2].map(|id| (id, String::new())).into(),
                    before: balances(5),
                    search_proven: [1, 2].into(),
                    routes: routes(1),
                    ..Setup::default()
                },
                history: History {
                    sent: (0..3).map(sent).collect(),
                    received: (0..3)
                        .map(|n| Received { number: n, at_ms: n * 10_000 + 9, is_intact: true })
                        .collect(),
                    samples: vec![leads(1, 0), leads(1, 9900), leads(2, 11_000)],
                    events: Vec::new(),
                    faults: vec![fault],
                },
                evidence: Evidence {
                    interrupted: None,
                    waiting: Some(0),
                    searches: [1, 2].map(|id| (id, SearchResult::default())).into(),
                    after: balances(8),
                    routes: routes(2),
                    datacenters: Vec::new(),
                },
            }
        }

        fn repeat(&mut self, number: u64) -> &mut Case {
            self.history.received.push(Received { number, at_ms: 11_500, is_intact: true });
            self
        }

        fn miss(&mut self, waiting: Option<usize>) {
            self.history.received.truncate(1);
            self.evidence.waiting = waiting;
        }

        fn fail_at(&mut self, node: u64, at: u64) {
            let answer = Answer::Failed("reset".into());
            self.history.sent.push(Sent { number: 9, node, begun_ms: at, ended_ms: at, answer });
        }

        fn block(routes: &mut Routes, node: u64) {
            routes.surveys.get_mut(&node).unwrap().routes.insert("a.example".into(), Some("refused".into()));
        }

        fn judge(&self) -> Judge<'_> {
            Judge::new(&self.setup, &self.history, &self.evidence)
        }
    }

    #[test]
    fn the_longest_wait_counts_only_living_nodes() {
        let mut case = Case::good();
        for (node, ended_ms) in [(1, 14_000), (2, 12_400)] {
            case.history.sent.push(Sent {
                number: 9,
                node,
                begun_ms: 11_000,
                ended_ms,
                answer: Answer::Accepted,
            });
        }
        assert_eq!(case.judge().figures().longest_wait_ms, Some(1400));
    }

    #[test]
    fn a_restart_in_an_own_drill_hides_no_full_disk() {
        for (reply, counted) in [
            ("452 4.3.1 Error: no room", 1),
            ("452 4.3.1 full", 1),
            ("421 4.3.2 shutting down", 0),
            ("421 4.7.0 no room for a session", 0),
        ] {
            let mut case = Case::good();
            case.history.faults.clear();
            let sent = &mut case.history.sent[0];
            sent.answer = Answer::Refused(reply.into());
            let (node, at_ms, state) = (sent.node, sent.ended_ms + 1000, NodeState::Silent);
            case.history.samples =
                vec![Sample { node, at_ms, state, lacks_quorum: false, leads: None, waiting: 0 }];
            assert_eq!(case.judge().figures().not_accepted, counted, "{reply}");
        }
    }

    #[test]
    fn a_lost_quorum_shows_in_the_figures_of_an_own_drill_and_an_election_does_not() {
        let figures = |silent: &[u64], lacks_quorum| {
            let mut case = Case::good();
            case.history.faults.clear();
            case.history.samples.clear();
            for (at_ms, node) in [0, 10_000, 19_000].into_iter().flat_map(|at| [(at, 1), (at, 2), (at, 3)]) {
                let (state, lacks_quorum) = match node {
                    _ if at_ms == 10_000 && silent.contains(&node) => (NodeState::Silent, false),
                    _ if at_ms == 10_000 && lacks_quorum => (NodeState::Impaired, true),
                    2 if at_ms != 10_000 => (NodeState::Leader, false),
                    _ => (NodeState::Follower, false),
                };
                let leads = (state == NodeState::Leader).then_some(1);
                case.history.samples.push(Sample { node, at_ms, state, lacks_quorum, leads, waiting: 0 });
            }
            case.history.sent[1].ended_ms = 19_722;
            let figures = case.judge().figures();
            (figures.no_quorum_ms, figures.longest_wait_ms)
        };
        assert_eq!(figures(&[1, 3], true), (9000, Some(9722)));
        assert_eq!(figures(&[], true), (9000, Some(9722)));
        assert_eq!(figures(&[2], false), (0, Some(5)));
        assert_eq!(figures(&[1, 2, 3], false).0, 0, "the drill itself may be cut off");
    }

    #[test]
    fn each_forged_history_fails_exactly_its_promise() {
        #[track_caller]
        fn check(expected: &str, forge: fn(&mut Case)) {
            let mut case = Case::good();
            forge(&mut case);
            let failed = case.judge().checks(true).into_iter().filter(|check| check.verdict != Kept);
            let failed: Vec<String> =
                failed.map(|check| format!("{} {:?}", check.name, check.verdict)).collect();
            assert_eq!(failed.join(", "), expected);
        }
        check("", |_| {});
        check("no_loss Broken", |c| c.miss(Some(0)));
        check("no_loss Broken", |c| c.miss(Some(1)));
        check("no_loss Unchecked", |c| c.miss(Some(2)));
        check("no_loss Unchecked", |c| c.miss(None));
        check("intact Broken", |c| c.history.received[0].is_intact = false);
        check("intact Broken, service Broken", |c| c.history.sent[0].answer = Answer::Refused("451".into()));
        check("", |c| _ = c.repeat(1));
        check("duplicates Broken", |c| _ = c.repeat(0));
        check("duplicates Broken", |c| _ = c.repeat(1).repeat(1));
        check("duplicates Broken", |c| c.repeat(1).history.faults[0].hands_over = true);
        check("erasure Broken", |c| c.evidence.searches.get_mut(&2).unwrap().readable = 1);
        check("erasure Unchecked", |c| _ = c.evidence.searches.remove(&2));
        check("erasure Unchecked", |c| c.setup.search_proven.clear());
        check("balance Broken", |c| c.setup.before[1].waiting = 1);
        check("balance Broken", |c| c.evidence.after[1].ledger.handed_off -= 1);
        check("balance Broken", |c| c.evidence.after = c.setup.before.clone());
        check("balance Unchecked", |c| c.setup.before.truncate(1));
        check("balance Unchecked", |c| c.evidence.after.truncate(1));
        check("", |c| c.fail_at(1, 12_000));
        check("service Broken", |c| c.fail_at(1, 17_000));
        check("service Broken", |c| c.fail_at(2, 12_000));
        check("service Broken", |c| c.history.faults[0].stalled = true);
        check("routes Broken", |c| Case::block(&mut c.evidence.routes, 2));
        check("routes Broken", |c| {
            // Leadership has gone back, because only node 1 is admitted.
            Case::block(&mut c.evidence.routes, 2);
            c.evidence.routes.leader = Some(1);
        });
        check("", |c| Case::block(&mut c.evidence.routes, 3));
        check("", |c| {
            [&mut c.setup.routes, &mut c.evidence.routes].into_iter().for_each(|it| Case::block(it, 1))
        });
        check("routes Unchecked", |c| _ = c.evidence.routes.surveys.remove(&2));
        check("recovery Broken", |c| c.history.faults[0].recovered_ms = None);
        check("service Unchecked, recovery Unchecked", |c| c.history.faults[0].confirmed = false);
    }

    /// As [`Case::good`] in `lv`, whose nodes have the numbers 1 and 2. `la`, with node 3, accepts
    /// message 7 and crashes.
    fn good_fleet() -> Case {
        let mut case = Case::good();
        let place = |name: &str, first, ids: &[u64]| Place { name: name.into(), first, ids: ids.into() };
        let own = Case::good();
        case.setup.datacenters =
            vec![(place("lv", 1, &[1, 2]), own.setup.clone()), (place("la", 3, &[1]), own.setup)];
        case.evidence.datacenters = vec![own.evidence.clone(), own.evidence];
        case.history.samples.truncate(2);
        case.history.sent.push(Sent {
            number: 7,
            node: 3,
            begun_ms: 9000,
            ended_ms: 9005,
            answer: Answer::Accepted,
        });
        case.history.received.push(Received { number: 7, at_ms: 14_000, is_intact: true });
        let take_over = Some(TakeOver::Done(Adoption { heir: "lv".into(), adopted: 1 }));
        let fault = &mut case.history.faults[0];
        (fault.nodes, fault.began_ms, fault.take_over) = ([3].into(), Some(10_000), take_over);
        case
    }

    #[test]
    fn each_forged_history_of_a_fleet_fails_exactly_its_promise() {
        type Forgery = fn(&mut Case);
        let cases: [(&str, &str, Forgery); 12] = [
            ("", "", |c| {
                c.history.faults[0].alone_ms = Some(13_000);
                c.fail_at(2, 12_000)
            }),
            ("service Broken", "node 2", |c| {
                c.history.faults[0].alone_ms = Some(11_000);
                c.fail_at(2, 12_000)
            }),
            ("", "", |_| {}),
            ("take_over Broken", "1 of 1 test message", |c| c.history.received[3].at_ms = 15_500),
            ("take_over Unchecked", "no test mail waited", |c| c.history.received[3].at_ms = 9500),
            ("take_over Broken", "no witness", |c| {
                c.history.faults[0].take_over = Some(TakeOver::Failed("no witness".into()))
            }),
            ("", "", |c| _ = c.repeat(1)),
            ("duplicates Broken", "no. 7", |c| c.history.received.push(c.history.received[3])),
            ("erasure Broken", "in la, ", |c| {
                c.evidence.datacenters[1].searches.get_mut(&1).unwrap().readable = 1
            }),
            ("balance Broken", "in la, on node 1", |c| c.evidence.datacenters[1].after[0].ledger.ceded = 1),
            ("service Broken", "node 2 of lv", |c| c.fail_at(2, 12_000)),
            ("routes Broken", "in lv, ", |c| Case::block(&mut c.evidence.datacenters[0].routes, 2)),
        ];
        for (expected, words, forge) in cases {
            let mut case = good_fleet();
            forge(&mut case);
            let failed =
                Vec::from_iter(case.judge().checks(true).into_iter().filter(|it| it.verdict != Kept));
            let names =
                Vec::from_iter(failed.iter().map(|check| format!("{} {:?}", check.name, check.verdict)));
            assert_eq!(names.join(", "), expected);
            assert!(failed.iter().all(|check| check.finding.contains(words)), "{failed:?}");
        }
    }

    #[test]
    fn an_interrupted_or_empty_drill_keeps_nothing() {
        let (mut interrupted, mut empty) = (Case::good(), Case::good());
        interrupted.evidence.interrupted = Some("stopped".into());
        empty.history.sent.clear();
        for case in [interrupted, empty] {
            assert!(case.judge().checks(true).iter().all(|check| check.verdict == Unchecked));
        }
    }

    #[test]
    fn idle_time_is_no_pause_in_delivery() {
        let mut case = Case::good();
        assert_eq!(case.judge().figures().delivery_pause_ms, Some(9));
        case.history.received[1].at_ms = 11_400;
        assert_eq!(case.judge().figures().delivery_pause_ms, Some(1400));
    }
}
