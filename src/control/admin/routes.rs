//! Pure. Routes on the admin port: the options of a change, and a route as JSON.

use holdfast_core::queue::tables::routes::{Protocol, TlsMin, TlsPolicy};
use holdfast_core::text::hex;
use holdfast_relay::tls::certificate::parse_key_digest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operations::error::OperationError;
use crate::operations::route_update::{LimitsUpdate, RouteLifetime, RouteUpdate};
use crate::operations::routes::{DomainRoute, RouteSet};

/// The wire form of a [`RouteUpdate`]. A missing option keeps its value.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct RouteOptions {
    /// Resets the missing options to their defaults.
    pub replace: bool,
    /// Hosts with optional ports; empty for the MX.
    pub to: Option<Vec<(String, Option<u16>)>>,
    /// Name of the TLS policy.
    pub tls: Option<String>,
    /// The oldest TLS version.
    pub tls_min: Option<TlsMin>,
    /// The lifetime of waiting mail.
    pub lifetime: Option<RouteLifetime>,
    /// SHA-256 of the pinned keys, in hexadecimal.
    pub pins: Option<Vec<String>>,
    /// The protocol of the hosts.
    pub protocol: Option<Protocol>,
    /// Greylisting of untrusted clients.
    pub greylist: Option<bool>,
    /// The limits on delivery. Left out if none is named, because older nodes refuse the field.
    #[serde(skip_serializing_if = "LimitsUpdate::is_empty")]
    pub limits: LimitsUpdate,
}

impl RouteOptions {
    pub(super) fn parse(self) -> Result<RouteUpdate, OperationError> {
        let RouteOptions { replace, to: hosts, tls, tls_min, lifetime, pins, protocol, greylist, limits } =
            self;
        let tls = tls.map(|word| TlsPolicy::parse(&word).ok_or_else(|| format!("`{word}` is no TLS policy")));
        let tls = tls.transpose().map_err(OperationError::Invalid)?;
        let pins = pins.map(|pins| pins.iter().map(|pin| parse_key_digest(pin)).collect::<Result<_, _>>());
        let pins = pins.transpose().map_err(OperationError::Invalid)?;
        Ok(RouteUpdate { replace, hosts, tls, tls_min, lifetime, pins, protocol, greylist, limits })
    }
}

pub(super) fn route(DomainRoute { domain, route }: &DomainRoute) -> Value {
    let Some(route) = route else { return json!({ "domain": domain, "held": true }) };
    let to: Vec<String> = route.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
    let pins: Vec<String> = route.pins.iter().map(|pin| hex(pin)).collect();
    let mut item = json!({
        "domain": domain, "held": false, "to": to, "mx": route.hosts.is_empty(),
        "tls": route.tls.word(), "tls_min": route.tls_min,
        "lifetime_s": route.lifetime_ms.map(|ms| ms / 1000),
        "pins": pins, "protocol": route.protocol, "greylist": route.greylist,
    });
    if route.guarded {
        item["guarded"] = true.into();
    }
    if !route.limits.is_empty() {
        item["limits"] = json!({
            "connections": route.limits.connections,
            "messages_per_connection": route.limits.messages_per_connection,
            "messages_per_hour": route.limits.messages_per_hour,
        });
    }
    item
}

pub(super) fn route_set(set: &RouteSet) -> Value {
    let notes: Vec<String> = set.notes.iter().map(ToString::to_string).collect();
    json!({ "was": set.was.as_ref().map(route), "now": route(&set.now), "notes": notes })
}
