//! Pure. Words the two values of a conflict for operators, without any secret.

use std::collections::BTreeSet;

use holdfast_core::queue::DomainSettings;
use serde_json::{Map, Value, json};

/// The fields of records whose texts are shown. Any other text may be a secret.
const SHOWN: [&str; 6] = ["address", "customer", "domains", "held_since", "name", "role"];

type Fields = Map<String, Value>;

/// Words two routes. `None` is a removed one, and `Some(None)` a held one.
pub(super) fn routes(both: [Option<&Option<DomainSettings>>; 2]) -> [String; 2] {
    let fields = both.map(|route| route?.as_ref().map(route_fields));
    let mut texts = differences(&fields, |_, value| value.to_string());
    for (text, _) in texts.iter_mut().zip(both).filter(|(_, route)| *route == Some(&None)) {
        *text = "held".into();
    }
    texts
}

fn route_fields(route: &DomainSettings) -> Fields {
    let to = Vec::from_iter(route.hosts.iter().map(|(host, port)| format!("{host}:{port}")));
    let fixed = [
        ("to", json!(to)),
        ("tls", json!(route.tls.word())),
        ("tls_min", json!(route.tls_min)),
        ("lifetime_ms", json!(route.lifetime_ms)),
        ("pins", json!(Vec::from_iter(route.pins.iter().map(|pin| holdfast_core::text::hex(pin))))),
        ("protocol", json!(route.protocol)),
        ("greylist", json!(route.greylist)),
        ("max_connections", json!(route.limits.connections)),
        ("max_rate_per_hour", json!(route.limits.messages_per_hour)),
        ("max_messages_per_connection", json!(route.limits.messages_per_connection)),
        ("guarded", json!(route.guarded)),
    ];
    let named = route.named_values().into_iter().map(|(name, value)| (name, json!(value)));
    fixed.into_iter().map(|(name, value)| (name.into(), value)).chain(named).collect()
}

/// Words two values of a record. `None` is a deleted one.
pub(super) fn records(both: [Option<&[u8]>; 2]) -> [String; 2] {
    let fields = both.map(|value| value.map(|bytes| serde_json::from_slice(bytes).unwrap_or_default()));
    differences(&fields, |name, value| match value {
        Value::String(_) | Value::Array(_) | Value::Object(_) if !SHOWN.contains(&name) => {
            "(not shown)".into()
        }
        _ => value.to_string(),
    })
}

fn differences(both: &[Option<Fields>; 2], show: fn(&str, &Value) -> String) -> [String; 2] {
    let field =
        |side: usize, name: &str| both[side].as_ref().and_then(|it| it.get(name)).unwrap_or(&Value::Null);
    let mut names = BTreeSet::from_iter(both.iter().flatten().flat_map(Fields::keys));
    names.retain(|name| field(0, name) != field(1, name));
    [0, 1].map(|side| match both[side] {
        None => "removed".into(),
        Some(_) if names.is_empty() => "present".into(),
        Some(_) => {
            Vec::from_iter(names.iter().map(|it| format!("{it} = {}", show(it, field(side, it))))).join(", ")
        }
    })
}
