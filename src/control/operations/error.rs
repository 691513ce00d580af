//! The ways in which an operation fails. Callers decide on the variant and show the text.

use holdfast_cluster::{ChangeError, ProposeError};
use holdfast_fleet::settings::confirm::NotPrimary;

/// The failure of an operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// The arguments are malformed or contradict each other.
    #[error("{0}")]
    Invalid(String),
    /// The node cannot read the request. The text is the parser's.
    #[error("not a request: {0}")]
    NotARequest(String),
    /// The client has no operator's certificate.
    #[error("the certificate is not an operator's")]
    NotOperator,
    /// The operation needs a fleet, and the cluster with this id is in none.
    #[error(
        "cluster {0} is in no fleet; `holdfast fleet init NAME` founds one, and `holdfast fleet add NAME` joins one"
    )]
    NoFleet(String),
    /// The records are unavailable until a restore ends.
    #[error("the service is being restored")]
    Restoring,
    /// The named route, message or member does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Another operation changed the same object meanwhile.
    #[error("{0}")]
    Conflict(String),
    /// The state of the cluster or the queue forbids the operation.
    #[error("{0}")]
    Refused(String),
    /// The operation began but did not finish in time.
    #[error("{0}")]
    Incomplete(String),
    /// Stored data cannot be read now. Nothing was changed.
    #[error("{0}")]
    Unreadable(String),
    /// The operation needs the leader. Nothing was changed.
    #[error("this node does not lead")]
    NotLeader,
    /// The named features need a higher feature level than the cluster has.
    #[error(
        "{0} need a version that not every node of the cluster runs yet: upgrade the others first, \
         and wait some seconds. After `upgrade hold`, they also wait for `upgrade finish`"
    )]
    LevelTooLow(&'static str),
    /// No leader took the proposal.
    #[error("{0}: is there a quorum?")]
    Unavailable(String),
    /// The fleet's primary is another cluster, is away, or lacks its lease. Nothing was changed.
    #[error("{0}")]
    NoPrimary(String),
    /// The change may or may not have been committed.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// The caller stopped reading the results.
    #[error("the operator has gone")]
    Cancelled,
}

impl From<ProposeError> for OperationError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::OutcomeUnknown => Self::OutcomeUnknown("the outcome is unknown: look again".into()),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<ChangeError> for OperationError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Unknown => Self::OutcomeUnknown(error.to_string()),
            _ => Self::Refused(error.to_string()),
        }
    }
}

impl From<NotPrimary> for OperationError {
    fn from(why: NotPrimary) -> OperationError {
        OperationError::NoPrimary(why.to_string())
    }
}

/// Words the failure of a thread that was to read stored mail.
pub(crate) fn read_interrupted(why: std::io::Error) -> OperationError {
    OperationError::Unreadable(format!("the stored mail cannot be read: {why}"))
}
