//! Pure. Merges the nodes' statements into one story for each message, and names what is missing.
//!
//! A story claims only what a record or a node's queue shows. Receipt pages are verified by
//! rendering them again, so the result for existing statements must not change.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::receipt::{AbsenceCause, Receipt};
use super::statement::{Account, Custody, Event, GapCause, Statement, Step, Time, Waiting};

/// Everything that the answering nodes know of one message.
#[derive(Debug, Serialize)]
pub struct Story {
    /// The queue id.
    pub id: String,
    /// The `Message-ID` header.
    pub message_id: Option<String>,
    /// The envelope sender; empty for the null sender.
    pub sender: Option<String>,
    /// The address in From.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The size in bytes.
    pub size: Option<u64>,
    /// The outcome for each recipient.
    pub recipients: Vec<RecipientStory>,
    /// The events of all nodes, by time.
    pub events: Vec<NodeEvent>,
    /// The state of each node's copy.
    pub copies: Vec<NodeCopy>,
    /// Sentences on what the story may lack; empty if it is complete.
    pub missing: Vec<String>,
    /// The part of each cluster of a fleet; empty outside one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<Datacenter>,
}

/// One cluster's part in the story of a message.
#[derive(Debug, Serialize)]
pub struct Datacenter {
    /// The cluster's name in the fleet.
    pub name: String,
    /// True if any node of it made a statement.
    pub answered: bool,
    /// True if a record or a queue shows that it has had the message. False proves nothing.
    pub had_message: bool,
    /// The time of its first record of the message.
    pub since: Option<Time>,
    /// The state of its copies: that of the node which is furthest from an erasure.
    pub state: CopyState,
    /// The time of its last erasure, once no node of it holds anything.
    pub erased_at: Option<Time>,
}

/// An event and the node that recorded it.
#[derive(Debug, Serialize)]
pub struct NodeEvent {
    /// The node's cluster, in a fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
    /// The node's id.
    pub node: u64,
    /// True for copies on nodes that now run on one machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub one_machine: bool,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// The outcome for one recipient.
#[derive(Debug, Default, Serialize)]
pub struct RecipientStory {
    /// The address.
    pub address: String,
    /// The outcome.
    pub state: Outcome,
    /// Number of recorded hand-offs.
    pub hand_offs: usize,
    /// The deciding reply, the reason for waiting, or the operator.
    pub detail: Option<String>,
}

/// The state of a recipient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "LogOutcome")]
pub enum Outcome {
    /// A host took the message.
    Delivered,
    /// The recipient is pending in the queue.
    Waiting,
    /// The recipient was rejected or expired.
    Bounced,
    /// An operator removed the recipient.
    Removed,
    /// The recipient is in quarantine.
    Quarantined,
    /// The recipient was deleted from the quarantine.
    Discarded,
    /// The message was refused, so it was never accepted.
    Refused,
    /// No answering node has a record of the outcome.
    #[default]
    Unknown,
}

/// The state of one node's copy.
#[derive(Debug, Serialize)]
pub struct NodeCopy {
    /// The node's cluster, in a fleet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
    /// The node's id.
    pub node: u64,
    /// The state.
    pub state: CopyState,
}

/// The state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// The node recorded the erasure.
    Erased,
    /// The node has no record of an erasure, and states that it holds no copy.
    NoCopy,
    /// The message is in the node's queue.
    Queued,
    /// The node keeps a copy for the message's home, which is another cluster.
    Kept,
    /// The message has left the node's queue, and no erasure is recorded.
    ErasureUnconfirmed,
    /// The node did not answer, or is out of date.
    Unknown,
}

/// The accounts of one message, each with its node.
pub(super) type Accounts<'a> = [(u64, &'a Account)];

/// Returns the story of each requested message in a cluster outside a fleet, oldest first.
pub(super) fn of_cluster(receipt: &Receipt) -> Vec<Story> {
    accounts(receipt)
        .into_iter()
        .map(|(id, accounts)| story(receipt, id, &accounts).with_machines(receipt))
        .collect()
}

/// Sorts the accounts of one cluster by their message.
pub(super) fn accounts(receipt: &Receipt) -> BTreeMap<&str, Vec<(u64, &Account)>> {
    let mut accounts: BTreeMap<&str, Vec<(u64, &Account)>> = BTreeMap::new();
    for statement in receipt.statements() {
        for account in &statement.messages {
            accounts.entry(&account.id).or_default().push((statement.node, account));
        }
    }
    accounts
}

