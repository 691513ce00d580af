//! The steps of `trace`. Each node answers from its own records.

use holdfast_events::trace::receipt::Inquiry;
use holdfast_events::trace::statement::Time;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::operation::{Answer, Context, Operation, Outcome, Policy, RunsOn};

/// One step.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum TraceRequest {
    /// Finds the queue ids of matching messages.
    Find {
        /// A queue id, Message-ID or recipient.
        query: String,
        /// The beginning of the searched period.
        since: Option<Time>,
        /// Most ids to return.
        limit: usize,
    },
    /// Returns the node's statement.
    State {
        /// The messages, and the search that found them.
        inquiry: Box<Inquiry>,
        /// True for a receipt.
        sign: bool,
    },
}

impl Operation for TraceRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let operations = context.operations;
        let item = match self {
            TraceRequest::Find { query, since, limit } => {
                json!(operations.find_traces(&query, since, limit).await?)
            }
            TraceRequest::State { inquiry, sign } => json!(operations.state_traces(*inquiry, sign).await?),
        };
        answer.end(item).await
    }
}
