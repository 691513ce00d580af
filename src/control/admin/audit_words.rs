//! Pure. Words a request's arguments for the audit log, as options of the command line.

use holdfast_core::text::exact_duration;
use serde_json::{Value, json};

use crate::operations::selector::Selector;

pub(super) fn because(why: Option<&str>) -> String {
    why.map(|why| format!(" --because {why:?}")).unwrap_or_default()
}

/// Words a selector. Ids are counted. Mailbox names, which may be quoted and hold spaces, are left out.
pub(super) fn selection(selector: &Selector) -> String {
    let mut fields = json!(selector);
    if let Some(from) = fields["from"].as_str() {
        fields["from"] = match from.rsplit_once('@') {
            Some((_, domain)) => format!("*@{}", domain.trim_end_matches('>')).into(),
            None if matches!(from, "" | "<>") => "<>".into(),
            None => "*".into(),
        };
    }
    if let Some((_, domain)) = selector.user.as_ref().and_then(|user| user.rsplit_once('@')) {
        fields["user"] = format!("*@{domain}").into();
    }
    let ids = selector.ids.as_ref().map(|ids| format!(" ({} ids)", ids.len()));
    fields["ids"] = Value::Null;
    ids.unwrap_or_default() + &flags(&fields, "up_to")
}

/// Words all fields but `positional` as options, so that a new field is recorded without more code.
pub(super) fn flags(fields: &Value, positional: &str) -> String {
    let flag = |(key, value): (&String, &Value)| {
        let name = key.trim_end_matches("_ms").replace('_', "-");
        Some(match (key.as_str(), value) {
            (_, Value::Null) | ("all" | "force" | "replace", Value::Bool(false)) => {
                return None;
            }
            _ if key == positional => return None,
            ("to", Value::Array(hosts)) if hosts.is_empty() => " --mx".into(),
            ("pins", Value::Array(pins)) if pins.is_empty() => " --no-pin".into(),
            ("limits", _) => flags(value, "").replace(" --", " --max-"),
            ("messages_per_hour", Value::Object(_)) => format!(" --rate {}/h", argument(key, value, ",")),
            ("messages_per_hour", _) => " --rate default".into(),
            (_, Value::Bool(true)) => format!(" --{name}"),
            (_, Value::Bool(false)) => format!(" --no-{name}"),
            _ => format!(" --{name} {}", argument(key, value, ",")),
        })
    };
    fields.as_object().into_iter().flatten().filter_map(flag).collect()
}

/// Words a value. A list within a list is a host and its port.
fn argument(key: &str, value: &Value, separator: &str) -> String {
    let parts: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Number(ms) if key == "ms" || key.ends_with("_ms") => return span(ms.as_u64().unwrap_or(0)),
        Value::Array(items) => {
            items.iter().filter(|item| !item.is_null()).map(|item| argument("", item, ":")).collect()
        }
        Value::Object(variant) if variant.len() == 1 => {
            variant.iter().map(|(key, value)| argument(key, value, ",")).collect()
        }
        other => return other.to_string(),
    };
    parts.join(separator)
}

/// Words a duration. The audit log writes zero in days.
fn span(ms: u64) -> String {
    if ms == 0 { "0d".into() } else { exact_duration(ms) }
}
