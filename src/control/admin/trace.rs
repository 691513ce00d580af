//! Requests for message traces. Each node answers from its own records.

use holdfast_events::trace::receipt::Inquiry;
use holdfast_events::trace::statement::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::items::{Items, send};
use crate::operations::Operations;
use crate::operations::error::OperationError;

/// A request for message traces.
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

/// Carries out one request.
pub(super) async fn answer(
    operations: &Operations,
    request: TraceRequest,
    items: &Items,
) -> Result<(), OperationError> {
    let item = match request {
        TraceRequest::Find { query, since, limit } => {
            json!(operations.find_traces(&query, since, limit).await?)
        }
        TraceRequest::State { inquiry, sign } => json!(operations.state_traces(*inquiry, sign).await?),
    };
    send(items, item).await
}
