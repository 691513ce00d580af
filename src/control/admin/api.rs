//! Pure. The protocol of the admin port: one JSON object per line, over mutual TLS.
//!
//! The client sends one request. The node answers with any number of items and an end line.

use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin};
use serde::{Deserialize, Serialize};

use super::audit::AuditRequest;
use super::backup::BackupRequest;
use super::config::ConfigRequest;
use super::customer::CustomerRequest;
use super::drill::DrillRequest;
use super::fleet::FleetRequest;
use super::model::ModelRequest;
use super::node::NodeRequest;
use super::pki::PkiRequest;
use super::quarantine::QuarantineRequest;
use super::reason::Reason;
use super::sending::SendingRequest;
use super::trace::TraceRequest;
use crate::operations::error::OperationError;
use crate::operations::members::{MemberUpdate, NewMember};
use crate::operations::queue_change::QueueAction;
use crate::operations::routes::QueuedMail;
use crate::operations::selector::Selector;
use crate::operations::settings_patch::SettingsPatch;

/// Longest line.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// An operator's request.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "request", rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Reports the cluster's status.
    Status,
    /// Creates a route, or changes the named options of an existing route.
    RouteUpdate {
        /// The domain, `.domain` or `*`.
        domain: String,
        /// The options to change.
        options: SettingsPatch,
    },
    /// Replaces a route with all its options.
    RouteSet {
        /// The domain, `.domain` or `*`.
        domain: String,
        /// Hosts with ports; empty for the MX.
        to: Vec<(String, u16)>,
        /// Word of the TLS policy.
        tls: String,
        /// The oldest TLS version, `1.2` or `1.3`.
        tls_min: TlsMin,
        /// Own lifetime.
        lifetime_ms: Option<u64>,
        /// SHA-256 of pinned keys, in hexadecimal.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pins: Vec<String>,
        /// The protocol of the hosts.
        #[serde(default, skip_serializing_if = "Protocol::is_smtp")]
        protocol: Protocol,
        /// Greylisting of untrusted clients.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        greylist: bool,
    },
    /// Lists routes.
    RouteList,
    /// Tries a domain's hosts without sending mail.
    RouteCheck {
        /// The domain.
        domain: String,
    },
    /// Tries all routes from the node that is asked. A member's certificate may ask for it too.
    RouteSurvey,
    /// Removes a route.
    RouteRemove {
        /// The domain.
        domain: String,
        /// The fate of the route's waiting mail.
        waiting: QueuedMail,
    },
    /// Pauses delivery to a domain, or resumes it.
    RoutePause {
        /// The domain, `.domain` or `*`.
        domain: String,
        /// The reason; `None` resumes.
        because: Option<String>,
    },
    /// Lists the mailbox lists, or the mailboxes of one list.
    MailboxList {
        /// The domain whose mailboxes to list.
        domain: Option<String>,
    },
    /// Changes a list of mailboxes.
    MailboxChange {
        /// Its domain.
        domain: String,
        /// The change.
        change: ListChange,
        /// The log entry that changed it last; 0 if there is to be no list yet.
        only_if: u64,
    },
    /// Lists messages.
    QueueList(Selector),
    /// Retries waiting messages now.
    QueueRetry(Selector),
    /// Removes messages without a notice.
    QueueRemove {
        /// The messages to remove.
        selector: Selector,
        /// Only counts.
        dry_run: bool,
    },
    /// Changes messages. Retries and removals also have their own requests, which older nodes know.
    QueueChange {
        /// The change.
        action: QueueAction,
        /// The messages to change.
        selector: Selector,
        /// Only counts.
        dry_run: bool,
    },
    /// Describes the domains with the most waiting mail.
    QueueShape {
        /// The most domains to list.
        limit: usize,
    },
    /// Lists the routes, lists and pauses that operators configure.
    ConfigExport,
    /// Changes routes, lists and pauses together.
    ConfigApply(ConfigRequest),
    /// Reports this node's own view of its peers. A member's certificate may ask for it too.
    PeerView,
    /// Brings a node into the cluster.
    ClusterAdd(NewMember),
    /// Changes a member's labels or addresses.
    ClusterUpdate(MemberUpdate),
    /// Takes a node out of the cluster.
    ClusterRemove {
        /// Its id.
        id: u64,
        /// Removes the node even if too few nodes would answer to take mail.
        force: bool,
    },
    /// Makes this node refuse clients and give up leadership.
    NodeDrain {
        /// Drains the node even if the others could not take mail without it, or it would not start again.
        force: bool,
    },
    /// Ends this node's drain.
    NodeResume,
    /// Hands leadership over.
    ClusterTransfer {
        /// The next leader; by default the node with the longest log.
        to: Option<u64>,
    },
    /// Concerns customers' accounts.
    Customer(CustomerRequest),
    /// Concerns customers' outgoing mail.
    Sending(SendingRequest),
    /// Lists, recovers or discards quarantined mail.
    Quarantine(QuarantineRequest),
    /// Concerns the filter's learned model.
    Model(ModelRequest),
    /// Lists the service's DKIM keys.
    DkimShow,
    /// Adds a DKIM key for the service, unless one is pending.
    DkimNew,
    /// Ends all use of one of the service's DKIM keys.
    DkimRevoke {
        /// The key's selector.
        selector: String,
    },
    /// Invites a member of staff to the panel, or resets their account.
    PanelInvite {
        /// The person's mail address.
        address: String,
        /// True for a superuser, false for support.
        superuser: bool,
        /// Lets the person see restricted customers.
        us_person: bool,
    },
    /// A request for failover drills.
    Drill(DrillRequest),
    /// A request for message traces.
    Trace(TraceRequest),
    /// A request for operators and the audit log.
    Audit(AuditRequest),
    /// A request for the cluster's certificates.
    Pki(PkiRequest),
    /// A request for backups.
    Backup(BackupRequest),
    /// A request about the files of the node that is asked.
    Node(NodeRequest),
    /// A request about the clusters of a fleet.
    Fleet(FleetRequest),
    /// A request of a log store, or about logs and evidence.
    Logs(super::logs::LogsRequest),
}

