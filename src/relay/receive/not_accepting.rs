//! Decides why no mail is taken. [`Readiness::why_not`] asks in this order; the first reason wins.
//!
//! | reason | source | SMTP clients get |
//! | --- | --- | --- |
//! | `Drained`, `Stopping` | [`Admission`] | 421, after `[smtp] stop_delay` |
//! | `Restoring` | [`Intake::not_accepting`] | 451 to MAIL |
//! | `DiskFull`, `ClusterFull` | [`Intake::not_accepting`] | 452 to MAIL |
//! | `NoQuorum`, `NoPlacement` with one voter, `CatchingUp` | [`Intake::not_accepting`] | 451 to MAIL |
//! | `NotInFleet`, `NotOpen`, `NoKeeper`, `SlowCopies` | [`Intake::not_accepting`] | 451 to MAIL |
//! | `NoCommits`, `NoLeaderLink`, `Aside` | [`Intake::not_accepting`] | 451 to MAIL |
//! | `NoQuorum`, on a cut-off leader | [`Intake::why_not`] | a delay, until the row above applies |
//! | no room on the leader, `NoPlacement` | `node/cluster_readiness.rs` | no 250 after the data |
//! | `TooManySessions` | [`SessionLimits`] | 421 |
//!
//! The texts appear in `status` and `/ready` and travel between nodes, so they must not change.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::health::Work;
use holdfast_base::reloadable::Reloadable;
use holdfast_core::smtp::reply::Reply;
use holdfast_fleet::Closed;
use serde::{Deserialize, Serialize};

use super::intake::Intake;
use super::limits::admission::{Admission, AdmissionState};
use crate::receive::limits::sessions::SessionLimits;

/// Time without a sign of a quorum after which MAIL gets 451.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(10);
/// Time with outdated state after which MAIL gets 451. A node that just started catches up sooner.
const CATCH_UP_GRACE: Duration = Duration::from_secs(10);

/// The reason why a node or the cluster takes no mail. Serialized as its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum NotAccepting {
    /// The node has not opened its listeners yet.
    Starting,
    /// An operator has drained the node.
    Drained,
    /// The node is shutting down.
    Stopping,
    /// A restore is awaited, or has begun and not ended.
    Restoring,
    /// The node's free disk space is below `[storage] reserve_bytes`.
    DiskFull,
    /// Too few nodes have disk space, or the queue holds `[queue] messages_max`.
    ClusterFull,
    /// The node has lost contact with a quorum.
    NoQuorum,
    /// The node's state is too old for new message ids.
    CatchingUp,
    /// The node hears a quorum, but has applied no commit for seconds.
    NoCommits,
    /// The node hears its leader, but cannot pass mail to it.
    NoLeaderLink,
    /// The cluster could not deliver, and leaves new mail to other datacenters.
    Aside,
    /// The reachable, up-to-date voters form no placement.
    NoPlacement,
    /// The cluster is empty and awaits its fleet, or was removed from it.
    NotInFleet,
    /// The cluster is not open yet, or is drained.
    NotOpen,
    /// No other datacenter takes copies, and the cluster does not stand alone.
    NoKeeper,
    /// The link to the other datacenters does not carry more copies in time.
    SlowCopies,
    /// All session slots are in use.
    TooManySessions,
    /// In `status` only: no leader is known.
    NoLeader,
    /// In `status` only: the member does not answer.
    Unreachable,
    /// In `status` only: the member is repairing its log from its peers.
    Recovering,
    /// In `status` only: the member is drained or stopping; it publishes one flag for both.
    OutOfService,
    /// In `status` only: every member has a reason of its own.
    NoNodeAccepts,
    /// A reason that another version published in words unknown to this one.
    Other {
        /// The published text.
        text: String,
        /// True if the text reports a lack of room.
        is_no_room: bool,
    },
}

impl NotAccepting {
    /// The reasons that a node publishes to its peers: those of [`Intake::not_accepting`].
    const PUBLISHED: [Self; 13] = [
        Self::NoCommits,
        Self::NoLeaderLink,
        Self::Aside,
        Self::NotInFleet,
        Self::NotOpen,
        Self::NoKeeper,
        Self::SlowCopies,
        Self::Restoring,
        Self::DiskFull,
        Self::ClusterFull,
        Self::NoQuorum,
        Self::NoPlacement,
        Self::CatchingUp,
    ];

