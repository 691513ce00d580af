//! Requests for changes of machines.

use serde::{Deserialize, Serialize};

use super::items::Items;
use crate::operations::Operations;
use crate::operations::error::OperationError;

/// A request for changes of machines.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum MachinesRequest {}

impl MachinesRequest {
    /// Returns true if the request may change state.
    pub fn changes(&self) -> bool {
        match *self {}
    }

    /// Names the act for the audit log, in the words of the command line.
    pub fn describe(&self) -> String {
        match *self {}
    }
}

/// Carries out one request.
pub(super) async fn answer(
    _operations: &Operations,
    request: MachinesRequest,
    _items: &Items,
) -> Result<(), OperationError> {
    match request {}
}
