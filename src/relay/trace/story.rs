//! Pure. Merges the nodes' statements into one story for each message, and names what is missing.
//!
//! A story claims only what a record or a node's queue shows. Receipt pages are verified by
//! rendering them again, so the result for existing statements must not change.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::receipt::{AbsenceCause, Receipt};
use super::statement::{Account, Custody, Event, GapCause, Statement, Step, Time};

/// Everything that the answering nodes know of one message.
#[derive(Debug, Serialize)]
pub struct Story {
    /// The queue id.
    pub id: String,
    /// The `Message-ID` header.
    pub message_id: Option<String>,
    /// The envelope sender; empty for the null sender.
    pub sender: Option<String>,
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
}

/// An event and the node that recorded it.
#[derive(Debug, Serialize)]
pub struct NodeEvent {
    /// The node's id.
    pub node: u64,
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A host took the message.
    Delivered,
    /// The recipient is pending in the queue.
    Waiting,
    /// The recipient was rejected or expired.
    Bounced,
    /// An operator removed the recipient.
    Removed,
    /// No answering node has a record of the outcome.
    #[default]
    Unknown,
}

/// The state of one node's copy.
#[derive(Debug, Serialize)]
pub struct NodeCopy {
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
    /// The message has left the node's queue, and no erasure is recorded.
    ErasureUnconfirmed,
    /// The node did not answer, or is out of date.
    Unknown,
}

/// Returns the story of each message of which any node knows, oldest first.
pub fn stories(receipt: &Receipt) -> Vec<Story> {
    let mut accounts: BTreeMap<&str, Vec<(u64, &Account)>> = BTreeMap::new();
    for statement in receipt.statements() {
        for account in &statement.messages {
            accounts.entry(&account.id).or_default().push((statement.node, account));
        }
    }
    let stories = accounts.into_iter().map(|(id, accounts)| story(receipt, id, &accounts));
    stories.filter(|story| !story.events.is_empty() || story.sender.is_some()).collect()
}

