//! Pure. The reason for a delivery result: a typed code for decisions and a text for people.
//!
//! | origin | text | code |
//! | --- | --- | --- |
//! | a host's reply | `550 5.1.1 no such user` | `Reply(550)` |
//! | this relay | `4.4.1 no host` | `Local(EnhancedStatus(4, 4, 1))` |
//!
//! The queue stores only the text. `DiagnosticCode::parse` alone recovers the code from it.

use std::fmt;

use holdfast_core::smtp::reply::ReceivedReply;
use serde::{Deserialize, Serialize};

/// An enhanced status code: class, subject and detail (RFC 3463 §2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct EnhancedStatus(pub(crate) u16, pub(crate) u16, pub(crate) u16);

impl EnhancedStatus {
    pub(crate) const NO_DOMAIN_UNPROVEN: Self = Self(4, 1, 2);
    pub(crate) const SYSTEM_ERROR: Self = Self(4, 3, 0);
    pub(crate) const NOT_ACCEPTING: Self = Self(4, 3, 2);
    pub(crate) const NO_ANSWER: Self = Self(4, 4, 1);
    pub(crate) const BAD_CONNECTION: Self = Self(4, 4, 2);
    pub(crate) const DNS_FAILURE: Self = Self(4, 4, 3);
    pub(crate) const NO_ADDRESS: Self = Self(4, 4, 4);
    pub(crate) const CONGESTION: Self = Self(4, 4, 5);
    pub(crate) const ROUTING_LOOP: Self = Self(4, 4, 6);
    pub(crate) const TIME_EXPIRED: Self = Self(4, 4, 7);
    pub(crate) const PROTOCOL_ERROR: Self = Self(4, 5, 0);
    pub(crate) const BLOCKED: Self = Self(4, 7, 1);
    pub(crate) const TLS_NOT_OFFERED: Self = Self(4, 7, 4);
    pub(crate) const TLS_FAILED: Self = Self(4, 7, 5);
    pub(crate) const LOGIN_FAILED: Self = Self(4, 7, 8);
    pub(crate) const UNDEFINED_FAILURE: Self = Self(5, 0, 0);
    pub(crate) const NO_DOMAIN: Self = Self(5, 1, 2);
    pub(crate) const NULL_MX: Self = Self(5, 1, 10);
    pub(crate) const UNROUTABLE: Self = Self(5, 4, 4);
    pub(crate) const PERMANENT_LOOP: Self = Self(5, 4, 6);
    pub(crate) const GIVEN_UP: Self = Self(5, 4, 7);
    pub(crate) const NOT_AUTHORIZED: Self = Self(5, 7, 1);
    pub(crate) const ENCRYPTION_NEEDED: Self = Self(5, 7, 10);
    pub(crate) const REQUIRETLS_UNMET: Self = Self(5, 7, 30);

    /// Returns the status in `reply`, or `X.0.0` if it has none.
    pub(crate) fn of_reply(reply: &ReceivedReply) -> Self {
        Self::parse(&reply.enhanced()).unwrap_or(Self(reply.code / 100, 0, 0))
    }

    fn parse(word: &str) -> Option<Self> {
        let mut numbers = word.splitn(3, '.').map(|digits| match digits.as_bytes() {
            // RFC 3463 §2 forbids leading zeros, so such a number matches no known code.
            [b'0', _, ..] => Some(u16::MAX),
            _ => digits.parse().ok(),
        });
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// True for 4.3.x: the mail system is at fault, not the message (RFC 3463 §3.4).
    pub(crate) fn is_temporary_system_failure(self) -> bool {
        matches!(self, Self(4, 3, _))
    }
}

impl fmt::Display for EnhancedStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// The part of a diagnostic on which delivery decides.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum DiagnosticCode {
    /// A host sent this reply code.
    Reply(u16),
    /// This relay determined the status.
    Local(EnhancedStatus),
    /// The text has no code, as with a recipient that was never attempted.
    Absent,
}

impl DiagnosticCode {
    /// Reads the code at the beginning of `text`.
    pub(crate) fn parse(text: &str) -> Self {
        let digits = text.get(..3).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
        match digits.and_then(|digits| digits.parse().ok()) {
            Some(code) => Self::Reply(code),
            None => text.split(' ').next().and_then(EnhancedStatus::parse).map_or(Self::Absent, Self::Local),
        }
    }

