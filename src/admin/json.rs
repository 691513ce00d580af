//! Pure. The JSON form of the operations' results. Scripts depend on these keys and values.

use serde_json::{Value, json};

use crate::deliver::host::next_hop::hex;
use crate::operations::routes::{DomainRoute, RouteSet};

pub(super) fn route(DomainRoute { domain, route }: &DomainRoute) -> Value {
    let Some(route) = route else { return json!({ "domain": domain, "held": true }) };
    let to: Vec<String> = route.hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
    let pins: Vec<String> = route.pins.iter().map(|pin| hex(pin)).collect();
    json!({
        "domain": domain, "held": false, "to": to, "mx": route.hosts.is_empty(),
        "tls": route.tls.word(), "tls_min": route.tls_min,
        "lifetime_s": route.lifetime_ms.map(|ms| ms / 1000),
        "pins": pins, "protocol": route.protocol, "greylist": route.greylist,
    })
}

pub(super) fn route_set(set: &RouteSet) -> Value {
    let notes: Vec<String> = set.notes.iter().map(ToString::to_string).collect();
    json!({ "was": set.was.as_ref().map(route), "now": route(&set.now), "notes": notes })
}