/// Lists the reasons why the search in one cluster may have missed messages.
pub(super) fn search_limits(receipt: &Receipt) -> Vec<String> {
    let since = receipt.inquiry.since.unwrap_or_default();
    let mut limits = blind_spots(receipt, since, Time(u64::MAX));
    limits.extend(former_members(receipt, since).into_iter().map(has_left));
    limits
}

/// Lists the nodes that left the cluster from `since` on.
fn former_members(receipt: &Receipt, since: Time) -> BTreeSet<u64> {
    let gaps = receipt.statements().flat_map(|statement| &statement.coverage.gaps);
    let left = gaps.filter_map(|gap| match gap.cause {
        GapCause::MemberLeft(node) if gap.to >= since => Some(node),
        _ => None,
    });
    &left.collect::<BTreeSet<u64>>() - &members(receipt)
}

fn has_left(node: u64) -> String {
    format!("Node {node} is no longer a member; its records, and any copy that it held, left with it.")
}

fn story(receipt: &Receipt, id: &str, accounts: &Accounts<'_>) -> Story {
    let mut story = Story::of(id, accounts, events(None, accounts).collect());
    story.copies = copies(receipt, accounts, story.began().unwrap_or_default(), &copy_state);
    story.missing = missing_steps(&story);
    story.missing.extend(missing_nodes(receipt, &story.copies, accounts));
    story.missing.extend(blind_spots(receipt, story.began().unwrap_or_default(), story.ended()));
    story
}

impl Story {
    /// Begins a story with what the accounts tell of the message and its recipients.
    pub(super) fn of(id: &str, accounts: &Accounts<'_>, mut events: Vec<NodeEvent>) -> Story {
        events.sort_by_key(|each| (each.event.time, rank(&each.event.step)));
        Story {
            id: id.into(),
            message_id: accounts.iter().find_map(|(_, account)| account.message_id.clone()),
            sender: accounts.iter().find_map(|(_, account)| account.sender.clone()),
            author: accounts.iter().find_map(|(_, account)| account.author.clone()),
            size: accounts.iter().find_map(|(_, account)| account.size),
            recipients: recipients(accounts, &events),
            events,
            copies: Vec::new(),
            missing: Vec::new(),
            datacenters: Vec::new(),
        }
    }

    fn time_of(&self, is_it: fn(&Step) -> bool) -> Option<Time> {
        self.events.iter().find(|each| is_it(&each.event.step)).map(|each| each.event.time)
    }

    /// Returns the time of the message's arrival, if that is on record.
    pub fn began(&self) -> Option<Time> {
        self.time_of(is_arrival)
    }

    /// Marks the copies that lay on one machine.
    pub(super) fn with_machines(mut self, receipt: &Receipt) -> Story {
        for NodeEvent { datacenter, one_machine, event, .. } in &mut self.events {
            let (Step::Durable { nodes, .. } | Step::CopyKept { nodes, .. }) = &event.step else { continue };
            let machine_of = |node: &u64| {
                let mut own = receipt.statements().filter(|it| it.node == *node);
                Some(
                    own.find(|it| receipt.inquiry.datacenter_of(it) == datacenter.as_deref())?
                        .machine
                        .as_str(),
                )
            };
            *one_machine = holdfast_base::machine::is_one(nodes.iter().map(machine_of));
        }
        self
    }

    /// Returns the time after which a gap hides nothing: an erasure proves the settlement.
    pub(super) fn ended(&self) -> Time {
        let is_over = self.time_of(|step| matches!(step, Step::Erased { .. })).is_some()
            && self.copies.iter().all(|copy| copy.state.is_gone());
        self.events.last().filter(|_| is_over).map_or(Time(u64::MAX), |last| last.event.time)
    }
}

impl CopyState {
    /// True if the node vouches that it holds nothing of the message.
    pub fn is_gone(self) -> bool {
        matches!(self, CopyState::Erased | CopyState::NoCopy)
    }
}

/// Lists the events in the accounts of one cluster.
pub(super) fn events(datacenter: Option<&str>, accounts: &Accounts<'_>) -> impl Iterator<Item = NodeEvent> {
    accounts.iter().flat_map(move |(node, account)| {
        let datacenter = datacenter.map(String::from);
        account.events.iter().map(move |event| NodeEvent {
            datacenter: datacenter.clone(),
            node: *node,
            one_machine: false,
            event: event.clone(),
        })
    })
}

