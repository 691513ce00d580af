//! Pure. The protocol of the admin port: one JSON object per line, over mutual TLS.
//!
//! The client sends one request. The node answers with any number of items and an end line.

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::operation::{AnyOperation, Context, Outcome, Policy};
use super::reason::Reason;
use super::{
    audit, backup, config, customer, dkim, drill, fleet, logs, mailboxes, members, model, node, panel, pki,
    quarantine, queue, routes, sending, trace, upgrade,
};
use crate::operations::error::OperationError;

/// Longest line.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// Declares an enum of operations. A variant's name, in snake case, is the value of `tag` on the wire.
macro_rules! requests {
    ($(#[$doc:meta])* $name:ident, tag = $tag:literal { $($variant:ident($operation:ty),)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
        #[serde(tag = $tag, rename_all = "snake_case")]
        pub enum $name {
            $($variant($operation),)*
        }

        impl AnyOperation for $name {
            fn any_policy(&self) -> Policy {
                match self {
                    $(Self::$variant(it) => it.any_policy(),)*
                }
            }

            fn start<'a>(self, context: &'a Context<'a>) -> BoxFuture<'a, Outcome> {
                match self {
                    $(Self::$variant(it) => it.start(context),)*
                }
            }
        }

        $(impl From<$operation> for Request {
            fn from(operation: $operation) -> Request {
                $name::$variant(operation).into()
            }
        })*
    };
}

requests! {
    /// An operator's request.
    Request, tag = "request" {
        Status(node::ShowStatus),
        PeerView(node::ShowPeers),
        NodeDrain(node::DrainNode),
        NodeResume(node::ResumeNode),
        Node(NodeRequest),
        RouteList(routes::ListRoutes),
        RouteUpdate(routes::UpdateRoute),
        // The command `route set` sends `RouteUpdate`, unless the leader is too old for it.
        RouteSet(routes::ReplaceRoute),
        RouteRemove(routes::RemoveRoute),
        RoutePause(routes::PauseRoute),
        RouteCheck(routes::CheckRoute),
        RouteSurvey(routes::SurveyRoutes),
        MailboxList(mailboxes::ListMailboxes),
        MailboxChange(mailboxes::ChangeMailboxes),
        QueueList(queue::ListMessages),
        QueueShape(queue::ShowShape),
        QueueChange(queue::ChangeMessages),
        QueueRetry(queue::RetryMessages),
        QueueRemove(queue::RemoveMessages),
        ConfigExport(config::ExportConfig),
        ConfigApply(config::ConfigRequest),
        ClusterAdd(members::AddMember),
        ClusterUpdate(members::UpdateMember),
        ClusterRemove(members::RemoveMember),
        ClusterTransfer(members::TransferLeadership),
        ClusterForks(super::forks::ListForks),
        UpgradeHold(upgrade::HoldLevel),
        DkimShow(dkim::ShowKeys),
        DkimNew(dkim::AddKey),
        DkimRevoke(dkim::RevokeKey),
        DomainKey(DomainKeyRequest),
        PanelInvite(panel::InviteStaff),
        Quarantine(quarantine::QuarantineRequest),
        Model(model::ModelRequest),
        Drill(drill::DrillRequest),
        Trace(trace::TraceRequest),
        Pki(pki::PkiRequest),
        SecretRotate(pki::RotateSecret),
        Backup(backup::BackupRequest),
        Logs(logs::LogsRequest),
        Audit(AuditRequest),
        Customer(CustomerRequest),
        Sending(SendingRequest),
        Fleet(FleetRequest),
    }
}

requests! {
    /// A request about the files of the node that is asked.
    NodeRequest, tag = "action" {
        Settings(node::ShowSettings),
    }
}

requests! {
    /// A request about the DKIM keys of the operator's domains.
    DomainKeyRequest, tag = "action" {
        Show(dkim::ShowDomainKeys),
        New(dkim::AddDomainKey),
        Import(dkim::ImportDomainKey),
        Revoke(dkim::RevokeDomainKey),
    }
}

requests! {
    /// A request about the audit log or operators.
    AuditRequest, tag = "action" {
        List(audit::ListAudit),
        Revoke(audit::RevokeOperator),
        Revoked(audit::ListRevoked),
    }
}

requests! {
    /// A request about customers' accounts.
    CustomerRequest, tag = "action" {
        Suspend(customer::SuspendCustomer),
        ConfirmingDomain(customer::SetConfirmingDomain),
        Directories(customer::ListDirectories),
        Sync(customer::SyncDirectory),
        Sso(customer::ShowSso),
        Holder(customer::ShowHolder),
        Resellers(customer::ListResellers),
        AddReseller(customer::AddReseller),
        Move(customer::MoveCustomer),
        Usage(customer::ListUsage),
    }
}

requests! {
    /// A request about customers' outgoing mail.
    SendingRequest, tag = "action" {
        List(sending::ListCases),
        Approve(sending::ApproveNetwork),
        Resume(sending::ResumeSender),
        Limits(sending::SetLimits),
    }
}

requests! {
    /// A request about the fleet.
    FleetRequest, tag = "action" {
        Status(fleet::ShowFleet),
        Availability(fleet::ShowAvailability),
        Links(fleet::TryLinks),
        Init(fleet::FoundFleet),
        Candidacy(fleet::ShowCandidacy),
        Invite(fleet::InviteCluster),
        Join(fleet::JoinFleet),
        Open(fleet::OpenCluster),
        Drain(fleet::DrainCluster),
        Close(fleet::CloseCluster),
        TakeOver(fleet::TakeOver),
        Remove(fleet::RemoveCluster),
        Conflicts(fleet::ListConflicts),
        Resolve(fleet::ResolveConflict),
        Set(fleet::SetTimers),
    }
}

impl Request {
    /// Returns the policy of its operation.
    pub fn policy(&self) -> Policy {
        self.any_policy()
    }

    /// True if it may change state, so that a lost answer leaves its outcome open.
    pub fn changes(&self) -> bool {
        self.policy().audit.is_some()
    }

    /// Returns the request's name, without its arguments.
    pub(super) fn name(&self) -> String {
        let json = serde_json::json!(self);
        Vec::from_iter(["request", "action"].iter().filter_map(|key| json.get(key)?.as_str()))
            .join(" ")
            .replace('_', " ")
    }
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
    use crate::admin::operation::Activity;

    fn reason_in(error: Value) -> Reason {
        serde_json::from_value::<RequestError>(error).unwrap().reason()
    }

    /// Other versions send and read these bytes. Each request is followed by its policy.
    #[test]
    fn each_request_keeps_its_bytes_and_its_policy() {
        let pinned = include_str!("requests.txt");
        let mut lines = Vec::new();
        for line in pinned.lines().filter(|line| line.starts_with('{')) {
            let request: Request = serde_json::from_str(line).unwrap();
            let Policy { role, runs_on, audit, activity } = request.policy();
            lines.push(serde_json::to_string(&request).unwrap());
            lines
                .push(format!("  role {role}{}", if runs_on.is_primary() { ", at the primary" } else { "" }));
            lines.extend(audit.map(|it| format!("  audit ({:?}): {}", it.scope, it.action)));
            if let Activity::Entries(entries) = activity {
                for (domain, text, topic) in entries {
                    lines.push(format!("  activity of {domain} ({topic:?}): {text}"));
                }
            }
        }
        lines.iter().zip(pinned.lines()).for_each(|(line, pinned)| assert_eq!(line, pinned));
        assert_eq!(lines.len(), pinned.lines().count());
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
