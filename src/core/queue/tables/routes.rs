//! Pure. The route table: routes, their lookup, their changes and the encoding of a change.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use serde::{Deserialize, Serialize};

use crate::queue::feature_level;
use crate::queue::message::ClusterTime;

/// A domain's entry in the route table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteEntry {
    /// The route; `None` while the domain's mail is held.
    pub route: Option<Route>,
    /// Time of the last effective change.
    pub since: ClusterTime,
    /// Log index of the last change.
    pub made_by: LogIndex,
}

/// The destination and delivery options for a domain's mail.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Route {
    /// Hosts with ports, tried in order; empty for the domain's MX.
    pub hosts: Vec<(String, u16)>,
    /// TLS policy towards the hosts.
    pub tls: TlsPolicy,
    /// The oldest TLS version that is used.
    pub tls_min: TlsMin,
    /// Queue lifetime in milliseconds, overriding the node file.
    pub lifetime_ms: Option<u64>,
    /// SHA-256 digests of accepted host keys (SubjectPublicKeyInfo), replacing WebPKI under
    /// [`TlsPolicy::Verify`]. Needs [`feature_level::PINS`].
    pub pins: Vec<[u8; 32]>,
    /// Protocol of the hosts.
    pub protocol: Protocol,
    /// Greylists untrusted clients (RFC 6647). Needs [`feature_level::GREYLIST`].
    pub greylist: bool,
    /// Limits on delivery. Any of them needs [`feature_level::ROUTE_LIMITS`].
    pub limits: RouteLimits,
    /// True if a customer named the hosts, which must then pass the guard on addresses and ports.
    /// Needs [`feature_level::GUARDED_ROUTES`].
    pub guarded: bool,
}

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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// SMTP (RFC 5321).
    #[default]
    Smtp,
    /// LMTP (RFC 2033), with one final reply per recipient. Needs [`feature_level::LMTP`].
    Lmtp,
}

/// A change to a domain's entry in the route table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RouteChange {
    /// Sets or replaces the route.
    Set(Route),
    /// Holds the domain's mail until a route is set again.
    Hold,
    /// Removes the entry.
    Remove,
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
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

/// Finds the entry for `domain` and its name: exact, else the nearest `.parent`, else `*`.
pub(crate) fn lookup<'a>(
    routes: &'a BTreeMap<String, RouteEntry>,
    domain: &str,
) -> Option<(&'a str, &'a RouteEntry)> {
    let found = names_matching(domain).find_map(|name| routes.get_key_value(name));
    found.map(|(name, entry)| (name.as_str(), entry))
}

/// Lists the names that match `domain`, narrowest first: itself, each `.parent`, and `*`.
pub(crate) fn names_matching(domain: &str) -> impl Iterator<Item = &str> {
    let parents = domain.match_indices('.').map(|(at, _)| &domain[at..]);
    std::iter::once(domain).chain(parents).chain(["*"])
}

/// Applies the change of log entry `at`. Returns true if the queue must be scanned again.
pub(crate) fn apply(
    routes: &mut BTreeMap<String, RouteEntry>,
    at: LogIndex,
    now: ClusterTime,
    domain: String,
    change: RouteChange,
) -> bool {
    let route = match change {
        RouteChange::Set(route) => Some(route),
        RouteChange::Hold => None,
        RouteChange::Remove => {
            routes.remove(&domain);
            return true;
        }
    };
    // A script may set all routes repeatedly; an identical route must not cost a queue scan.
    let identical = routes.get(&domain).filter(|entry| route.is_some() && entry.route == route);
    let unchanged_since = identical.map(|entry| entry.since);
    routes.insert(domain, RouteEntry { route, since: unchanged_since.unwrap_or(now), made_by: at });
    unchanged_since.is_none()
}

/// The fields that a route has at feature level 2.
#[derive(Clone, Encode, Decode)]
pub(crate) struct RouteV2 {
    hosts: Vec<(String, u16)>,
    tls: TlsPolicy,
    tls_min: TlsMin,
    lifetime_ms: Option<u64>,
}

impl From<RouteV2> for Route {
    fn from(route: RouteV2) -> Route {
        let RouteV2 { hosts, tls, tls_min, lifetime_ms } = route;
        Route { hosts, tls, tls_min, lifetime_ms, ..Route::default() }
    }
}