/// Lists the copy of each node of one cluster that was a member from `began` on, or held the message.
pub(super) fn copies(
    receipt: &Receipt,
    accounts: &Accounts<'_>,
    began: Time,
    state_of: &dyn Fn(&Account) -> CopyState,
) -> Vec<NodeCopy> {
    let mut nodes = members(receipt);
    nodes.extend(former_members(receipt, began));
    for event in accounts.iter().flat_map(|(_, account)| &account.events) {
        if let Step::Durable { nodes: owners, .. } | Step::CopyKept { nodes: owners, .. } = &event.step {
            nodes.extend(owners);
        }
    }
    let copy = |node| {
        let account = accounts.iter().find(|(other, _)| *other == node);
        NodeCopy {
            datacenter: None,
            node,
            state: account.map_or(CopyState::Unknown, |(_, account)| state_of(account)),
        }
    };
    nodes.into_iter().map(copy).collect()
}

fn is_arrival(step: &Step) -> bool {
    matches!(step, Step::Received { .. } | Step::Created { .. }) || is_refusal(step)
}

fn is_refusal(step: &Step) -> bool {
    matches!(step, Step::Judged { action, .. } if action == "refuse")
}

/// Orders the steps of one millisecond.
fn rank(step: &Step) -> u8 {
    match step {
        Step::Received { .. }
        | Step::Created { .. }
        | Step::Durable { .. }
        | Step::Acknowledged { .. }
        | Step::CopyKept { .. }
        | Step::Copied { .. }
        | Step::Adopted { .. }
        | Step::Ceded { .. }
        | Step::Judged { .. } => 0,
        Step::Attempt { .. }
        | Step::Operator { .. }
        | Step::Notice { .. }
        | Step::Note { .. }
        | Step::LeftQuarantine { .. } => 1,
        Step::Settled | Step::CopyDropped { .. } => 2,
        Step::Erased { .. } => 3,
    }
}

fn members(receipt: &Receipt) -> BTreeSet<u64> {
    receipt
        .statements()
        .flat_map(|statement| statement.members.iter().copied().chain([statement.node]))
        .collect()
}

fn copy_state(account: &Account) -> CopyState {
    let is_erased = account.events.iter().any(|event| matches!(event.step, Step::Erased { .. }));
    if is_erased { CopyState::Erased } else { stated(account.custody) }
}

/// Returns the state of a copy whose erasure is not on record.
pub(super) fn stated(custody: Custody) -> CopyState {
    match custody {
        Custody::Queued | Custody::QueuedStale => CopyState::Queued,
        Custody::Kept | Custody::KeptStale => CopyState::Kept,
        Custody::NotQueued => CopyState::ErasureUnconfirmed,
        Custody::NoCopy => CopyState::NoCopy,
        Custody::Unknown => CopyState::Unknown,
    }
}

/// Decides each recipient's outcome. A hand-off outranks the queue, and the queue a logged failure,
/// which its leader may not have committed. A keeper's copy may lag, so it only fills a blank.
fn recipients(accounts: &[(u64, &Account)], events: &[NodeEvent]) -> Vec<RecipientStory> {
    let named = accounts.iter().flat_map(|(_, account)| &account.recipients);
    let mut all: BTreeMap<&str, RecipientStory> =
        named.map(|address| (&**address, Default::default())).collect();
    let decide = |recipient: &mut RecipientStory, state, detail| {
        recipient.hand_offs += usize::from(state == Outcome::Delivered);
        if recipient.state != Outcome::Delivered && state != Outcome::Unknown {
            recipient.state = state;
            recipient.detail = detail;
        }
    };
    let outcome = |status: &str| match status {
        "sent" => Outcome::Delivered,
        "bounced" => Outcome::Bounced,
        "removed" => Outcome::Removed,
        "discarded" => Outcome::Discarded,
        "refuse" => Outcome::Refused,
        _ => Outcome::Unknown,
    };
    for each in events {
        match &each.event.step {
            Step::Attempt { recipient, status, reply, .. } => {
                decide(all.entry(recipient).or_default(), outcome(status), Some(reply.clone()));
            }
            Step::Judged { recipient, class, action, .. } => {
                decide(all.entry(recipient).or_default(), outcome(action), Some(format!("as {class}")));
            }
            Step::LeftQuarantine { action, by, recipient } | Step::Operator { action, by, recipient, .. } => {
                decide(all.entry(recipient).or_default(), outcome(action), Some(format!("by {by}")));
            }
            _ => {}
        }
    }
    let (kept, own): (Vec<_>, Vec<_>) =
        accounts.iter().copied().partition(|(_, it)| stated(it.custody) == CopyState::Kept);
    let is_any_current = own.iter().any(|(_, account)| !is_stale(account));
    for (_, account) in own.iter().filter(|(_, account)| !is_any_current || !is_stale(account)) {
        for (state, waiting) in unsettled(account) {
            let recipient = all.entry(&waiting.recipient).or_default();
            if recipient.state != state || recipient.detail.is_none() {
                decide(recipient, state, waiting.reason.clone());
            }
        }
    }
    for (state, waiting) in kept.iter().flat_map(|(_, account)| unsettled(account)) {
        let recipient = all.entry(&waiting.recipient).or_default();
        if recipient.state == Outcome::Unknown {
            decide(recipient, state, waiting.reason.clone());
        }
    }
    all.into_iter().map(|(address, story)| RecipientStory { address: address.into(), ..story }).collect()
}

