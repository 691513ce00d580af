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

/// Declares each reason once: its text, and the code and the words with which it refuses MAIL, if it does.
macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident: $text:literal, $refusal:expr;)*) => {
        /// The reason why a node or the cluster takes no mail. Serialized as its text.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum NotAccepting {
            $($(#[$doc])* $name,)*
            /// A reason that another version published in words unknown to this one.
            Other {
                /// The published text.
                text: String,
                /// True if the text reports a lack of room.
                is_no_room: bool,
            },
        }

        impl NotAccepting {
            const KNOWN: &[Self] = &[$(Self::$name),*];

            /// Returns the text for operators, load balancers and peers.
            pub fn text(&self) -> &str {
                match self {
                    $(Self::$name => $text,)*
                    Self::Other { text, .. } => text,
                }
            }

            fn refusal(&self) -> Option<(u16, &'static str)> {
                match self {
                    $(Self::$name => $refusal,)*
                    Self::Other { .. } => None,
                }
            }
        }
    };
}

reasons! {
    /// The node has not opened its listeners yet.
    /// Remedy: Wait. If it lasts, read the node's standard error.
    Starting: "starting", None;
    /// An operator has drained the node.
    /// Remedy: Run `holdfast node resume ID`.
    Drained: "drained by an operator", None;
    /// The node is shutting down.
    /// Remedy: Wait. If it lasts, read the node's standard error.
    Stopping: "shutting down", None;
    /// A restore is awaited, or has begun and not ended.
    /// Remedy: Load the backup (backup.md). If the cluster is meant to start empty, delete
    /// `await-restore` from the data directory and restart the node.
    Restoring: "waiting for `holdfast restore` to finish", Some((451, "the service is being restored"));
    /// The node's free disk space is below `[storage] reserve_bytes`.
    /// Remedy: Free disk space on this node (disks.md).
    DiskFull: "no room: free disk space is below reserve_bytes", Some((452, "no room"));
    /// Too few nodes have disk space, or the queue holds `[queue] messages_max`.
    /// Remedy: Free disk space on the other nodes, or raise that setting.
    ClusterFull: "no room: too few nodes have any to place a message on, or messages_max are in the queue",
        Some((452, "no room"));
    /// The node has lost contact with a majority of the nodes.
    /// Remedy: Start the other nodes. If they are running, check the peer port (`[cluster] listen`)
    /// and the certificates. If they are gone, see rescue.md.
    NoQuorum: "no quorum", Some((451, "no quorum"));
    /// The node is behind the cluster: its state is too old for new message ids.
    /// Remedy: Wait. In `status`, the node's `matched` approaches the leader's `last index`.
    CatchingUp: "it was away, and is catching up", Some((451, "catching up"));
    /// The node hears a quorum, but has applied no commit for seconds.
    /// Remedy: Repair the disk or link that `holdfast status` names.
    NoCommits: "nothing is being committed", Some((451, "replication is slow"));
    /// The node hears its leader, but cannot pass mail to it.
    /// Remedy: Repair the link that `holdfast status` names.
    NoLeaderLink: "it cannot call the leader", Some((451, "replication is slow"));
    /// The cluster could not deliver, and leaves new mail to other datacenters.
    /// Remedy: Repair this datacenter's name servers.
    Aside: "no name server answers, so other datacenters take the mail", Some((451, "not in service"));
    /// No two reachable, up-to-date voters differ in both their `power` and `network` labels.
    /// Remedy: Bring back a node with different labels, or wait until it has caught up. After
    /// `cluster recover`, add a node (rescue.md).
    NoPlacement: "no two nodes with power and network of their own", Some((451, "no second node"));
    /// The cluster is empty and awaits its fleet, or was removed from it.
    /// Remedy: Create the fleet, or add this datacenter to it (fleet-setup.md).
    NotInFleet: "in no fleet: waiting for `holdfast fleet init` or `fleet add`",
        Some((451, "not in service"));
    /// The cluster is not open yet, or is drained.
    /// Remedy: Run `holdfast fleet open` when it should accept mail.
    NotOpen: "the datacenter is closed until `holdfast fleet open`", Some((451, "not in service"));
    /// No other datacenter takes copies, and the cluster does not run without remote copies.
    /// Remedy: Check the others with `holdfast fleet status`. By default, the cluster accepts mail
    /// again after a minute (fleet.md).
    NoKeeper: "no other datacenter takes copies", Some((451, "no second datacenter"));
    /// The link carries less than the incoming mail, or the other datacenters' disks are slow.
    /// Remedy: Check `holdfast fleet status`. Widen the link, or send mail to another datacenter.
    SlowCopies: "copies reach the other datacenters too slowly", Some((451, "replication is slow"));
    /// All session slots are in use.
    /// Remedy: Find the busiest clients in the mail log, or raise `[smtp] max_sessions`.
    TooManySessions: "too many sessions", None;
    /// In `status` only: no leader is known.
    /// Remedy: Start a majority of the nodes. If they are running, check the peer port and the
    /// certificates.
    NoLeader: "no leader", None;
    /// In `status` only: the member does not answer.
    /// Remedy: Start that node, or check its peer port.
    Unreachable: "unreachable", None;
    /// In `status` only: the member is repairing its Raft log from its peers.
    /// Remedy: Keep all nodes running until it is done (disks.md).
    Recovering: "it gets what it lacks from the others", None;
    /// In `status` only: the member is drained or stopping; it publishes one flag for both.
    /// Remedy: To end a drain, run `holdfast node resume ID`.
    OutOfService: "drained by an operator, or stopping", None;
    /// In `status` only: every member has a reason of its own.
    /// Remedy: Read each node's `why_not` in `holdfast status --json`.
    NoNodeAccepts: "no node takes mail; see why_not of each", None;
}

