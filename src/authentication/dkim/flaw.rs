//! Pure. The reasons for which a signature does not pass, and their verdicts.

use crate::verdict::Verdict;

/// Why a signature does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    Malformed,
    Unsupported,
    Sha1,
    BodyLength,
    FromUnsigned,
    ForeignIdentity,
    Expired,
    BodyChanged,
    LookupFailed,
    NoKey,
    MalformedKey,
    RevokedKey,
    UnfitKey,
    KeySize,
    HeaderChanged,
}

impl Flaw {
    /// Returns the verdict (RFC 8601 §2.7.1) and the words for `reason=`.
    pub(super) fn judgement(self) -> (Verdict, &'static str) {
        match self {
            Flaw::Malformed => (Verdict::PermError, "malformed signature"),
            Flaw::Unsupported => (Verdict::PermError, "unknown version or method"),
            Flaw::Sha1 => (Verdict::Policy, "SHA-1 is not accepted"),
            Flaw::BodyLength => (Verdict::Policy, "body length limit is not accepted"),
            Flaw::FromUnsigned => (Verdict::PermError, "From is not signed"),
            Flaw::ForeignIdentity => (Verdict::PermError, "identity outside the domain"),
            Flaw::Expired => (Verdict::PermError, "signature expired"),
            Flaw::BodyChanged => (Verdict::Fail, "body hash differs"),
            Flaw::LookupFailed => (Verdict::TempError, "key lookup failed"),
            Flaw::NoKey => (Verdict::PermError, "no key"),
            Flaw::MalformedKey => (Verdict::PermError, "malformed key"),
            Flaw::RevokedKey => (Verdict::PermError, "key revoked"),
            Flaw::UnfitKey => (Verdict::PermError, "key not meant for this signature"),
            Flaw::KeySize => (Verdict::Policy, "key size is not accepted"),
            Flaw::HeaderChanged => (Verdict::Fail, "signature differs"),
        }
    }
}
