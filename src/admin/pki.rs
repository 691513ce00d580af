//! Requests for the cluster's certificates.

use serde::{Deserialize, Serialize};

use super::items::Items;
use crate::operations::Operations;
use crate::operations::error::OperationError;

/// A request for the cluster's certificates.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum PkiRequest {}

impl PkiRequest {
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
    request: PkiRequest,
    _items: &Items,
) -> Result<(), OperationError> {
    match request {}
}