    /// Returns true if disk space or queue space is lacking.
    pub fn is_no_room(&self) -> bool {
        matches!(self, Self::DiskFull | Self::ClusterFull | Self::Other { is_no_room: true, .. })
    }

    /// Returns true if the cluster waits for an operator's next step, and nothing has failed.
    pub fn is_on_purpose(&self) -> bool {
        matches!(self, Self::NotOpen | Self::NotInFleet)
    }

    /// Returns the text for operators, load balancers and peers.
    pub fn text(&self) -> &str {
        match self {
            Self::Starting => "starting",
            Self::Drained => "drained by an operator",
            Self::Stopping => "shutting down",
            Self::Restoring => "waiting for `holdfast restore` to finish",
            Self::DiskFull => "no room: free disk space is below reserve_bytes",
            Self::ClusterFull => {
                "no room: too few nodes have any to place a message on, or messages_max are in the queue"
            }
            Self::NoQuorum => "no quorum",
            Self::CatchingUp => "it was away, and is catching up",
            Self::NoCommits => "nothing is being committed",
            Self::NoLeaderLink => "it cannot call the leader",
            Self::Aside => "no name server answers, so other datacenters take the mail",
            Self::NoPlacement => "no two nodes with power and network of their own",
            Self::NotInFleet => "in no fleet: waiting for `holdfast fleet init` or `fleet add`",
            Self::NotOpen => "the datacenter is closed until `holdfast fleet open`",
            Self::NoKeeper => "no other datacenter takes copies",
            Self::SlowCopies => "copies reach the other datacenters too slowly",
            Self::TooManySessions => "too many sessions",
            Self::NoLeader => "no leader",
            Self::Unreachable => "unreachable",
            Self::Recovering => "it gets what it lacks from the others",
            Self::OutOfService => "drained by an operator, or stopping",
            Self::NoNodeAccepts => "no node takes mail; see why_not of each",
            Self::Other { text, .. } => text,
        }
    }
}

impl From<NotAccepting> for String {
    fn from(reason: NotAccepting) -> String {
        reason.text().into()
    }
}

/// Parses the reason that a peer published.
impl From<String> for NotAccepting {
    fn from(text: String) -> Self {
        let known = Self::PUBLISHED.into_iter().find(|reason| reason.text() == text);
        known.unwrap_or_else(|| Self::Other { is_no_room: text.starts_with("no room"), text })
    }
}

/// Everything that can keep a node from taking mail.
#[derive(Clone)]
pub struct Readiness {
    /// Knows whether the node is drained or stopping.
    pub admission: Arc<Admission>,
    /// Knows the node's disk space, quorum contact and lag.
    pub intake: Arc<Intake>,
    /// The reason last found in the peers' reports.
    pub from_peers: Arc<Reloadable<Option<NotAccepting>>>,
    /// Counts the open sessions.
    pub sessions: Arc<SessionLimits>,
    /// Whether senders are given this node's address.
    pub listed: Arc<Reloadable<Listed>>,
    /// The reason why this node defers some mail that another member would take.
    pub handicap: Arc<Reloadable<Option<String>>>,
}

/// A node's place in the addresses that a fleet has chosen for senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listed {
    /// The node does not steer.
    Off,
    /// It knows of no current choice.
    Undecided,
    /// It is among them.
    Yes,
    /// It is not.
    No,
}

impl Readiness {
    /// Returns the first reason why this node takes no mail.
    pub fn why_not(&self) -> Option<NotAccepting> {
        let closed = match self.admission.state() {
            AdmissionState::Open => None,
            AdmissionState::Draining(_) | AdmissionState::Drained => Some(NotAccepting::Drained),
            AdmissionState::Stopping | AdmissionState::Stopped => Some(NotAccepting::Stopping),
        };
        closed
            .or_else(|| self.intake.why_not())
            .or_else(|| self.from_peers.get().as_ref().clone())
            .or_else(|| self.sessions.are_exhausted().then_some(NotAccepting::TooManySessions))
    }