/// A line of an answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResponseLine {
    /// A result or a progress report.
    Item(serde_json::Value),
    /// Nothing follows.
    End {
        /// The failure, if the request failed.
        error: Option<RequestError>,
    },
}

/// The wire form of an [`OperationError`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestError {
    /// The message for the operator.
    pub text: String,
    /// The outcome is unknown: exit status 3.
    pub unknown: bool,
    /// Nothing was done, and the request should go to the leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_leader: bool,
    /// Absent in the answers of earlier versions.
    reason: Option<Reason>,
}

impl RequestError {
    /// Returns the kind of the failure.
    pub fn reason(&self) -> Reason {
        self.reason.clone().unwrap_or_else(|| Reason::of_earlier_version(&self.text))
    }
}

impl From<OperationError> for RequestError {
    fn from(error: OperationError) -> RequestError {
        RequestError {
            text: error.to_string(),
            unknown: matches!(error, OperationError::OutcomeUnknown(_)),
            not_leader: error == OperationError::NotLeader,
            reason: Some(Reason::of(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reason_in(error: Value) -> Reason {
        serde_json::from_value::<RequestError>(error).unwrap().reason()
    }

    /// Also pins the parser's wording, and the texts that clients of earlier versions read.
    #[test]
    fn a_failure_has_the_same_reason_with_and_without_its_code() {
        let unread = |line: &str| {
            OperationError::NotARequest(serde_json::from_str::<Request>(line).unwrap_err().to_string())
        };
        for (error, reason) in [
            (unread(r#"{"request":"new"}"#), Reason::UnknownVariant { name: "new".into() }),
            (unread(r#"{"request":"dkim_revoke","new":1}"#), Reason::UnknownField { name: "new".into() }),
            (unread("?"), Reason::Malformed),
            (OperationError::NotOperator, Reason::NotOperator),
            (OperationError::NoFleet("ny".into()), Reason::NoFleet),
            (OperationError::Unavailable("no leader".into()), Reason::Unavailable),
            (OperationError::NotLeader, Reason::Other),
        ] {
            assert_eq!(reason_in(json!({ "text": error.to_string(), "unknown": false })), reason);
            assert_eq!(reason_in(json!(RequestError::from(error))), reason);
        }
    }

    #[test]
    fn the_text_decides_nothing_beside_a_code() {
        for (code, reason) in
            [("no_fleet", Reason::NoFleet), ("other", Reason::Other), ("later", Reason::Other)]
        {
            let code = json!({ "code": code, "detail": 1 });
            let error = json!({ "text": "is there a quorum?", "unknown": false, "reason": code });
            assert_eq!(reason_in(error), reason);
        }
    }
}
