//! Pure. Failures of HTTP requests, and their form as problem details (RFC 9457).

use holdfast_tenancy::{FieldError, ServiceError};
use schemars::JsonSchema;
use serde::Serialize;

pub(super) const PROBLEM_JSON: &str = "application/problem+json";
/// The advice in `Retry-After` where no better one is known.
const RETRY_AFTER_S: u64 = 5;

macro_rules! kinds {
    ($($name:ident $status:literal $code:literal $title:literal $meaning:literal,)*) => {
        /// The kind of a failure. Each has its own HTTP status.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Kind {
            $($name,)*
        }

        impl Kind {
            pub(super) const ALL: [Kind; KINDS.len()] = [$(Kind::$name),*];
        }

        const KINDS: &[(u16, &str, &str, &str)] = &[$(($status, $code, $title, $meaning)),*];
    };
}

kinds! {
    Malformed 400 "malformed" "Unreadable request" "The request is damaged, or its body is not JSON.",
    Unauthenticated 401 "unauthenticated" "Not authenticated" "The key is missing, wrong, expired or revoked.",
    Forbidden 403 "forbidden" "Not allowed" "The key lacks a permission, or is used outside its networks.",
    NotFound 404 "not-found" "Not found" "The object does not exist, or the key may not see it.",
    WrongMethod 405 "wrong-method" "Wrong method" "The path takes only the methods in `Allow`.",
    TooSlow 408 "too-slow" "Request too slow" "The body did not arrive in time.",
    Refused 409 "refused" "Not possible" "A rule forbids the change in the present state; `detail` names it.",
    Changed 412 "changed" "Changed meanwhile" "`If-Match` is not the present version. Read the object again.",
    TooLarge 413 "too-large" "Request too large" "The body exceeds 64 KiB, or 32 MiB for a recipient list.",
    UnsupportedType 415 "unsupported-type" "Wrong content type" "The operation does not take this `Content-Type`.",
    Invalid 422 "invalid" "Invalid input" "Fields or parameters are wrong; `errors` names them.",
    VersionRequired 428 "version-required" "Version required" "The change needs `If-Match`.",
    TooMany 429 "too-many" "Too many requests" "Wait for the seconds in `Retry-After`.",
    Internal 500 "internal" "Something went wrong" "Holdfast has a bug. The node's log has the details.",
    Unavailable 503 "unavailable" "Temporarily unavailable"
        "The cluster cannot answer now; `detail` says whether a change may have taken effect.",
}

impl Kind {
    pub(super) fn status(self) -> u16 {
        KINDS[self as usize].0
    }

    /// Returns the anchor in the API reference.
    pub(super) fn code(self) -> &'static str {
        KINDS[self as usize].1
    }

    pub(super) fn title(self) -> &'static str {
        KINDS[self as usize].2
    }

    /// Returns the explanation in the API reference.
    pub(super) fn meaning(self) -> &'static str {
        KINDS[self as usize].3
    }

    /// True if the answer has `Retry-After`.
    pub(super) fn is_temporary(self) -> bool {
        matches!(self, Kind::TooMany | Kind::Unavailable)
    }
}

/// The reason why a request was not carried out.
#[derive(Clone, Debug)]
pub struct Failure {
    pub(super) kind: Kind,
    pub(super) detail: String,
    pub(super) errors: Vec<FieldError>,
    pub(super) retry_after_s: u64,
}

/// An error, as RFC 9457 defines it.
#[derive(Serialize, JsonSchema)]
pub(super) struct Problem {
    /// The kind of error, such as `/api#not-found`.
    r#type: String,
    /// The kind in words.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// The fault and its remedy.
    detail: String,
    /// The wrong fields; only with status 422.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<FieldError>,
}

impl Failure {
    /// Reports a fault in one field.
    pub fn invalid(field: &str, message: impl Into<String>) -> Failure {
        ServiceError::invalid(field, message).into()
    }

    /// Reports an absent or hidden object.
    pub fn not_found() -> Failure {
        ServiceError::NotFound.into()
    }

    pub(super) fn new(kind: Kind, detail: impl Into<String>) -> Failure {
        Failure { kind, detail: detail.into(), errors: Vec::new(), retry_after_s: RETRY_AFTER_S }
    }

    pub(super) fn malformed(detail: impl Into<String>) -> Failure {
        Failure::new(Kind::Malformed, detail)
    }

    pub(super) fn problem(&self) -> Problem {
        let Failure { kind, detail, errors, .. } = self.clone();
        Problem {
            r#type: format!("/api#{}", kind.code()),
            title: kind.title(),
            status: kind.status(),
            detail,
            errors,
        }
    }
}

impl From<ServiceError> for Failure {
    fn from(error: ServiceError) -> Failure {
        let detail = error.to_string();
        let of = |kind| Failure::new(kind, detail);
        match error {
            ServiceError::NotFound => of(Kind::NotFound),
            ServiceError::Forbidden(_) => of(Kind::Forbidden),
            ServiceError::Unauthenticated => of(Kind::Unauthenticated),
            ServiceError::Invalid(errors) => Failure { errors, ..of(Kind::Invalid) },
            ServiceError::Changed => of(Kind::Changed),
            ServiceError::VersionRequired => of(Kind::VersionRequired),
            ServiceError::Refused(_) => of(Kind::Refused),
            ServiceError::TooMany(retry_after_s) => Failure { retry_after_s, ..of(Kind::TooMany) },
            ServiceError::Unavailable(_) | ServiceError::Unconfirmed | ServiceError::Unreadable => {
                of(Kind::Unavailable)
            }
        }
    }
}
