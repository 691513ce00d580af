//! Requests for operators and the audit log.

use holdfast_core::queue::tables::audit::{AuditEvent, Stage};
use holdfast_core::queue::tables::revocations::Revocation;
use holdfast_relay::tls::operator::Operator;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::items::{Items, send};
use crate::operations::Operations;
use crate::operations::audit::{ActSummary, time_text};
use crate::operations::audit_chain::Head;
use crate::operations::error::OperationError;

/// A request for operators and the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum AuditRequest {
    /// Lists this node's audit log. A last item gives the head and the number of spooled events.
    List {
        /// The earliest time of interest.
        since_unix_ms: u64,
        /// Lists the chain's records instead of merging them into acts.
        records: bool,
    },
    /// Revokes the certificates issued to a name so far.
    Revoke {
        /// The operator's name.
        name: String,
        /// The caller's clock, which has usually dated the certificates.
        unix_ms: u64,
    },
    /// Lists the revocations.
    Revoked,
}

impl AuditRequest {
    /// Returns true if the request may change state.
    pub fn changes(&self) -> bool {
        match self {
            AuditRequest::List { .. } | AuditRequest::Revoked => false,
            AuditRequest::Revoke { .. } => true,
        }
    }

    /// Names the act for the audit log, in the words of the command line.
    pub fn describe(&self) -> String {
        match self {
            AuditRequest::List { .. } => "audit".into(),
            AuditRequest::Revoke { name, .. } => format!("pki revoke {name}"),
            AuditRequest::Revoked => "pki revoked".into(),
        }
    }
}

/// Carries out one request.
pub(super) async fn answer(
    operations: &Operations,
    operator: &Operator,
    request: AuditRequest,
    items: &Items,
) -> Result<(), OperationError> {
    match request {
        AuditRequest::List { since_unix_ms, records } => {
            let trail = operations.audit_trail();
            if records {
                // An unbroken tail stays verifiable, although times need not rise along the chain.
                let first = trail.records.iter().position(|record| record.event.unix_ms >= since_unix_ms);
                for record in &trail.records[first.unwrap_or(trail.records.len())..] {
                    send(items, json!(**record)).await?;
                }
            } else {
                for summary in trail.acts(since_unix_ms) {
                    send(items, act(&summary)).await?;
                }
            }
            let head = trail.records.last().map(|last| Head::from(&**last).to_string());
            send(
                items,
                json!({ "head": head, "spooled": trail.spooled.len(), "node": operations.cluster.id() }),
            )
            .await
        }
        AuditRequest::Revoke { name, unix_ms } => {
            let revoked = operations.revoke_operator(&name, unix_ms, operator).await?;
            let mut item = revocation(&revoked.revocation);
            item["has_acted"] = revoked.has_acted.into();
            item["pending_nodes"] = revoked.pending_nodes.into();
            send(items, item).await
        }
        AuditRequest::Revoked => {
            for revoked in operations.revocations() {
                send(items, revocation(&revoked)).await?;
            }
            Ok(())
        }
    }
}

fn act(summary: &ActSummary<'_>) -> Value {
    let AuditEvent { stage, node, operator, role, action, messages, .. } = summary.latest;
    let outcome = match stage {
        Stage::Started | Stage::Selected => "unfinished",
        Stage::Done | Stage::Failed | Stage::Interrupted => stage.word(),
    };
    json!({
        "record": summary.record, "time": time_text(summary.started_unix_ms), "operator": operator,
        "role": role, "node": node, "action": action, "outcome": outcome, "messages": messages,
    })
}

fn revocation(revocation: &Revocation) -> Value {
    json!({ "name": revocation.name, "time": time_text(revocation.until_unix_ms), "by": revocation.by })
}