    /// True if a host replied.
    pub(crate) fn is_reply(self) -> bool {
        matches!(self, Self::Reply(_))
    }

    /// True if the host takes no more recipients, or has no room (RFC 5321 §4.5.3.1.10).
    pub(crate) fn is_host_full(self) -> bool {
        matches!(self, Self::Reply(452 | 552))
    }

    /// True if the host closes the connection (RFC 5321 §3.8).
    pub(crate) fn is_host_closing(self) -> bool {
        self == Self::Reply(421)
    }

    /// True if the host is this relay itself.
    pub(crate) fn is_loop(self) -> bool {
        self == Self::Local(EnhancedStatus::ROUTING_LOOP)
    }

    /// True if a lookup got no usable answer.
    pub(crate) fn is_dns_failure(self) -> bool {
        self == Self::Local(EnhancedStatus::DNS_FAILURE)
    }

    /// True if this node is at fault, not the host.
    pub(crate) fn is_local_fault(self) -> bool {
        matches!(self, Self::Local(status) if status.is_temporary_system_failure())
    }

    /// True for a failure of class 5.
    pub(crate) fn is_permanent(self) -> bool {
        matches!(self, Self::Reply(500..=599) | Self::Local(EnhancedStatus(5, ..)))
    }

    /// True if this relay could not get the TLS or login that it needs (4.7.x).
    pub(crate) fn is_temporary_security_failure(self) -> bool {
        matches!(self, Self::Local(EnhancedStatus(4, 7, _)))
    }
}

/// A host's reply or this relay's own explanation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Diagnostic {
    pub(crate) code: DiagnosticCode,
    /// The text for the mail log, DSNs and the queue. Begins with the code.
    pub text: String,
}

impl Diagnostic {
    pub(crate) fn of_reply(reply: &ReceivedReply) -> Self {
        Self { code: DiagnosticCode::Reply(reply.code), text: reply.one_line() }
    }

    pub(crate) fn local(status: EnhancedStatus, explanation: &str) -> Self {
        Self { code: DiagnosticCode::Local(status), text: format!("{status} {explanation}") }
    }

    /// Restores a diagnostic from its text.
    pub(crate) fn parse(text: String) -> Self {
        Self { code: DiagnosticCode::parse(&text), text }
    }

    /// Returns a copy with at most `chars_max` characters of the text.
    pub(crate) fn shortened(&self, chars_max: usize) -> Self {
        Self { code: self.code, text: self.text.chars().take(chars_max).collect() }
    }

    /// Returns the enhanced status code to print, spelled as the host spelled it.
    pub(crate) fn status_text(&self) -> String {
        match self.code {
            DiagnosticCode::Reply(code) => {
                let word = self.text.split(' ').nth(1).unwrap_or_default();
                ReceivedReply { code, lines: vec![word.into()] }.enhanced()
            }
            DiagnosticCode::Local(status) => status.to_string(),
            DiagnosticCode::Absent => "4.0.0".into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_text_restores_the_diagnostic() {
        let reply =
            |code, text: &str| Diagnostic::of_reply(&ReceivedReply { code, lines: vec![text.into()] });
        for (diagnostic, status) in [
            (reply(550, "5.1.1 no such user"), "5.1.1"),
            (reply(550, "no"), "5.0.0"),
            (reply(421, ""), "4.0.0"),
            (Diagnostic::local(EnhancedStatus::NO_ANSWER, "connect timed out"), "4.4.1"),
            (Diagnostic::local(EnhancedStatus(5, 7, 30), "no REQUIRETLS"), "5.7.30"),
        ] {
            assert_eq!(Diagnostic::parse(diagnostic.text.clone()), diagnostic);
            assert_eq!(diagnostic.status_text(), status);
        }
        for text in ["", "removed by an operator", "\u{fc}\u{fc}"] {
            assert_eq!(DiagnosticCode::parse(text), DiagnosticCode::Absent);
        }
    }

    #[test]
    fn a_hosts_system_failure_is_no_local_fault() {
        assert!(DiagnosticCode::parse("4.3.0 local error").is_local_fault());
        assert!(!DiagnosticCode::parse("451 4.3.0 local error").is_local_fault());
    }
}
