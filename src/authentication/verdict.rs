//! Pure. The results that RFC 8601 §2.7 defines for SPF, DKIM and DMARC.

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// There is nothing to check: no record, or no signature.
    None,
    /// The check succeeded.
    Pass,
    /// The check failed.
    Fail,
    /// SPF only: the domain doubts the client.
    SoftFail,
    /// SPF only: the domain says nothing about the client.
    Neutral,
    /// DKIM only: the signature is of a kind that we do not accept.
    Policy,
    /// DNS gave no answer; a later check may succeed.
    TempError,
    /// A record or signature is malformed, or a limit was exceeded.
    PermError,
}

impl Verdict {
    /// Returns the word that stands in `Authentication-Results`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::None => "none",
            Verdict::Pass => "pass",
            Verdict::Fail => "fail",
            Verdict::SoftFail => "softfail",
            Verdict::Neutral => "neutral",
            Verdict::Policy => "policy",
            Verdict::TempError => "temperror",
            Verdict::PermError => "permerror",
        }
    }
}
