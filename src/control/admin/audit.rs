//! The operations on the audit log and on operators.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::answers::audit::{AuditEnd, AuditItem, AuditedAct, NewRevocation, RevokedOperator};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_chain::Head;
use crate::operations::audit_recorder::Scope;

/// Lists a node's audit log. A last item gives the head and the number of spooled events.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListAudit {
    /// The earliest time of interest.
    pub since_unix_ms: u64,
    /// Lists the chain's records instead of merging them into acts.
    pub records: bool,
}

impl Operation for ListAudit {
    type Answer = AuditItem<Value>;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let trail = context.operations.audit_trail();
        if self.records {
            // An unbroken tail stays verifiable, although times need not rise along the chain.
            let first = trail.records.iter().position(|record| record.event.unix_ms >= self.since_unix_ms);
            for record in &trail.records[first.unwrap_or(trail.records.len())..] {
                answer.send(AuditItem::Entry(json!(**record))).await?;
            }
        } else {
            for summary in trail.acts(self.since_unix_ms) {
                answer.send(AuditItem::Entry(json!(AuditedAct::from(&summary)))).await?;
            }
        }
        let head = trail.records.last().map(|last| Head::from(&**last).to_string());
        let node = context.operations.cluster.id();
        answer.end(AuditItem::End(AuditEnd { head, spooled: trail.spooled.len(), node })).await
    }
}

/// Revokes the certificates issued to a name so far.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RevokeOperator {
    /// The operator's name.
    pub name: String,
    /// The caller's clock, which has usually dated the certificates.
    pub unix_ms: u64,
}

impl Operation for RevokeOperator {
    type Answer = NewRevocation;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(Scope::Quorum, format!("pki revoke {}", self.name))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let revoked = context.operations.revoke_operator(&self.name, self.unix_ms, context.operator).await?;
        answer.end(NewRevocation::from(revoked)).await
    }
}

/// Lists the revocations.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListRevoked {}

impl Operation for ListRevoked {
    type Answer = RevokedOperator;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        for revoked in context.operations.revocations() {
            answer.send(RevokedOperator::from(revoked)).await?;
        }
        Ok(())
    }
}
