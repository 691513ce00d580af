//! Pure. Judges a cell's run by what senders, the destination and an operator saw.
//!
//! * If the healthy parts could serve the mail, they do so within the cell's limit. From then on a
//!   node that says it is ready takes each message, and a healthy node says so.
//! * Every verdict is red while mail suffers, or while the leader's death would stop it. It names
//!   the part, and turns green again by itself.
//! * Load alone, or a customer's dead server, moves no leadership and turns nothing red. No fault
//!   makes leadership bounce.

use std::time::Duration;

use super::cell::{Cell, Failure, Part, Place};
use crate::mail::Told;

/// Time within which the healthy nodes of a cluster must serve the mail.
pub const SERVED_WITHIN: Duration = Duration::from_secs(30);
/// The fleet's `take_over_after`.
pub const TAKE_OVER_AFTER: Duration = Duration::from_secs(20);
/// Time after a repair within which all verdicts must be green.
pub const GREEN_WITHIN: Duration = Duration::from_secs(45);
/// Time from a sender's call to the delivery, above which a message has suffered.
const PROMPT: Duration = Duration::from_secs(12);
/// Changes of leader in a fault's phase: an election, and a step aside if a sick node has won it.
const LEADER_CHANGES_MAX: u32 = 2;

/// A message. Its times count from the start of its phase.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    pub number: u64,
    pub node: u64,
    pub at: Duration,
    pub told: Told,
    pub delivered_at: Option<Duration>,
    /// True if it was sent in an earlier phase.
    pub is_carried: bool,
}

impl Sent {
    pub fn new(number: u64, node: u64, at: Duration) -> Sent {
        Sent { number, node, at, told: Told::Nothing, delivered_at: None, is_carried: false }
    }
}

/// The problems that an operator saw at one moment.
#[derive(Clone, Debug)]
pub struct Look {
    pub at: Duration,
    pub status: Vec<String>,
    /// `None` outside a fleet.
    pub fleet: Option<Vec<String>>,
}

impl Look {
    pub fn is_green(&self) -> bool {
        self.lines().next().is_none()
    }

    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.status.iter().chain(self.fleet.iter().flatten())
    }

    fn is_all_red(&self) -> bool {
        !self.status.is_empty() && self.fleet.as_ref().is_none_or(|it| !it.is_empty())
    }
}

/// What was seen in one phase.
#[derive(Clone, Debug, Default)]
pub struct Phase {
    pub length: Duration,
    pub sent: Vec<Sent>,
    /// The times at which no node was ready.
    pub closed_at: Vec<Duration>,
    /// The nodes that were not ready at its end.
    pub unready: Vec<u64>,
    pub looks: Vec<Look>,
    pub leader_changes: u32,
    /// True if another datacenter has adopted the sick one's mail.
    pub is_mail_moved: bool,
    /// True if mail has left through another datacenter.
    pub has_detour: bool,
}

impl Phase {
    /// Returns the last moment at which mail suffered, and the message that did.
    pub fn last_suffering(&self) -> Option<(Duration, Option<Sent>)> {
        let until = |it: &Sent| match (it.told, it.delivered_at) {
            (Told::Accepted, Some(at)) => (at > it.at + PROMPT).then_some(at),
            _ if it.told != Told::Refused && it.at + PROMPT > self.length => None,
            (Told::Accepted, None) => Some(self.length),
            // Its sender tries another node, or again.
            _ => (!it.is_carried).then_some(it.at),
        };
        let messages = self.sent.iter().filter_map(|it| Some((until(it)?, Some(*it))));
        messages.chain(self.closed_at.iter().map(|at| (*at, None))).max_by_key(|(at, _)| *at)
    }

    /// Returns the time from which all mail was served.
    pub fn served_after(&self) -> Duration {
        self.last_suffering().map_or(Duration::ZERO, |(at, _)| at)
    }

    /// Returns the longest time from a sender's call to the delivery.
    pub fn longest_delay(&self) -> Duration {
        self.sent.iter().filter_map(|it| Some(it.delivered_at? - it.at)).max().unwrap_or_default()
    }

