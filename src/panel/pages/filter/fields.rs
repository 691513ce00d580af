//! The fields that the forms of a domain's and of a mailbox's filter share.

use holdfast_core::queue::named_setting::text_of;
use holdfast_tenancy::filter::settings::SomeRights;
use holdfast_tenancy::sentence;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::prelude::*;

/// The rights of mailbox users, each with its label.
pub(in crate::pages) const RIGHTS: [(&str, &str); 6] = [
    ("log_in", "Log in"),
    ("view", "See their quarantine and get digests"),
    ("read", "Read the text of quarantined mail"),
    ("recover", "Release quarantined mail"),
    ("senders", "Allow and block senders"),
    ("thresholds", "Set their own scores"),
];
pub(in crate::pages) const QUARANTINE_AT: &str = "Quarantine threshold (spam score)";
pub(in crate::pages) const REFUSE_AT: &str = "Refusal threshold (spam score)";
pub(in crate::pages) const HOURS: &str = "Digest hours";
/// The settings for which a reseller has defaults, each with its short name.
pub(in crate::pages) const DEFAULTS: [(&str, &str); 6] = [
    ("quarantine_at", "Score for the quarantine"),
    ("refuse_at", "Score for refusal"),
    ("quarantine_days", "Days in the quarantine"),
    ("viruses", "Mail with a virus"),
    ("if_away", "While a scanner is down"),
    ("digest_hours", HOURS),
];

/// Returns the values of a right with their labels.
pub(in crate::pages) fn choices_of_right(name: &str) -> &'static [(&'static str, &'static str)] {
    if name == "recover" {
        &[("yes", "Yes"), ("ask", "On request"), ("no", "No")]
    } else {
        &[("true", "Yes"), ("false", "No")]
    }
}

/// Returns a stored value as a person types it.
pub(in crate::pages) fn typed(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Array(items) if items.is_empty() => "none".into(),
        Value::Array(items) => Vec::from_iter(items.iter().map(text_of)).join(", "),
        Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
        other => text_of(other),
    }
}

/// Gives `form` the fields of `stored`, and those of the objects in it.
pub(in crate::pages) fn filled(form: Form, stored: &Value) -> Form {
    let fields = stored.as_object().into_iter().flatten();
    fields.fold(
        form,
        |form, (name, value)| {
            if value.is_object() { filled(form, value) } else { form.with(name, typed(value)) }
        },
    )
}

/// Reads a posted choice or number; `None` if it is empty.
pub(in crate::pages) fn posted<T: DeserializeOwned>(cx: &Context, name: &str) -> Result<Option<T>, Failure> {
    let text = cx.field(name);
    let value = serde_json::from_str(&text.replace(',', ".")).unwrap_or(Value::from(text));
    (!text.is_empty()).then(|| T::deserialize(value)).transpose().map_err(|why| match why.to_string() {
        remedy if remedy.starts_with("choose") => Failure::invalid(name, sentence(&remedy)),
        _ => Failure::invalid(name, "Enter a plain number, or pick one of the choices."),
    })
}

/// Lists the hours of digests to choose from, with the `present` ones.
pub(in crate::pages) fn choices_of_hours(present: Option<&[u8]>) -> Vec<(String, String)> {
    let several: [&[u8]; 3] = [&[8, 16], &[8, 12, 16], &[8, 10, 12, 14, 16]];
    let mut all =
        Vec::from_iter((0..24).map(|hour| vec![hour]).chain(several.map(<[u8]>::to_vec)).chain([Vec::new()]));
    all.extend(present.filter(|it| all.iter().all(|known| known != it)).map(<[u8]>::to_vec));
    let choice = |hours: Vec<u8>| {
        let times = Vec::from_iter(hours.iter().map(|hour| format!("{hour:02}:00"))).join(", ");
        (typed(&hours.into()), if times.is_empty() { "No digests".into() } else { format!("At {times}") })
    };
    all.into_iter().map(choice).collect()
}

/// The same after a first choice that leaves the hours unset.
pub(in crate::pages) fn optional_hours(unset: &str, present: Option<&[u8]>) -> Vec<(String, String)> {
    [(String::new(), unset.to_owned())].into_iter().chain(choices_of_hours(present)).collect()
}

/// Reads the posted hours; `None` if the field is empty.
pub(in crate::pages) fn posted_hours(cx: &Context) -> Option<Vec<u8>> {
    let text = cx.field("digest_hours");
    let words = text.split([',', ' ']).filter(|word| !["", "none"].contains(word));
    // Anything else is refused as an hour that is too large.
    (!text.is_empty()).then(|| words.map(|word| word.parse().unwrap_or(u8::MAX)).collect())
}

pub(in crate::pages) fn posted_rights(cx: &Context) -> Result<SomeRights, Failure> {
    Ok(SomeRights {
        log_in: posted(cx, "log_in")?,
        view: posted(cx, "view")?,
        read: posted(cx, "read")?,
        recover: posted(cx, "recover")?,
        senders: posted(cx, "senders")?,
        thresholds: posted(cx, "thresholds")?,
    })
}
