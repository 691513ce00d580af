//! Requests about the files of the node that is asked.

use holdfast_relay::tls::operator::Operator;
use serde::{Deserialize, Serialize};

use super::items::Items;
use super::policy::Change;
use crate::operations::Operations;
use crate::operations::audit_recorder::Act;
use crate::operations::error::OperationError;

/// A request of this topic.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum NodeRequest {}

impl NodeRequest {
    /// Classifies the request. `None` means that it only reads.
    pub(super) fn change(&self) -> Option<Change> {
        match *self {}
    }
}

/// Carries out one request.
pub(super) async fn answer(
    _operations: &Operations,
    _operator: &Operator,
    _act: Option<&Act>,
    request: NodeRequest,
    _items: &Items,
) -> Result<(), OperationError> {
    match request {}
}
