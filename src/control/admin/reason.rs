//! Pure. The code of a failed request, on which clients decide.
//!
//! Two sources give only words, which are read here and nowhere else: the JSON parser, and nodes
//! of a version without codes.

use serde::{Deserialize, Serialize};

use crate::operations::error::OperationError;

/// The kind of a request's failure. The names are part of the admin port's protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub enum Reason {
    /// The node's version lacks a request, an action or a choice.
    UnknownVariant {
        /// Its name on the wire.
        name: String,
    },
    /// The node's version lacks a field.
    UnknownField {
        /// Its name on the wire.
        name: String,
    },
    /// The node cannot read the request for another reason.
    Malformed,
    /// The client's certificate is not an operator's.
    NotOperator,
    /// The cluster is in no fleet.
    NoFleet,
    /// The cluster cannot serve the request now, usually for lack of a quorum.
    Unavailable,
    /// Any other failure, or a code of a later version.
    #[serde(other)]
    Other,
}

/// Returns the failure of a request that another cluster could not read, and so has not carried out.
pub(super) fn unread_call(why: &str) -> Option<OperationError> {
    why.strip_prefix("the two clusters run different versions: ")
        .map(|words| OperationError::NotARequest(words.into()))
}

impl Reason {
    /// True if the node's version lacks the request with this name.
    pub fn lacks(&self, request: &str) -> bool {
        matches!(self, Reason::UnknownVariant { name } if name == request)
    }

    /// True if the node could not read the request.
    pub fn is_not_understood(&self) -> bool {
        matches!(self, Reason::UnknownVariant { .. } | Reason::UnknownField { .. } | Reason::Malformed)
    }

    pub(super) fn of(error: &OperationError) -> Reason {
        match error {
            OperationError::NotARequest(words) => Reason::of_parser(words),
            OperationError::NotOperator => Reason::NotOperator,
            OperationError::NoFleet(_) => Reason::NoFleet,
            OperationError::Unavailable(_) => Reason::Unavailable,
            _ => Reason::Other,
        }
    }

    /// Reads the words of a version without codes. They are released, so they cannot change.
    pub(super) fn of_earlier_version(text: &str) -> Reason {
        match text.strip_prefix("not a request: ") {
            Some(words) => Reason::of_parser(words),
            None if text == "the certificate is not an operator's" => Reason::NotOperator,
            None if text.contains(" is in no fleet") => Reason::NoFleet,
            None if text.ends_with("is there a quorum?") => Reason::Unavailable,
            None => Reason::Other,
        }
    }

    fn of_parser(words: &str) -> Reason {
        let mut parts = words.split('`');
        match (parts.next(), parts.next()) {
            (Some("unknown variant "), Some(name)) => Reason::UnknownVariant { name: name.into() },
            (Some("unknown field "), Some(name)) => Reason::UnknownField { name: name.into() },
            _ => Reason::Malformed,
        }
    }
}