fn unsettled(account: &Account) -> impl Iterator<Item = (Outcome, &Waiting)> {
    let quarantined = account.quarantined.iter().map(|it| (Outcome::Quarantined, it));
    account.waiting.iter().map(|it| (Outcome::Waiting, it)).chain(quarantined)
}

fn is_stale(account: &Account) -> bool {
    matches!(account.custody, Custody::QueuedStale | Custody::KeptStale | Custody::Unknown)
}

/// Names the steps that every message takes, and that the story lacks.
pub(super) fn missing_steps(story: &Story) -> Vec<String> {
    let mut missing = Vec::new();
    if story.began().is_none() {
        missing.push("There is no record of the message's arrival.".into());
    } else if story
        .time_of(|step| matches!(step, Step::Acknowledged { .. } | Step::Created { .. }) || is_refusal(step))
        .is_none()
    {
        missing.push("There is no record of the reply to the client.".into());
    }
    if story.recipients.is_empty() || story.recipients.iter().any(|each| each.state == Outcome::Unknown) {
        missing.push("The outcome is not on record for every recipient.".into());
    }
    missing
}

/// Names the nodes of one cluster that have left, are out of date, or have shortened their account.
pub(super) fn missing_nodes(receipt: &Receipt, copies: &[NodeCopy], accounts: &Accounts<'_>) -> Vec<String> {
    let mut missing = Vec::new();
    let members = members(receipt);
    // A log store speaks for a silent cluster, and does not know its members.
    let is_from_store = receipt.answers.iter().all(|it| it.statement.members.is_empty());
    for NodeCopy { node, state, .. } in copies.iter().filter(|_| !is_from_store) {
        let account = accounts.iter().find(|(other, _)| other == node).map(|(_, account)| *account);
        if !members.contains(node) {
            missing.push(has_left(*node));
        } else if *state != CopyState::Erased && account.is_some_and(is_stale) {
            missing
                .push(format!("Node {node} has not caught up with a leader; its queue may be out of date."));
        }
        if let Some(omitted) = account.map(|account| account.omitted).filter(|omitted| *omitted > 0) {
            missing.push(format!(
                "Node {node} left out {omitted} older lines to keep its answer within bounds."
            ));
        }
    }
    missing
}

/// Lists the nodes and periods without records between `from` and `to`.
pub(super) fn blind_spots(receipt: &Receipt, from: Time, to: Time) -> Vec<String> {
    let mut spots = Vec::new();
    for node in members(receipt) {
        if let Some(statement) = receipt.statements().find(|statement| statement.node == node) {
            journal_limits(statement, from, to, &mut spots);
            continue;
        }
        let why =
            match receipt.inquiry.absent.iter().find(|absent| absent.node == node).map(|absent| absent.cause)
            {
                Some(AbsenceCause::Unreachable) => "did not answer",
                Some(AbsenceCause::OldVersion) => "runs a version without traces",
                Some(AbsenceCause::Failed) => "answered with an error",
                None => "was not asked",
            };
        spots.push(format!("Node {node} {why}; what it received, delivered or erased is not shown."));
    }
    spots
}

fn journal_limits(statement: &Statement, from: Time, to: Time, spots: &mut Vec<String>) {
    let Statement { node, coverage, .. } = statement;
    match coverage.from {
        None => spots.push(format!("Node {node} keeps no journal.")),
        Some(begun) if begun > from => spots.push(format!("Node {node} has no records from before {begun}.")),
        Some(_) => {}
    }
    for gap in coverage.gaps.iter().filter(|gap| gap.from <= to && gap.to >= from) {
        let Some(why) = gap.cause.words() else { continue };
        spots.push(format!("Node {node} may lack records from {} to {}: {why}.", gap.from, gap.to));
    }
}