    /// Lists the looks from `time` on.
    pub fn looks_from(&self, time: Duration) -> impl Iterator<Item = &Look> {
        self.looks.iter().filter(move |look| look.at >= time)
    }
}

/// A cell's run.
#[derive(Clone, Debug)]
pub struct History {
    pub cell: Cell,
    /// The nodes that had the fault.
    pub sick: Vec<u64>,
    /// The leader that was killed on top of it.
    pub killed: u64,
    /// The fault, the time after the kill, and the time after the repair.
    pub phases: [Phase; 3],
}

impl History {
    /// True if the parts that were left after the kill could serve the mail.
    pub fn could_outlast_kill(&self) -> bool {
        self.cell.clusters() > 2 || !self.cell.breaks_quorum() || self.sick == [self.killed]
    }

    /// Lists the ways in which the run falls short.
    pub fn faults(&self) -> Vec<String> {
        [self.faults_of_service(), self.faults_of_verdicts(), self.faults_of_leadership()].concat()
    }

    fn faults_of_service(&self) -> Vec<String> {
        let [failing, leaderless, _] = &self.phases;
        let mut faults = Vec::new();
        if self.cell.part == Part::CustomersServer {
            let is_taken = failing.sent.iter().rev().skip(2).all(|it| it.told == Told::Accepted);
            return Vec::from_iter((!is_taken).then(|| "mail for a dead server was not taken".into()));
        }
        let phases = [("fault", failing, true), ("kill", leaderless, self.could_outlast_kill())];
        for (name, phase, _) in phases.into_iter().filter(|(_, _, could_serve)| *could_serve) {
            if let Some((at, sent)) = phase.last_suffering().filter(|(at, _)| *at > self.cell.limit()) {
                faults.push(format!("mail suffers {at:?} after the {name}: {sent:?}"));
            }
        }
        if self.cell.failure == Failure::Low {
            let is_unanswered = |it: &&Sent| it.told == Told::Nothing && it.at + PROMPT < failing.length;
            faults.extend(failing.sent.iter().find(is_unanswered).map(|it| format!("no reply to {it:?}")));
        }
        let unready = failing.unready.iter().filter(|id| !self.sick.contains(id));
        faults.extend(unready.map(|id| format!("the healthy node {id} is not ready")));
        faults
    }

    fn faults_of_verdicts(&self) -> Vec<String> {
        let [failing, leaderless, repaired] = &self.phases;
        let names = self.cell.names();
        let mut faults = Vec::new();
        let mut check =
            |what: &str, look: Option<&Look>| faults.extend(look.map(|it| format!("{what}: {it:?}")));
        let settled = || failing.looks_from(SERVED_WITHIN);
        if self.cell.is_control() {
            check("a false alarm", failing.looks.iter().find(|it| !it.is_green()));
        } else {
            let is_fragile = leaderless.served_after() > self.cell.limit();
            let must_be_red = |it: &&Look| is_fragile || it.at < failing.served_after();
            check("a false green", settled().filter(must_be_red).find(|it| !it.is_all_red()));
        }
        if !names.is_empty() {
            let is_named = |look: &Look| look.lines().any(|line| names.iter().any(|it| line.contains(it)));
            // A flapping part stays red, but its words may change with each turn.
            let unnamed = match self.cell.failure {
                Failure::Flapping if settled().any(is_named) => settled().find(|it| it.is_green()),
                _ => settled().find(|it| !is_named(it)),
            };
            check("the part is not named", unnamed);
        }
        check("still red after the repair", repaired.looks_from(GREEN_WITHIN).find(|it| !it.is_green()));
        faults.extend((settled().count() < 10).then(|| "the operator got too few answers".into()));
        faults
    }

    fn faults_of_leadership(&self) -> Vec<String> {
        let most = match self.cell {
            cell if cell.is_control() || cell.place == Place::Follower || cell.part == Part::LogReader => 0,
            // Each outage of all its nodes ends with an election.
            Cell { place: Place::Datacenter, part: Part::PeerLink | Part::Clock, .. } => return Vec::new(),
            _ => LEADER_CHANGES_MAX,
        };
        let changes = self.phases[0].leader_changes;
        Vec::from_iter((changes > most).then(|| format!("leadership has moved {changes} times")))
    }
}
