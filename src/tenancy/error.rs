//! Pure. The ways in which a request to the service fails.

use holdfast_base::background::{Outlook, StepError};
use schemars::JsonSchema;
use serde::Serialize;

/// The result of a step or an operation of the service.
pub type ServiceResult<T> = Result<T, ServiceError>;

/// A fault in one field of the input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FieldError {
    /// The name of the field.
    pub field: String,
    /// The fault and its remedy.
    pub message: String,
}

/// The failure of a request. Texts are whole sentences for the person who asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The object is absent or hidden. It has no text, so the two cannot differ.
    #[error("There is nothing at this address.")]
    NotFound,
    /// The caller sees the object but lacks the right.
    #[error("{0}")]
    Forbidden(String),
    /// The session or key is missing, wrong, expired or revoked.
    #[error("The credentials are missing, wrong or no longer valid.")]
    Unauthenticated,
    /// Fields of the input are wrong.
    #[error("{}", join(.0))]
    Invalid(Vec<FieldError>),
    /// The object is no longer the version that the caller saw.
    #[error("Somebody else changed this in the meantime. Review the present state and try again.")]
    Changed,
    /// The change does not name the version that it replaces.
    #[error("Name the version that you are changing: send its ETag as If-Match.")]
    VersionRequired,
    /// A rule forbids the change in the present state.
    #[error("{0}")]
    Refused(String),
    /// The caller must wait this many seconds.
    #[error("Too many attempts. Try again in {}.", wait(*.0))]
    TooMany(u64),
    /// The cluster cannot answer now.
    #[error("{0}")]
    Unavailable(String),
    /// The change may or may not have been committed.
    #[error("The change was not confirmed in time. Check whether it took effect before you repeat it.")]
    Unconfirmed,
    /// This version cannot read a record.
    #[error("This node is too old to read these settings. Try again after the upgrade.")]
    Unreadable,
}

/// Words a wait, rounded up.
fn wait(seconds: u64) -> String {
    match seconds {
        0..=1 => "a second".into(),
        2..=90 => format!("{seconds} seconds"),
        91..=5400 => format!("{} minutes", seconds.div_ceil(60)),
        _ => format!("{} hours", seconds.div_ceil(3600)),
    }
}

fn join(errors: &[FieldError]) -> String {
    errors.iter().map(|error| error.message.as_str()).collect::<Vec<_>>().join(" ")
}

impl StepError for ServiceError {
    fn outlook(&self) -> Outlook {
        match self {
            // A missing quorum or primary, an upgrade, or a restore.
            ServiceError::Unavailable(_) => Outlook::NamedElsewhere,
            error if error.is_lasting() => Outlook::Lasts,
            _ => Outlook::Passes,
        }
    }
}

impl ServiceError {
    /// True if the fault is the service's, and not the request's.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, ServiceError::Unavailable(_) | ServiceError::Unconfirmed | ServiceError::Unreadable)
    }

    /// True if repeating the step will not help, as it does after a lost race or without a quorum.
    pub fn is_lasting(&self) -> bool {
        matches!(self, ServiceError::Invalid(_) | ServiceError::Refused(_) | ServiceError::Unreadable)
    }

    /// Reports a fault in one field.
    pub fn invalid(field: &str, message: impl Into<String>) -> ServiceError {
        ServiceError::Invalid(vec![FieldError { field: field.into(), message: message.into() }])
    }

    /// Joins the faults of several fields, so that a form shows all of them at once.
    pub fn check_all(errors: &[Option<&ServiceError>]) -> ServiceResult<()> {
        let mut fields = Vec::new();
        for error in errors.iter().copied().flatten() {
            match error {
                ServiceError::Invalid(more) => fields.extend_from_slice(more),
                other => return Err(other.clone()),
            }
        }
        if fields.is_empty() { Ok(()) } else { Err(ServiceError::Invalid(fields)) }
    }
}

/// Turns a message for the command line into a sentence.
pub fn sentence(text: &str) -> String {
    let mut chars = text.trim_end_matches('.').chars();
    chars.next().map(|first| format!("{}{}.", first.to_uppercase(), chars.as_str())).unwrap_or_default()
}
