//! The operations on the service's own DKIM keys.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::dkim::ServiceKeys;

/// Lists the keys. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowKeys {}

impl Operation for ShowKeys {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.service_keys().await?).await
    }
}

/// Adds a key, unless one is pending.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct AddKey {}

impl Operation for AddKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(Scope::Quorum, "dkim new")),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.new_service_key().await?).await
    }
}

/// Ends all use of a key.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RevokeKey {
    /// The key's selector.
    pub selector: String,
}

impl Operation for RevokeKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(Scope::Quorum, format!("dkim revoke {}", self.selector.escape_debug()))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.revoke_service_key(&self.selector).await?).await
    }
}
