//! The presets that stand for a filter's threshold and its treatment of doubtful mail.

use holdfast_control::customers::filter::settings::{Filter, FilterUpdate};
use holdfast_core::queue::quarantine::protection::Treatment::{self, Mark, Quarantine};
use serde_json::json;

use crate::prelude::*;

/// Stands for settings that no preset has.
const CUSTOM: &str = "custom";

struct Preset {
    word: &'static str,
    label: &'static str,
    quarantine_at: f64,
    /// The treatment of impersonation and of bulk mail.
    doubtful: Treatment,
}

const PRESETS: [Preset; 3] = [
    Preset {
        word: "lenient",
        label: "Lenient: quarantine only clear spam",
        quarantine_at: 9.0,
        doubtful: Mark,
    },
    Preset { word: "standard", label: "Standard: right for most", quarantine_at: 7.0, doubtful: Mark },
    Preset {
        word: "strict",
        label: "Strict: also quarantine likely spam, newsletters and look-alike senders",
        quarantine_at: 5.0,
        doubtful: Quarantine,
    },
];

/// Returns the word of the preset that `filter` has.
pub(super) fn of(filter: &Filter) -> &'static str {
    let fits = |it: &&Preset| {
        json!(filter.quarantine_at).as_f64() == Some(it.quarantine_at)
            && [filter.impersonation, filter.bulk] == [it.doubtful; 2]
    };
    PRESETS.iter().find(fits).map_or(CUSTOM, |it| it.word)
}

/// Renders the choice, in a form that has the present one as `preset`.
pub(super) fn field(form: &Form, present: &str) -> Markup {
    let custom = (present == CUSTOM).then_some((CUSTOM, "Custom: as under All settings"));
    let choices = Vec::from_iter(PRESETS.iter().map(|it| (it.word, it.label)).chain(custom));
    html! { (ui::hidden("shown_preset", present)) (form.radios("preset", "How strict", &choices)) }
}

/// Applies a newly chosen preset. The one that the page showed leaves the single settings as they were posted.
pub(super) fn apply(cx: &Context, update: FilterUpdate) -> FilterUpdate {
    match PRESETS.iter().find(|it| it.word == cx.field("preset") && it.word != cx.field("shown_preset")) {
        Some(Preset { quarantine_at, doubtful, .. }) => FilterUpdate {
            quarantine_at: serde_json::from_value(json!(quarantine_at)).ok(),
            impersonation: Some(*doubtful),
            bulk: Some(*doubtful),
            ..update
        },
        None => update,
    }
}
