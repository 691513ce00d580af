//! Pure. The record of a drill. Times are milliseconds since its start, on the operator's machine.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_control::operations::drill::fleet::Adoption;
use holdfast_control::operations::drill::inspect::{DrillMember, NodeView};
use holdfast_control::operations::drill::mail::NodeMail;
use holdfast_control::operations::drill::search::SearchResult;
use holdfast_control::operations::route_survey::RouteSurvey;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::ledger::Ledger;
use serde::{Deserialize, Serialize};

/// The facts that are settled before the first numbered message.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) secret: String,
    pub(super) cluster: String,
    pub(super) started_unix_ms: i64,
    pub(super) members: Vec<DrillMember>,
    /// The SMTP address of each node.
    pub(super) smtp: BTreeMap<u64, String>,
    pub(super) before: Vec<Balance>,
    /// The nodes whose search found the control messages while these were queued.
    pub(super) search_proven: BTreeSet<u64>,
    #[serde(default)]
    pub(super) routes: Routes,
    /// The clusters of a fleet's drill. All else then names their nodes by [`Place::number`].
    #[serde(skip)]
    pub(super) datacenters: Vec<(Place, Setup)>,
    /// The cell and the datacenter of each of those clusters, by its name.
    #[serde(skip)]
    pub(super) sites: BTreeMap<String, (Cell, String)>,
}

impl Setup {
    /// Returns `node 2`, or in a fleet's drill `node 2 of lv`.
    pub(super) fn node_name(&self, number: u64) -> String {
        let named = self.datacenters.iter().find_map(|(place, _)| Some(place.node_name(place.id(number)?)));
        named.unwrap_or_else(|| format!("node {number}"))
    }
}

/// A cluster's place in a fleet's drill, which numbers all nodes from 1.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) name: String,
    /// The number of its first node.
    pub(super) first: u64,
    /// The ids of its nodes.
    pub(super) ids: Vec<u64>,
}

impl Place {
    /// Returns the number of node `id`.
    pub(super) fn number(&self, id: u64) -> u64 {
        self.first + self.ids.iter().take_while(|own| **own != id).count() as u64
    }

    /// Returns the id of the node with this number, if it is of this cluster.
    pub(super) fn id(&self, number: u64) -> Option<u64> {
        self.ids.get(number.checked_sub(self.first)? as usize).copied()
    }

    pub(super) fn node_name(&self, id: u64) -> String {
        format!("node {id} of {}", self.name)
    }
}

/// The real routes at one time, as each node that answered finds them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Routes {
    pub(super) leader: Option<u64>,
    pub(super) surveys: BTreeMap<u64, RouteSurvey>,
}

impl Routes {
    pub(super) fn of_leader(&self) -> Option<&RouteSurvey> {
        self.surveys.get(&self.leader?)
    }
}

/// One node's count of all mail in the cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Balance {
    pub(super) node: u64,
    #[serde(flatten)]
    pub(super) ledger: Ledger,
    pub(super) waiting: u64,
}

impl Balance {
    /// Returns the balance of each node, the most current one first.
    pub(super) fn of_all(views: &BTreeMap<u64, NodeView>) -> Vec<Balance> {
        let mut views = Vec::from_iter(views);
        views.sort_by_key(|(_, view)| std::cmp::Reverse((view.leads, view.applied)));
        let balance = |(id, view): (&u64, &NodeView)| {
            Some(Balance { node: *id, ledger: view.ledger?, waiting: view.waiting })
        };
        views.into_iter().filter_map(balance).collect()
    }

    /// Counts the messages that entered the queue, and are neither there nor settled.
    pub(super) fn missing(&self) -> u64 {
        let Balance { ledger, waiting, .. } = self;
        let known =
            ledger.handed_off + waiting + ledger.quarantined + ledger.settled_otherwise() + ledger.ceded;
        (ledger.accepted + ledger.adopted).saturating_sub(known)
    }
}

/// The end of one attempt to send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Answer {
    Accepted,
    /// The node replied with this 4yz or 5yz.
    Refused(String),
    /// The connection failed for this reason. The node may have kept the message.
    Failed(String),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) node: u64,
    pub(super) begun_ms: u64,
    pub(super) ended_ms: u64,
    pub(super) answer: Answer,
}

