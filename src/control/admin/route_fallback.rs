//! Pure. The client's merge for `route set`, used if the leader does not know `route_update`.
//!
//! Unlike a merge on the leader, it overwrites a change made between its read and its write.

use anyhow::Context;
use holdfast_core::queue::tables::routes::{Protocol, Route, TlsMin, TlsPolicy};
use holdfast_core::text::hex;
use holdfast_relay::tls::certificate::parse_key_digest;
use serde::Deserialize;
use serde_json::Value;

use super::api::{Request, RequestError};
use super::routes::{self, RouteOptions};
use crate::operations::routes::{DomainRoute, LIMITS_NEED_UPGRADE, RouteSet};

/// The options in a row of `route_list`. A node omits those that its version lacks.
#[derive(Deserialize)]
struct ListedRoute {
    to: Vec<String>,
    tls: String,
    tls_min: TlsMin,
    lifetime_s: Option<u64>,
    #[serde(default)]
    pins: Vec<String>,
    #[serde(default)]
    protocol: Protocol,
    #[serde(default)]
    greylist: bool,
}

/// Returns true if `error` says that the node does not know [`Request::RouteUpdate`].
pub fn is_needed(error: &RequestError) -> bool {
    error.text.starts_with("not a request: unknown variant `route_update`")
}

/// Returns true if `error` says that the node does not know the limits of routes.
pub fn lacks_limits(error: &RequestError) -> bool {
    error.text.starts_with("not a request: unknown field `limits`")
}

/// Merges `options` into the domain's row of `route_list`. Returns the request that stores the
/// result, and the item to print once it succeeds.
///
/// # Errors
/// If the row cannot be read, or the route would be invalid.
pub fn merge(domain: &str, options: RouteOptions, rows: &[Value]) -> anyhow::Result<(Request, Value)> {
    let (domain, update) = (domain.to_ascii_lowercase(), options.parse()?);
    let row = rows.iter().find(|row| row["domain"] == domain);
    let current = row.filter(|row| row["held"] != true);
    let current = current.map(|row| parse_row(row).with_context(|| format!("cannot read the route {row}")));
    let current = current.transpose()?;
    let route = update.apply(current.as_ref())?;
    let was = row.map(|_| DomainRoute { domain: domain.clone(), route: current });
    // Only nodes read the credentials, so there are no notes on logins.
    let item = routes::route_set(&RouteSet::new(&domain, was, &route, &update, &|_| false));
    let Route { hosts: to, tls, tls_min, lifetime_ms, pins, protocol, greylist, limits, guarded: _ } = route;
    anyhow::ensure!(limits.is_empty(), LIMITS_NEED_UPGRADE);
    let (tls, pins) = (tls.word().into(), pins.iter().map(|pin| hex(pin)).collect());
    Ok((Request::RouteSet { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist }, item))
}

fn parse_row(row: &Value) -> Option<Route> {
    let listed = ListedRoute::deserialize(row).ok()?;
    let hosts = listed.to.iter().map(|address| {
        let (host, port) = address.rsplit_once(':')?;
        Some((host.to_owned(), port.parse().ok()?))
    });
    Some(Route {
        hosts: hosts.collect::<Option<_>>()?,
        tls: TlsPolicy::parse(&listed.tls)?,
        tls_min: listed.tls_min,
        // The list rounds down to seconds, and a lifetime of 0 is invalid.
        lifetime_ms: listed.lifetime_s.map(|seconds| seconds.max(1).saturating_mul(1000)),
        pins: listed.pins.iter().map(|pin| parse_key_digest(pin).ok()).collect::<Option<_>>()?,
        protocol: listed.protocol,
        greylist: listed.greylist,
        ..Route::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::operations::route_update::RouteLifetime;

    #[test]
    fn options_that_are_not_named_are_kept() {
        let pin = "ab".repeat(32);
        let rows = [json!({
            "domain": "a.example", "held": false, "to": ["2001:db8::1:24", "store.example:2003"],
            "mx": false, "tls": "verify", "tls_min": "1.3", "pins": [pin], "protocol": "lmtp",
            "greylist": true, "lifetime_s": 3600,
        })];
        for (lifetime, seconds) in [(None, 3600), (Some(RouteLifetime::Ms(5000)), 5)] {
            let options = RouteOptions { lifetime, ..RouteOptions::default() };
            let (request, item) = merge("A.example", options, &rows).unwrap();
            let expected = json!({
                "request": "route_set", "domain": "a.example",
                "to": [["2001:db8::1", 24], ["store.example", 2003]], "tls": "verify", "tls_min": "1.3",
                "pins": [pin], "protocol": "lmtp", "greylist": true, "lifetime_ms": seconds * 1000,
            });
            assert_eq!(json!(request), expected);
            assert_eq!(item["was"], rows[0]);
            assert_eq!(item["now"]["lifetime_s"], seconds);
        }
    }

    #[test]
    fn missing_and_held_routes_are_set_and_unreadable_routes_are_not() {
        let rows = [json!({ "domain": "held.example", "held": true }), json!({ "domain": "odd.example" })];
        let set_mx =
            |domain| merge(domain, RouteOptions { to: Some(Vec::new()), ..Default::default() }, &rows);
        assert_eq!(set_mx("new.example").unwrap().1["was"], Value::Null);
        assert_eq!(set_mx("held.example").unwrap().1["was"], rows[0]);
        assert!(set_mx("odd.example").is_err());
    }
}
