//! Holds the feature level during an upgrade, and lets it rise.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;

/// `upgrade hold`, or `upgrade finish`. The answer is false if it changed nothing.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct HoldLevel {
    /// False ends the hold.
    pub holds: bool,
}

impl Operation for HoldLevel {
    type Answer = bool;

    fn policy(&self) -> Policy {
        let action = if self.holds { "upgrade hold" } else { "upgrade finish" };
        Policy {
            role: Role::Admin,
            // Once the last node of an older version is drained, the leader knows this request.
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.hold_level(self.holds).await?).await
    }
}