    /// Returns the first reason why a load balancer should send no client here.
    pub fn why_not_ready(&self) -> Option<NotAccepting> {
        self.why_not().or_else(|| self.handicap.get().as_ref().clone().map(NotAccepting::from))
    }

    /// Returns the first reason why the whole cluster takes no mail, as this node sees it.
    ///
    /// The leader's reason counts because every proposal goes there. This node's drain state and
    /// sessions do not count, because clients can use another node.
    pub fn why_not_cluster(&self, at_leader: Option<NotAccepting>) -> Option<NotAccepting> {
        let here = self.intake.why_not();
        here.or(at_leader).or_else(|| self.from_peers.get().as_ref().clone())
    }
}

impl Intake {
    /// Returns the first reason to report. A cut-off leader reports it before it refuses MAIL,
    /// because a short cut must only delay its clients (P5).
    pub fn why_not(&self) -> Option<NotAccepting> {
        let refusal = self.not_accepting().map(|(reason, _)| reason);
        refusal.or_else(|| self.is_cut_off().then_some(NotAccepting::NoQuorum))
    }

    /// Returns the first reason to refuse MAIL, with the reply.
    pub fn not_accepting(&self) -> Option<(NotAccepting, Reply)> {
        let no_room = || Reply::new(452, "4.3.1", "Error: no room, try again later");
        if self.awaits_restore() {
            let reply = Reply::new(451, "4.3.0", "Error: the service is being restored, try again later");
            return Some((NotAccepting::Restoring, reply));
        }
        if self.is_below_reserve() {
            return Some((NotAccepting::DiskFull, no_room()));
        }
        if !self.queue().takes_mail() {
            return Some((NotAccepting::ClusterFull, no_room()));
        }
        if self.quorum_age() > QUORUM_LOST_AFTER {
            let reply = Reply::new(451, "4.3.0", "Error: no quorum, try again later");
            return Some((NotAccepting::NoQuorum, reply));
        }
        if self.has_one_voter() {
            let reply = Reply::new(451, "4.3.0", "Error: no second node, try again later");
            return Some((NotAccepting::NoPlacement, reply));
        }
        if self.time_behind() > CATCH_UP_GRACE {
            let reply = Reply::new(451, "4.3.0", "Error: catching up, try again later");
            return Some((NotAccepting::CatchingUp, reply));
        }
        let health = &self.handles.health;
        let (reason, text) = match self.handles.fleet.why_closed(&self.queue()) {
            Some(Closed::NotInFleet) => (NotAccepting::NotInFleet, "not in service"),
            Some(Closed::NotOpen) => (NotAccepting::NotOpen, "not in service"),
            Some(Closed::NoKeeper) => (NotAccepting::NoKeeper, "no second datacenter"),
            Some(Closed::SlowCopies) => (NotAccepting::SlowCopies, "replication is slow"),
            None if health.has_stopped(Work::Commit) => (NotAccepting::NoCommits, "replication is slow"),
            None if health.has_stopped(Work::Forward) => (NotAccepting::NoLeaderLink, "replication is slow"),
            None if health.is_aside() => (NotAccepting::Aside, "not in service"),
            None => return None,
        };
        Some((reason, Reply::new(451, "4.3.0", &format!("Error: {text}, try again later"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_reason_keeps_its_text_and_meaning() {
        for reason in NotAccepting::PUBLISHED {
            let published = serde_json::to_value(&reason).unwrap();
            assert_eq!(published, reason.text());
            assert_eq!(serde_json::from_value::<NotAccepting>(published).unwrap(), reason);
        }
        for (text, is_no_room) in [
            ("no room: free disk space is below reserve_bytes", true),
            ("no room: in the words of another version", true),
            ("no quorum", false),
            ("a reason of a newer version", false),
        ] {
            let reason = NotAccepting::from(text.to_string());
            assert_eq!((reason.text(), reason.is_no_room()), (text, is_no_room));
        }
    }
}