/// Lists the reasons why the search may have missed messages.
pub fn search_limits(receipt: &Receipt) -> Vec<String> {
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

fn story(receipt: &Receipt, id: &str, accounts: &[(u64, &Account)]) -> Story {
    let mut events = Vec::new();
    for (node, account) in accounts {
        events.extend(account.events.iter().map(|event| NodeEvent { node: *node, event: event.clone() }));
    }
    events.sort_by_key(|each| (each.event.time, rank(&each.event.step)));
    let mut nodes = members(receipt);
    let arrival = events.iter().find(|each| is_arrival(&each.event.step));
    nodes.extend(former_members(receipt, arrival.map_or(Time(0), |each| each.event.time)));
    for each in &events {
        if let Step::Durable { nodes: holders, .. } = &each.event.step {
            nodes.extend(holders);
        }
    }
    let copy = |node| {
        let account = accounts.iter().find(|(other, _)| *other == node);
        NodeCopy { node, state: account.map_or(CopyState::Unknown, |(_, account)| copy_state(account)) }
    };
    let mut story = Story {
        id: id.into(),
        message_id: accounts.iter().find_map(|(_, account)| account.message_id.clone()),
        sender: accounts.iter().find_map(|(_, account)| account.sender.clone()),
        size: accounts.iter().find_map(|(_, account)| account.size),
        recipients: recipients(accounts, &events),
        events,
        copies: nodes.into_iter().map(copy).collect(),
        missing: Vec::new(),
    };
    story.missing = missing(receipt, &story, accounts);
    story
}

fn is_arrival(step: &Step) -> bool {
    matches!(step, Step::Received { .. } | Step::Created { .. })
}

/// Orders the steps of one millisecond.
fn rank(step: &Step) -> u8 {
    match step {
        Step::Received { .. } | Step::Created { .. } | Step::Durable { .. } | Step::Acknowledged { .. } => 0,
        Step::Attempt { .. } | Step::Operator { .. } | Step::Notice { .. } | Step::Note { .. } => 1,
        Step::Settled => 2,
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
    match account.custody {
        _ if account.events.iter().any(|event| matches!(event.step, Step::Erased { .. })) => {
            CopyState::Erased
        }
        Custody::Queued | Custody::QueuedStale => CopyState::Queued,
        Custody::NotQueued => CopyState::ErasureUnconfirmed,
        Custody::NoCopy => CopyState::NoCopy,
        Custody::Unknown => CopyState::Unknown,
    }
}

/// Decides each recipient's outcome. A hand-off outranks the queue, and the queue a logged failure,
/// which its leader may not have committed.
fn recipients(accounts: &[(u64, &Account)], events: &[NodeEvent]) -> Vec<RecipientStory> {
    let named = accounts.iter().flat_map(|(_, account)| &account.recipients);
    let mut all: BTreeMap<&str, RecipientStory> =
        named.map(|address| (&**address, Default::default())).collect();
    let decide = |recipient: &mut RecipientStory, state, detail| {
        recipient.hand_offs += usize::from(state == Outcome::Delivered);
        if recipient.state != Outcome::Delivered && state != Outcome::Unknown {
            (recipient.state, recipient.detail) = (state, detail);
        }
    };
    let outcome = |status: &str| match status {
        "sent" => Outcome::Delivered,
        "bounced" => Outcome::Bounced,
        "removed" => Outcome::Removed,
        _ => Outcome::Unknown,
    };
    for each in events {
        match &each.event.step {
            Step::Attempt { recipient, status, reply, .. } => {
                decide(all.entry(recipient).or_default(), outcome(status), Some(reply.clone()));
            }
            Step::Operator { action, by, recipient, .. } => {
                decide(all.entry(recipient).or_default(), outcome(action), Some(format!("by {by}")));
            }
            _ => {}
        }
    }
    let is_any_current = accounts.iter().any(|(_, account)| !is_stale(account));
    for (_, account) in accounts.iter().filter(|(_, account)| !is_any_current || !is_stale(account)) {
        for waiting in &account.waiting {
            let recipient = all.entry(&waiting.recipient).or_default();
            if recipient.state != Outcome::Waiting || recipient.detail.is_none() {
                decide(recipient, Outcome::Waiting, waiting.reason.clone());
            }
        }
    }
    all.into_iter().map(|(address, story)| RecipientStory { address: address.into(), ..story }).collect()
}

fn is_stale(account: &Account) -> bool {
    matches!(account.custody, Custody::QueuedStale | Custody::Unknown)
}

fn missing(receipt: &Receipt, story: &Story, accounts: &[(u64, &Account)]) -> Vec<String> {
    let time_of = |is_it: fn(&Step) -> bool| {
        story.events.iter().find(|each| is_it(&each.event.step)).map(|each| each.event.time)
    };
    let mut missing = Vec::new();
    let began = time_of(is_arrival);
    if began.is_none() {
        missing.push("There is no record of the message's arrival.".into());
    } else if time_of(|step| matches!(step, Step::Acknowledged { .. } | Step::Created { .. })).is_none() {
        missing.push("There is no record of the reply to the client.".into());
    }
    if story.recipients.is_empty() || story.recipients.iter().any(|each| each.state == Outcome::Unknown) {
        missing.push("The outcome is not on record for every recipient.".into());
    }
    let members = members(receipt);
    for NodeCopy { node, state } in &story.copies {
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
    // An erasure proves the settlement, so a later gap hides nothing once all copies are gone.
    let is_over = time_of(|step| matches!(step, Step::Erased { .. })).is_some()
        && story.copies.iter().all(|copy| matches!(copy.state, CopyState::Erased | CopyState::NoCopy));
    let ended = story.events.last().filter(|_| is_over).map_or(Time(u64::MAX), |last| last.event.time);
    missing.extend(blind_spots(receipt, began.unwrap_or_default(), ended));
    missing
}

/// Lists the nodes and periods without records between `from` and `to`.
fn blind_spots(receipt: &Receipt, from: Time, to: Time) -> Vec<String> {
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
        let why = match gap.cause {
            GapCause::Crash => "it stopped abruptly",
            GapCause::NoRoom => "its disk was nearly full",
            GapCause::WriteFailed => "its journal could not be written",
            GapCause::Overload => "its disk did not keep up",
            GapCause::Damage => "its journal is damaged",
            GapCause::KeyMissing => "their at-rest key is not in its key file",
            GapCause::NotSearched => "the search reached its limit",
            GapCause::MemberLeft(_) => continue,
        };
        spots.push(format!("Node {node} may lack records from {} to {}: {why}.", gap.from, gap.to));
    }
}