impl Sent {
    pub(super) fn is_accepted(&self) -> bool {
        self.answer == Answer::Accepted
    }

    /// True if the reply's codes say "mail system full" (RFC 3463 §3.4).
    fn lacked_room(&self) -> bool {
        matches!(&self.answer, Answer::Refused(reply) if reply.split([' ', '-']).take(2).eq(["452", "4.3.1"]))
    }

    /// True if the client would try again.
    pub(super) fn is_temporary_failure(&self) -> bool {
        !self.is_accepted() && !matches!(&self.answer, Answer::Refused(reply) if reply.starts_with('5'))
    }

    /// Describes the attempt if it got no 250.
    pub(super) fn failure(&self, setup: &Setup) -> Option<String> {
        match &self.answer {
            Answer::Accepted => None,
            Answer::Refused(why) | Answer::Failed(why) => {
                Some(format!("{}: {why}", setup.node_name(self.node)))
            }
        }
    }

    pub(super) fn wait_ms(&self) -> u64 {
        self.ended_ms.saturating_sub(self.begun_ms)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Received {
    pub(super) number: u64,
    pub(super) at_ms: u64,
    pub(super) is_intact: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeState {
    Leader,
    Follower,
    /// The node answers, but has no quorum or refuses mail.
    Impaired,
    Silent,
}

impl NodeState {
    pub(super) fn of(view: Option<&NodeView>) -> NodeState {
        match view {
            None => NodeState::Silent,
            Some(view) if !view.has_quorum || view.why_not.is_some() => NodeState::Impaired,
            Some(view) if view.leads => NodeState::Leader,
            Some(_) => NodeState::Follower,
        }
    }

    pub(super) fn is_serving(self) -> bool {
        matches!(self, NodeState::Leader | NodeState::Follower)
    }
}

/// The result of polling a node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) node: u64,
    pub(super) at_ms: u64,
    pub(super) state: NodeState,
    /// True if the node answered that it has no contact with a majority.
    #[serde(default)]
    pub(super) lacks_quorum: bool,
    /// The term that the node leads.
    pub(super) leads: Option<u64>,
    /// Messages in the whole queue.
    pub(super) waiting: u64,
    /// The most connections to destinations that the node has had during the drill.
    #[serde(default)]
    pub(super) connections: u64,
}

impl Sample {
    fn is_silent(&self) -> bool {
        self.state == NodeState::Silent
    }
}

/// A line of the timeline.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    pub(super) text: String,
}

/// A line of the journal file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    Sent(Sent),
    Received(Received),
    Sample(Sample),
    Event(Event),
}

/// The course of one fault. A time is missing if that point was not reached.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct FaultRecord {
    pub(super) nodes: BTreeSet<u64>,
    /// The order to the node, or the prompt to the operator.
    pub(super) ordered_ms: u64,
    pub(super) began_ms: Option<u64>,
    pub(super) ended_ms: Option<u64>,
    /// The time from which all nodes took mail again.
    pub(super) recovered_ms: Option<u64>,
    /// True once the drill has seen the fault's effect.
    pub(super) confirmed: bool,
    /// True if the other nodes relayed no mail while the fault lasted.
    pub(super) stalled: bool,
    /// True if the leader hands over in good order, which excuses no duplicate.
    pub(super) hands_over: bool,
    /// Sentences on what was seen of a fault that the operator caused.
    pub(super) remarks: Vec<String>,
    /// The time until which the sink withheld its replies on purpose.
    #[serde(skip)]
    pub(super) sink_resumed_ms: Option<u64>,
    /// If only one datacenter was left: the time until which it had all mail of the others.
    #[serde(skip)]
    pub(super) copied_until_ms: Option<u64>,
    /// The time from which that one took mail again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) alone_ms: Option<u64>,
    /// The takeover of a crashed datacenter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) take_over: Option<TakeOver>,
    /// The cluster's reaction to a leader that half works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) step_aside: Option<StepAside>,
}

