//! Pure. The answers to requests for the audit log and revocations.

use holdfast_core::queue::tables::audit::{AuditEvent, Stage};
use holdfast_core::queue::tables::revocations::Revocation;
use serde::{Deserialize, Serialize};

use crate::operations::audit::{ActSummary, Revoked, time_text};

/// An item of a node's audit log, whose entries are acts or the chain's records.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected an entry of the audit log or its end")]
pub enum AuditItem<T> {
    /// The last item.
    End(AuditEnd),
    /// Each item before it.
    Entry(T),
}

/// The end of a node's audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditEnd {
    /// The last record's number and hash; `None` if there is no record.
    pub head: Option<String>,
    /// Events that wait on the node for a quorum or the end of an upgrade.
    pub spooled: usize,
    /// The node's id.
    pub node: u64,
}

/// An operator's act, merged from its records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditedAct {
    /// The number of its first record; `None` while it is only spooled.
    pub record: Option<u64>,
    /// The time of its start.
    pub time: String,
    /// The operator's name.
    pub operator: String,
    /// The operator's role.
    pub role: String,
    /// The node that carried it out.
    pub node: u64,
    /// The act in the words of the command line.
    pub action: String,
    /// The old and new values, if the act changed settings or members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<String>,
    /// The word of its last stage, or `unfinished`.
    pub outcome: String,
    /// Messages selected or changed.
    pub messages: u64,
}

/// An operator whose certificates are refused.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevokedOperator {
    /// The operator's name.
    pub name: String,
    /// The time up to which certificates are revoked.
    pub time: String,
    /// The operator who revoked them.
    pub by: String,
}

/// The result of a revocation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewRevocation {
    /// The committed revocation.
    #[serde(flatten)]
    pub operator: RevokedOperator,
    /// False if the audit log has no act of this name, which may then be misspelt.
    pub has_acted: bool,
    /// Members that accept the certificates until they have caught up.
    pub pending_nodes: Vec<u64>,
}

impl From<&ActSummary<'_>> for AuditedAct {
    fn from(summary: &ActSummary<'_>) -> AuditedAct {
        let AuditEvent { stage, node, operator, role, messages, .. } = summary.latest.clone();
        let outcome = match stage {
            Stage::Started | Stage::Selected => "unfinished",
            Stage::Done | Stage::Failed | Stage::Interrupted => stage.word(),
        };
        let record = summary.record;
        let time = time_text(summary.started_unix_ms);
        let action = summary.first.action.clone();
        let changes = summary.changes().map(String::from);
        AuditedAct { record, time, operator, role, node, action, changes, outcome: outcome.into(), messages }
    }
}

impl From<Revocation> for RevokedOperator {
    fn from(revocation: Revocation) -> RevokedOperator {
        RevokedOperator {
            name: revocation.name,
            time: time_text(revocation.until_unix_ms),
            by: revocation.by,
        }
    }
}

impl From<Revoked> for NewRevocation {
    fn from(Revoked { revocation, has_acted, pending_nodes }: Revoked) -> NewRevocation {
        NewRevocation { operator: revocation.into(), has_acted, pending_nodes }
    }
}