/// The encoding of a [`RouteChange`]. The order of variants is part of the format.
#[derive(Encode, Decode)]
enum EncodedRouteChange {
    Set(RouteV2),
    Hold,
    Remove,
    SetPinned(RouteV2, Vec<[u8; 32]>),
    SetLmtp(RouteV2, Vec<[u8; 32]>),
    /// The flag is true for LMTP.
    SetGreylisted(RouteV2, Vec<[u8; 32]>, bool),
    SetLimited {
        route: RouteV2,
        pins: Vec<[u8; 32]>,
        lmtp: bool,
        greylist: bool,
        limits: RouteLimits,
    },
    SetGuarded {
        route: RouteV2,
        pins: Vec<[u8; 32]>,
        lmtp: bool,
        greylist: bool,
        limits: RouteLimits,
    },
}

/// Splits a route into its level 2 fields and its pinned keys.
pub(crate) fn split(route: &Route) -> (RouteV2, Vec<[u8; 32]>) {
    let Route { hosts, tls, tls_min, lifetime_ms, pins, protocol: _, greylist: _, limits: _, guarded: _ } =
        route.clone();
    (RouteV2 { hosts, tls, tls_min, lifetime_ms }, pins)
}

impl Encode for RouteChange {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let written = match self {
            RouteChange::Set(route) => match split(route) {
                (to, pins) if route.guarded => EncodedRouteChange::SetGuarded {
                    route: to,
                    pins,
                    lmtp: route.protocol == Protocol::Lmtp,
                    greylist: route.greylist,
                    limits: route.limits,
                },
                (to, pins) if !route.limits.is_empty() => EncodedRouteChange::SetLimited {
                    route: to,
                    pins,
                    lmtp: route.protocol == Protocol::Lmtp,
                    greylist: route.greylist,
                    limits: route.limits,
                },
                (to, pins) if route.greylist => {
                    EncodedRouteChange::SetGreylisted(to, pins, route.protocol == Protocol::Lmtp)
                }
                (to, pins) if route.protocol == Protocol::Lmtp => EncodedRouteChange::SetLmtp(to, pins),
                (route, pins) if pins.is_empty() => EncodedRouteChange::Set(route),
                (route, pins) => EncodedRouteChange::SetPinned(route, pins),
            },
            RouteChange::Hold => EncodedRouteChange::Hold,
            RouteChange::Remove => EncodedRouteChange::Remove,
        };
        written.encode(encoder)
    }
}

impl<Context> Decode<Context> for RouteChange {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<RouteChange, DecodeError> {
        Ok(match EncodedRouteChange::decode(decoder)? {
            EncodedRouteChange::Set(route) => RouteChange::Set(route.into()),
            EncodedRouteChange::Hold => RouteChange::Hold,
            EncodedRouteChange::Remove => RouteChange::Remove,
            EncodedRouteChange::SetPinned(route, pins) => RouteChange::Set(Route { pins, ..route.into() }),
            EncodedRouteChange::SetLmtp(route, pins) => {
                RouteChange::Set(Route { pins, protocol: Protocol::Lmtp, ..route.into() })
            }
            EncodedRouteChange::SetGreylisted(route, pins, lmtp) => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(Route { pins, protocol, greylist: true, ..route.into() })
            }
            EncodedRouteChange::SetLimited { route, pins, lmtp, greylist, limits } => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(Route { pins, protocol, greylist, limits, ..route.into() })
            }
            EncodedRouteChange::SetGuarded { route, pins, lmtp, greylist, limits } => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(Route { pins, protocol, greylist, limits, guarded: true, ..route.into() })
            }
        })
    }
}

bincode::impl_borrow_decode!(RouteChange);

/// Returns the feature level that a route change needs.
pub fn required_level(change: &RouteChange) -> u8 {
    match change {
        RouteChange::Set(route) if route.guarded => feature_level::GUARDED_ROUTES,
        RouteChange::Set(route) if !route.limits.is_empty() => feature_level::ROUTE_LIMITS,
        RouteChange::Set(route) if route.greylist => feature_level::GREYLIST,
        RouteChange::Set(route) if route.protocol == Protocol::Lmtp => feature_level::LMTP,
        RouteChange::Set(route) if !route.pins.is_empty() => feature_level::PINS,
        RouteChange::Set(_) | RouteChange::Hold | RouteChange::Remove => feature_level::OLDEST,
    }
}