/// The course of a leader's stepping aside. A time is missing if that point was not reached.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct StepAside {
    /// The words by which `status` must name the fault.
    #[serde(skip)]
    pub(super) words: &'static str,
    /// The first sight of another leader.
    pub(super) led_ms: Option<u64>,
    /// The time by which each other node had relayed a new message under that leader.
    pub(super) flowed_ms: Option<u64>,
    /// The first sight of `problem`.
    pub(super) red_ms: Option<u64>,
    /// The line of `status` that names the fault.
    pub(super) problem: Option<String>,
    /// The first sight of a green `status` after the fault.
    pub(super) green_ms: Option<u64>,
}

/// The answer to a drill's request for a takeover.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TakeOver {
    Done(Adoption),
    Failed(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    pub(super) sent: Vec<Sent>,
    pub(super) received: Vec<Received>,
    pub(super) samples: Vec<Sample>,
    pub(super) events: Vec<Event>,
    pub(super) faults: Vec<FaultRecord>,
}

/// Time around a node's observed outage in which its clients count as hit by it.
const OUTAGE_MARGIN_MS: u64 = 3000;

impl History {
    pub(super) fn push(&mut self, record: Record) {
        match record {
            Record::Sent(sent) => self.sent.push(sent),
            Record::Received(received) => self.received.push(received),
            Record::Sample(sample) => self.samples.push(sample),
            Record::Event(event) => self.events.push(event),
        }
    }

    /// Returns the attempts and the polls at one cluster of a fleet, under its nodes' own ids.
    pub(super) fn at(&self, place: &Place) -> History {
        let sent =
            self.sent.iter().filter_map(|sent| Some(Sent { node: place.id(sent.node)?, ..sent.clone() }));
        let samples = self.samples.iter().filter_map(|it| Some(Sample { node: place.id(it.node)?, ..*it }));
        History { sent: sent.collect(), samples: samples.collect(), ..History::default() }
    }

    /// Returns each message that the nodes of `fault` accepted and did not deliver before it, with
    /// its arrival, if any.
    pub(super) fn left_behind(&self, fault: &FaultRecord) -> BTreeMap<u64, Option<u64>> {
        let began_ms = fault.began_ms.unwrap_or(0);
        let ended_ms = fault.ended_ms.unwrap_or(u64::MAX);
        let is_theirs = |sent: &&Sent| fault.nodes.contains(&sent.node) && sent.begun_ms < ended_ms;
        let accepted = self.sent.iter().filter(is_theirs).filter(|sent| sent.is_accepted());
        let accepted =
            accepted.filter(|sent| fault.copied_until_ms.is_none_or(|until| sent.ended_ms <= until));
        let mut arrivals = BTreeMap::from_iter(accepted.map(|sent| (sent.number, None)));
        for copy in &self.received {
            arrivals.entry(copy.number).and_modify(|first| *first = first.or(Some(copy.at_ms)));
        }
        arrivals.retain(|_, arrival| arrival.is_none_or(|at_ms| at_ms >= began_ms));
        arrivals
    }

    /// True if a message has arrived that was sent from `since_ms` on, to `node` or to any.
    pub(super) fn has_relayed(&self, since_ms: u64, node: Option<u64>) -> bool {
        let recent = self.sent.iter().rev().take_while(|sent| sent.ended_ms >= since_ms);
        let new = recent.filter(|sent| sent.begun_ms >= since_ms && sent.is_accepted());
        let new = new.filter(|sent| node.is_none_or(|node| node == sent.node));
        let numbers = BTreeSet::from_iter(new.map(|sent| sent.number));
        let mut arrivals = self.received.iter().rev().take_while(|copy| copy.at_ms >= since_ms);
        arrivals.any(|copy| numbers.contains(&copy.number))
    }

    /// Returns a node's states, each with its start and end.
    pub(super) fn states(&self, node: u64) -> Vec<(NodeState, u64, u64)> {
        let mut spans: Vec<(NodeState, u64, u64)> = Vec::new();
        for sample in self.samples.iter().filter(|sample| sample.node == node) {
            match spans.last_mut() {
                Some((state, ..)) if *state == sample.state => continue,
                Some((.., end)) => *end = sample.at_ms,
                None => {}
            }
            spans.push((sample.state, sample.at_ms, u64::MAX));
        }
        spans
    }

