//! Requests for operators and the audit log.

use holdfast_base::tls::operator::Operator;
use serde::{Deserialize, Serialize};

use super::answers::audit::{AuditEnd, AuditedAct, NewRevocation, RevokedOperator};
use super::items::{Items, send};
use crate::operations::Operations;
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
                    send(items, &**record).await?;
                }
            } else {
                for summary in trail.acts(since_unix_ms) {
                    send(items, AuditedAct::from(&summary)).await?;
                }
            }
            let head = trail.records.last().map(|last| Head::from(&**last).to_string());
            send(items, AuditEnd { head, spooled: trail.spooled.len(), node: operations.cluster.id() }).await
        }
        AuditRequest::Revoke { name, unix_ms } => {
            let revoked = operations.revoke_operator(&name, unix_ms, operator).await?;
            send(items, NewRevocation::from(revoked)).await
        }
        AuditRequest::Revoked => {
            for revoked in operations.revocations() {
                send(items, RevokedOperator::from(revoked)).await?;
            }
            Ok(())
        }
    }
}
