//! Pure. Routes, and the answers to their changes.

use std::num::NonZeroU32;

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::named_setting::NamedValues;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin};
use holdfast_core::text::hex;
use serde::{Deserialize, Serialize};

use super::pause::Pause;
use crate::operations::routes::{DomainRoute, RouteSet};

/// A row of the route table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// True if the route was removed and its mail is held.
    pub held: bool,
    /// The pause that covers it; only in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// Its settings, unless it is held.
    #[serde(flatten)]
    pub settings: Option<ListedSettings>,
}

/// The keys of [`DomainSettings`] that scripts read. A node omits those that its version lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedSettings {
    /// The hosts, as `HOST:PORT`.
    pub to: Vec<String>,
    /// True if mail goes to the domain's MX.
    #[serde(default)]
    pub mx: bool,
    /// Name of the TLS policy.
    pub tls: String,
    /// The oldest TLS version.
    #[serde(default)]
    pub tls_min: TlsMin,
    /// The route's own lifetime, rounded down.
    pub lifetime_s: Option<u64>,
    /// SHA-256 of the pinned keys, in hexadecimal.
    #[serde(default)]
    pub pins: Vec<String>,
    /// The protocol of the hosts.
    #[serde(default)]
    pub protocol: Protocol,
    /// Greylisting of untrusted clients.
    #[serde(default)]
    pub greylist: bool,
    /// True if a customer named the hosts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guarded: bool,
    /// The limits on delivery, if any is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<ListedLimits>,
    /// The named settings that differ from their defaults.
    #[serde(flatten)]
    pub named: NamedValues,
}

/// A route's limits on delivery.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ListedLimits {
    /// Concurrent connections.
    pub connections: Option<NonZeroU32>,
    /// Messages on one connection.
    pub messages_per_connection: Option<NonZeroU32>,
    /// Messages in an hour.
    pub messages_per_hour: Option<NonZeroU32>,
}

/// The answer to `route_update`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RouteChanged {
    /// The row before the change, if there was one.
    pub was: Option<ListedRoute>,
    /// The row after the change.
    pub now: ListedRoute,
    /// Consequences that the operator may not expect.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// The answer to `route_remove`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RouteRemoved {
    /// The route's name.
    pub domain: String,
    /// Messages that are now held.
    pub held: usize,
    /// Recipients that were returned to their senders.
    pub bounced: usize,
}

impl From<&DomainSettings> for ListedSettings {
    fn from(settings: &DomainSettings) -> ListedSettings {
        let limits = settings.limits;
        ListedSettings {
            to: settings.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect(),
            mx: settings.hosts.is_empty(),
            tls: settings.tls.word().into(),
            tls_min: settings.tls_min,
            lifetime_s: settings.lifetime_ms.map(|ms| ms / 1000),
            pins: settings.pins.iter().map(|pin| hex(pin)).collect(),
            protocol: settings.protocol,
            greylist: settings.greylist,
            guarded: settings.guarded,
            limits: (!limits.is_empty()).then_some(ListedLimits {
                connections: limits.connections,
                messages_per_connection: limits.messages_per_connection,
                messages_per_hour: limits.messages_per_hour,
            }),
            named: settings.named_values(),
        }
    }
}

impl From<&DomainRoute> for ListedRoute {
    fn from(DomainRoute { domain, route }: &DomainRoute) -> ListedRoute {
        let settings = route.as_ref().map(ListedSettings::from);
        ListedRoute { domain: domain.clone(), held: route.is_none(), pause: None, settings }
    }
}

impl From<&RouteSet> for RouteChanged {
    fn from(set: &RouteSet) -> RouteChanged {
        let notes = set.notes.iter().map(ToString::to_string).collect();
        RouteChanged { was: set.was.as_ref().map(ListedRoute::from), now: (&set.now).into(), notes }
    }
}
