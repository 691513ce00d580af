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
    /// DNS says that the domain does not exist. Under `--tls dane`, that is not trusted.
    /// Remedy: Check the domain's DNS, or bounce the mail.
    pub(crate) const NO_DOMAIN_UNPROVEN: Self = Self(4, 1, 2);
    /// This node could not read the message, or the host takes no mail now.
    /// Remedy: Check `holdfast status`, or the host that the text names.
    pub(crate) const SYSTEM_ERROR: Self = Self(4, 3, 0);
    /// The connection ended before this recipient was tried.
    /// Remedy: None. It is retried.
    pub(crate) const NOT_ACCEPTING: Self = Self(4, 3, 2);
    /// The host is down, or the connection is blocked.
    /// Remedy: Check the host and the firewall. For a long outage, raise the route's `--lifetime`.
    pub(crate) const NO_ANSWER: Self = Self(4, 4, 1);
    /// The host drops the connection, refuses the session or answers too late.
    /// Remedy: Check the host's log and the firewall.
    pub(crate) const BAD_CONNECTION: Self = Self(4, 4, 2);
    /// For one domain: its DNS or DNSSEC is broken. For all: your name servers are failing, or the
    /// DNSSEC root signatures do not validate.
    /// Remedy: For one domain, notify its owner or give it a route with `--to`; for a private zone,
    /// set `[dns] unsigned_zones`. For all, check the leader's resolver, clock and `[dns]
    /// trust_anchor`.
    pub(crate) const DNS_FAILURE: Self = Self(4, 4, 3);
    /// The host name has no usable IP address.
    /// Remedy: Correct the route, its `--address-family`, or DNS.
    pub(crate) const NO_ADDRESS: Self = Self(4, 4, 4);
    /// The host is throttling, so Holdfast is backing off.
    /// Remedy: Read the host's reply in the mail log. Wait, or limit the route with `--max-rate`.
    pub(crate) const CONGESTION: Self = Self(4, 4, 5);
    /// The destination is this cluster itself. That is also assumed of an MX host that does not
    /// answer and has one of the cluster's names or addresses.
    /// Remedy: Point `--to` at the real server.
    pub(crate) const ROUTING_LOOP: Self = Self(4, 4, 6);
    /// The mail has waited a long time, and no other reason is known.
    /// Remedy: Run `holdfast queue show ID`, and look for a hold or a pause.
    pub(crate) const TIME_EXPIRED: Self = Self(4, 4, 7);
    /// The host's replies do not follow SMTP.
    /// Remedy: Check the route's port and `--lmtp`, and any firewall that inspects SMTP.
    pub(crate) const PROTOCOL_ERROR: Self = Self(4, 5, 0);
    /// The host refuses even addresses that it accepted before, or wants TLS or a login. With `is
    /// not contacted`: a customer's route names an address or port that is not allowed.
    /// Remedy: Ask the host's owner to allow all nodes. For a customer's route, have the host
    /// corrected, or list it in `[panel] private_networks` on every node.
    pub(crate) const BLOCKED: Self = Self(4, 7, 1);
    /// TLS is required, and the host does not offer it.
    /// Remedy: Turn on STARTTLS at the host, or relax the route's `--tls`.
    pub(crate) const TLS_NOT_OFFERED: Self = Self(4, 7, 4);
    /// The handshake failed, or the host does not meet the route's policy, DANE or MTA-STS.
    /// Remedy: Run `holdfast route check DOMAIN`, which says what is missing (tls.md).
    pub(crate) const TLS_FAILED: Self = Self(4, 7, 5);
    /// The login at the host failed, or the host is not verified and so gets no password.
    /// Remedy: Correct `[delivery] credentials`, and give the route `--tls verify`.
    pub(crate) const LOGIN_FAILED: Self = Self(4, 7, 8);
    pub(crate) const UNDEFINED_FAILURE: Self = Self(5, 0, 0);
    /// The recipient's domain does not exist.
    /// Remedy: The sender must correct the address.
    pub(crate) const NO_DOMAIN: Self = Self(5, 1, 2);
    /// The domain declares by a null MX that it takes no mail.
    /// Remedy: The sender must correct the address.
    pub(crate) const NULL_MX: Self = Self(5, 1, 10);
    /// The domain has neither an MX nor an address, or its route was removed with `--bounce`.
    /// Remedy: Correct the address, DNS or the route, and send the message again.
    pub(crate) const UNROUTABLE: Self = Self(5, 4, 4);
    /// The domain's best MX is this cluster.
    /// Remedy: Give the domain a route with `--to`, or publish a better MX for its server.
    pub(crate) const PERMANENT_LOOP: Self = Self(5, 4, 6);
    /// The message reached the end of its lifetime, or an operator expired it.
    /// Remedy: Run `holdfast trace ID` to see why the attempts failed.
    pub(crate) const GIVEN_UP: Self = Self(5, 4, 7);
    /// An operator bounced the message.
    /// Remedy: See who did it in `holdfast audit`.
    pub(crate) const NOT_AUTHORIZED: Self = Self(5, 7, 1);
    /// The sender demanded REQUIRETLS, and the host offers no TLS.
    /// Remedy: The host must offer TLS, or the sender must drop the demand.
    pub(crate) const ENCRYPTION_NEEDED: Self = Self(5, 7, 10);
    /// The sender demanded REQUIRETLS, and the host lacks it or cannot be verified.
    /// Remedy: The host must support it, or the sender must drop the demand.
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

/// Follows the name of a host that has refused our login, and precedes its reply.
pub(crate) const LOGIN_REFUSED: &str = "does not let us in";

/// Returns a reason as senders may see it. The reply to a login can name the account.
pub(crate) fn for_senders(why: &str) -> &str {
    why.find(LOGIN_REFUSED).map_or(why, |at| &why[..at + LOGIN_REFUSED.len()])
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