    /// Sums the time in which some node answered, none led, and most were silent or lacked a quorum.
    /// An election alone is no such time.
    pub(super) fn no_quorum_ms(&self) -> u64 {
        self.time_while(&|nodes| {
            let out = nodes.iter().filter(|it| it.is_silent() || it.lacks_quorum).count();
            let has_witness = !nodes.iter().all(Sample::is_silent);
            has_witness && 2 * out >= nodes.len() && nodes.iter().all(|it| it.leads.is_none())
        })
    }

    /// Sums the time in which no node answered. The fault may have been on the drill's own side.
    pub(super) fn no_answer_ms(&self) -> u64 {
        self.time_while(&|nodes| nodes.iter().all(Sample::is_silent))
    }

    /// Sums the time in which `holds` is true of the latest sample of each node.
    fn time_while(&self, holds: &dyn Fn(&[Sample]) -> bool) -> u64 {
        let mut samples = Vec::from_iter(&self.samples);
        samples.sort_by_key(|sample| sample.at_ms);
        let count = samples.iter().map(|sample| sample.node).collect::<BTreeSet<_>>().len();
        let mut latest = Vec::<Sample>::new();
        let mut sum_ms = 0;
        for (sample, next) in samples.iter().zip(samples.iter().skip(1)) {
            latest.retain(|older| older.node != sample.node);
            latest.push(**sample);
            if latest.len() == count && holds(&latest) {
                sum_ms += next.at_ms - sample.at_ms;
            }
        }
        sum_ms
    }

    /// Returns the attempts at nodes that no fault hit. An own drill has only the polls to go by:
    /// a node lives while it answers them, even if it takes no mail.
    pub(super) fn at_living_nodes(&self) -> Vec<&Sent> {
        let mut outages = Vec::new();
        for fault in &self.faults {
            let to = fault.recovered_ms.unwrap_or(u64::MAX);
            outages.extend(fault.nodes.iter().map(|node| (*node, fault.ordered_ms, to)));
        }
        if self.faults.is_empty() {
            for node in self.samples.iter().map(|sample| sample.node).collect::<BTreeSet<_>>() {
                let down = self.states(node).into_iter().filter(|(state, ..)| *state == NodeState::Silent);
                outages.extend(down.map(|(_, from, to)| {
                    (node, from.saturating_sub(OUTAGE_MARGIN_MS), to.saturating_add(OUTAGE_MARGIN_MS))
                }));
            }
        }
        let is_hit = |sent: &Sent| {
            outages
                .iter()
                .any(|&(node, from, to)| node == sent.node && sent.ended_ms >= from && sent.begun_ms <= to)
        };
        // A restart explains a node's other refusals, but no full disk.
        let lacked_room = |sent: &Sent| self.faults.is_empty() && sent.lacked_room();
        // The last datacenter rightly defers mail until it stands alone.
        let lacked_keeper = |sent: &Sent| {
            let is_final = !sent.is_accepted() && !sent.is_temporary_failure();
            !is_final
                && self
                    .faults
                    .iter()
                    .any(|it| sent.ended_ms >= it.ordered_ms && Some(sent.begun_ms) <= it.alone_ms)
        };
        self.sent.iter().filter(|sent| lacked_room(sent) || !is_hit(sent) && !lacked_keeper(sent)).collect()
    }
}

/// The nodes' state after the drill. Anything that could not be read is missing.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    /// The reason why the drill did not run to its end.
    pub(super) interrupted: Option<String>,
    /// The drill's messages that are still queued.
    pub(super) waiting: Option<usize>,
    pub(super) searches: BTreeMap<u64, SearchResult>,
    pub(super) after: Vec<Balance>,
    pub(super) routes: Routes,
    /// Each node's record of customers' mail, or the reason why it gave none.
    pub(super) mail: BTreeMap<u64, Result<NodeMail, String>>,
    /// The evidence of each cluster in [`Setup::datacenters`]; empty after an interruption.
    pub(super) datacenters: Vec<Evidence>,
}
