//! Pure. The client's merge for `route set`, used if the leader does not know `route_update`.
//!
//! Unlike a merge on the leader, it overwrites a change made between its read and its write.

use anyhow::{Context, ensure};
use holdfast_base::tls::certificate::parse_key_digest;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_core::text::hex;

use super::answers::routes::{ListedRoute, ListedSettings, RouteChanged};
use super::api::RequestError;
use super::reason::Reason;
use super::routes::ReplaceRoute;
use crate::operations::error::OperationError;
use crate::operations::routes::{DomainRoute, LIMITS_NEED_UPGRADE, RouteSet, SETTINGS_NEED_UPGRADE};
use crate::operations::settings_patch::SettingsPatch;

/// Returns true if `error` says that the node does not know `route_update`.
pub fn is_needed(error: &RequestError) -> bool {
    error.reason().lacks("route_update")
}

/// Returns the refusal for people, if `error` says that the node does not know a setting.
pub fn needed_upgrade(error: &RequestError) -> Option<OperationError> {
    let Reason::UnknownField { name } = error.reason() else { return None };
    Some(if name == "limits" { LIMITS_NEED_UPGRADE } else { SETTINGS_NEED_UPGRADE })
}

/// Merges `patch` into the domain's row of `route_list`. Returns the request that stores the
/// result, and the item to print once it succeeds.
///
/// # Errors
/// If the row cannot be read, or the route would be invalid.
pub fn merge(
    domain: &str,
    patch: &SettingsPatch,
    rows: &[ListedRoute],
) -> anyhow::Result<(ReplaceRoute, RouteChanged)> {
    let domain = domain.to_ascii_lowercase();
    let row = rows.iter().find(|row| row.domain == domain);
    let current = row.filter(|row| !row.held).map(|row| row.settings.as_ref().and_then(parse_row));
    let current = current.map(|route| route.with_context(|| format!("cannot read the route of {domain}")));
    let current = current.transpose()?;
    let route = patch.apply(current.as_ref())?;
    ensure!(route.limits.is_empty(), LIMITS_NEED_UPGRADE);
    ensure!(route.required_tags().is_empty(), SETTINGS_NEED_UPGRADE);
    let was = row.map(|_| DomainRoute { domain: domain.clone(), route: current });
    // Only nodes read the credentials, so there are no notes on logins.
    let changed = RouteChanged::from(&RouteSet::new(&domain, was, &route, patch, &|_| false));
    // Such a leader knows no other settings.
    let DomainSettings { hosts: to, tls, tls_min, lifetime_ms, pins, protocol, greylist, .. } = route;
    let tls = tls.word().into();
    let pins = pins.iter().map(|pin| hex(pin)).collect();
    Ok((ReplaceRoute { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist }, changed))
}

fn parse_row(listed: &ListedSettings) -> Option<DomainSettings> {
    let hosts = listed.to.iter().map(|address| {
        let (host, port) = address.rsplit_once(':')?;
        Some((host.to_owned(), port.parse().ok()?))
    });
    Some(DomainSettings {
        hosts: hosts.collect::<Option<_>>()?,
        tls: TlsPolicy::parse(&listed.tls)?,
        tls_min: listed.tls_min,
        // The list rounds down to seconds, and a lifetime of 0 is invalid.
        lifetime_ms: listed.lifetime_s.map(|seconds| seconds.max(1).saturating_mul(1000)),
        pins: listed.pins.iter().map(|pin| parse_key_digest(pin).ok()).collect::<Option<_>>()?,
        protocol: listed.protocol,
        greylist: listed.greylist,
        ..DomainSettings::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::api::Request;
    use crate::operations::settings_patch::RouteLifetime;

    /// Returns the request and the item as JSON.
    fn merge(domain: &str, patch: SettingsPatch, rows: &[Value]) -> anyhow::Result<(Value, Value)> {
        let rows: Vec<ListedRoute> = serde_json::from_value(rows.into())?;
        super::merge(domain, &patch, &rows)
            .map(|(replace, item)| (json!(Request::from(replace)), json!(item)))
    }

    #[test]
    fn options_that_are_not_named_are_kept() {
        let pin = "ab".repeat(32);
        let rows = [json!({
            "domain": "a.example", "held": false, "to": ["2001:db8::1:24", "store.example:2003"],
            "mx": false, "tls": "verify", "tls_min": "1.3", "pins": [pin], "protocol": "lmtp",
            "greylist": true, "lifetime_s": 3600,
        })];
        for (lifetime, seconds) in [(None, 3600), (Some(RouteLifetime::Ms(5000)), 5)] {
            let options = SettingsPatch { lifetime, ..SettingsPatch::default() };
            let (request, item) = merge("A.example", options, &rows).unwrap();
            let expected = json!({
                "request": "route_set", "domain": "a.example",
                "to": [["2001:db8::1", 24], ["store.example", 2003]], "tls": "verify", "tls_min": "1.3",
                "pins": [pin], "protocol": "lmtp", "greylist": true, "lifetime_ms": seconds * 1000,
            });
            assert_eq!(request, expected);
            assert_eq!(item["was"], rows[0]);
            assert_eq!(item["now"]["lifetime_s"], seconds);
        }
    }

    #[test]
    fn missing_and_held_routes_are_set_and_unreadable_routes_are_not() {
        let rows = [
            json!({ "domain": "held.example", "held": true }),
            json!({ "domain": "odd.example", "held": false }),
        ];
        let set_mx =
            |domain| merge(domain, SettingsPatch { hosts: Some(Vec::new()), ..Default::default() }, &rows);
        assert_eq!(set_mx("new.example").unwrap().1["was"], Value::Null);
        assert_eq!(set_mx("held.example").unwrap().1["was"], rows[0]);
        assert!(set_mx("odd.example").is_err());
    }

    #[test]
    fn a_setting_that_the_leader_lacks_is_refused_and_not_dropped() {
        let patch = serde_json::from_value(json!({ "to": [], "subaddress_delimiter": "-" })).unwrap();
        assert_eq!(
            merge("a.example", patch, &[]).unwrap_err().to_string(),
            SETTINGS_NEED_UPGRADE.to_string()
        );
    }
}