impl NotAccepting {
    /// Returns true if disk space or queue space is lacking.
    pub fn is_no_room(&self) -> bool {
        matches!(self, Self::DiskFull | Self::ClusterFull | Self::Other { is_no_room: true, .. })
    }

    /// True if it stops only this node, unless this node leads.
    fn is_of_one_node(&self) -> bool {
        matches!(self, Self::DiskFull | Self::CatchingUp | Self::NoLeaderLink)
    }

    /// True if the cluster waits for an operator's next step. Such a reason is no problem in `status`.
    pub fn is_on_purpose(&self) -> bool {
        matches!(self, Self::NotOpen | Self::NotInFleet)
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
        let known = Self::KNOWN.iter().find(|reason| reason.text() == text).cloned();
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
    /// The leader's reason counts because every proposal goes there. A follower's own reasons, a
    /// drain and full session slots do not count, because clients can use another node.
    pub fn why_not_cluster(&self, at_leader: Option<NotAccepting>) -> Option<NotAccepting> {
        let here = self.intake.why_not().filter(|it| !it.is_of_one_node() || self.intake.leads());
        here.or(at_leader).or_else(|| self.from_peers.get().as_ref().clone())
    }
}

impl Intake {
    /// Returns the first reason to report. A cut-off leader reports it before it refuses MAIL,
    /// because a short cut must only delay its clients (P5).
    pub fn why_not(&self) -> Option<NotAccepting> {
        self.why_refuse().or_else(|| self.is_cut_off().then_some(NotAccepting::NoQuorum))
    }

    /// Returns the first reason to refuse MAIL, with the reply.
    pub fn not_accepting(&self) -> Option<(NotAccepting, Reply)> {
        let reason = self.why_refuse()?;
        let (code, words) = reason.refusal().unwrap_or((451, "not in service"));
        let status = if code == 452 { "4.3.1" } else { "4.3.0" };
        Some((reason, Reply::new(code, status, &format!("Error: {words}, try again later"))))
    }

    /// Decides whether MAIL is refused.
    ///
    /// A node publishes only its first reason, and the leader's counts for the whole cluster. Followers
    /// copy a lack of room and `Aside` from it, so a reason before those hides them.
    fn why_refuse(&self) -> Option<NotAccepting> {
        if self.awaits_restore() {
            return Some(NotAccepting::Restoring);
        }
        if self.is_below_reserve() {
            return Some(NotAccepting::DiskFull);
        }
        if !self.queue().takes_mail() {
            return Some(NotAccepting::ClusterFull);
        }
        if self.quorum_age() > QUORUM_LOST_AFTER {
            return Some(NotAccepting::NoQuorum);
        }
        if self.has_one_voter() {
            return Some(NotAccepting::NoPlacement);
        }
        if self.time_behind() > CATCH_UP_GRACE {
            return Some(NotAccepting::CatchingUp);
        }
        let health = &self.handles.health;
        match self.handles.fleet.why_closed(&self.queue()) {
            Some(Closed::NotInFleet) => Some(NotAccepting::NotInFleet),
            Some(Closed::NotOpen) => Some(NotAccepting::NotOpen),
            Some(Closed::NoKeeper) => Some(NotAccepting::NoKeeper),
            Some(Closed::SlowCopies) => Some(NotAccepting::SlowCopies),
            None if health.has_stopped(Work::Commit) => Some(NotAccepting::NoCommits),
            None if health.has_stopped(Work::Forward) => Some(NotAccepting::NoLeaderLink),
            None if health.is_aside() => Some(NotAccepting::Aside),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_reason_keeps_its_text_and_meaning() {
        for reason in NotAccepting::KNOWN {
            let published = serde_json::to_value(reason).unwrap();
            assert_eq!(published, reason.text());
            assert_eq!(serde_json::from_value::<NotAccepting>(published).unwrap(), *reason);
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
