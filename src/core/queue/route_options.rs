//! Pure. The types of a route's options: TLS, protocol, address family and limits.

use std::net::IpAddr;
use std::num::NonZeroU32;

use bincode::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A route's limits on delivery. The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct RouteLimits {
    /// Most concurrent connections, overriding the node file.
    pub connections: Option<NonZeroU32>,
    /// Most transactions on one connection.
    pub messages_per_connection: Option<NonZeroU32>,
    /// Most transactions in an hour, evenly spaced.
    pub messages_per_hour: Option<NonZeroU32>,
}

impl RouteLimits {
    /// True if no limit is set.
    pub fn is_empty(&self) -> bool {
        *self == RouteLimits::default()
    }
}

/// A delivery protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// SMTP (RFC 5321).
    #[default]
    Smtp,
    /// LMTP (RFC 2033), with one final reply per recipient.
    Lmtp,
}

/// The IP versions that delivery uses. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AddressFamily {
    /// No choice of its own
    #[default]
    Auto,
    /// IPv4 first, then IPv6
    PreferIpv4,
    /// IPv6 first, then IPv4
    PreferIpv6,
    /// Only IPv4
    Ipv4,
    /// Only IPv6
    Ipv6,
}

impl AddressFamily {
    /// Returns this choice, or `other` if it makes none.
    #[must_use]
    pub fn or(self, other: AddressFamily) -> AddressFamily {
        if self == AddressFamily::Auto { other } else { self }
    }

    /// True if `address` is of the family that goes first.
    pub fn prefers(self, address: IpAddr) -> bool {
        address.is_ipv6() == matches!(self, AddressFamily::PreferIpv6 | AddressFamily::Ipv6)
    }

    /// True if `address` may be used.
    pub fn allows(self, address: IpAddr) -> bool {
        self.prefers(address) || !matches!(self, AddressFamily::Ipv4 | AddressFamily::Ipv6)
    }
}

/// Minimum TLS version. RFC 8996 forbids versions before 1.2.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode, Serialize, Deserialize,
)]
pub enum TlsMin {
    /// TLS 1.2.
    #[default]
    #[serde(rename = "1.2")]
    Tls12,
    /// TLS 1.3.
    #[serde(rename = "1.3")]
    Tls13,
}

impl Protocol {
    /// True for SMTP, the default.
    pub fn is_smtp(&self) -> bool {
        *self == Protocol::Smtp
    }
}

/// TLS policy for delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
pub enum TlsPolicy {
    /// Never.
    None,
    /// If offered; in the clear otherwise.
    #[default]
    Opportunistic,
    /// Always, with any certificate; deferred otherwise.
    Require,
    /// Always, with a certificate for the host's name; deferred otherwise.
    Verify,
    /// Always, with a certificate that matches secure TLSA records (RFC 7672); deferred otherwise.
    Dane,
}

impl TlsPolicy {
    /// Returns the policy's name on the command line.
    pub fn word(self) -> &'static str {
        match self {
            TlsPolicy::None => "none",
            TlsPolicy::Opportunistic => "opportunistic",
            TlsPolicy::Require => "require",
            TlsPolicy::Verify => "verify",
            TlsPolicy::Dane => "dane",
        }
    }

    /// Parses a name from the command line.
    pub fn parse(word: &str) -> Option<TlsPolicy> {
        const ALL: [TlsPolicy; 5] = [
            TlsPolicy::None,
            TlsPolicy::Opportunistic,
            TlsPolicy::Require,
            TlsPolicy::Verify,
            TlsPolicy::Dane,
        ];
        ALL.into_iter().find(|policy| policy.word() == word)
    }
}
