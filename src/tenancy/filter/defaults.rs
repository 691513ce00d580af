//! Pure. A reseller's defaults for the filter, and which of them a domain still follows.
//!
//! A domain remembers the defaults that it was given. A setting that differs from those, or else
//! from the service's own default, was chosen by somebody. It is the domain's own from then on.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::options::{Days, IfAway, QuarantineAt, RefuseAt, VirusAction};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Settings of the filter. Null leaves a setting as each domain has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FilterDefaults {
    /// The score from which mail is quarantined.
    pub quarantine_at: Option<QuarantineAt>,
    /// The score from which mail is refused.
    pub refuse_at: Option<RefuseAt>,
    /// The days after which quarantined mail is erased; at least 15.
    pub quarantine_days: Option<Days>,
    /// The treatment of mail with a virus.
    pub viruses: Option<VirusAction>,
    /// The treatment of mail while a scanner gives no answer.
    pub if_away: Option<IfAway>,
    /// The hours at which digests are sent, from 0 to 23. Empty for no digests.
    pub digest_hours: Option<Vec<u8>>,
}

/// A domain's memory of defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    /// The defaults that it has, by name.
    pub given: Map<String, Value>,
    /// The settings that somebody has chosen for it.
    pub own: BTreeSet<String>,
}

impl Inheritance {
    /// True if it remembers nothing.
    pub fn is_empty(&self) -> bool {
        *self == Inheritance::default()
    }

    /// Notes the settings that somebody has changed from `was` to `now`.
    pub fn choose(&mut self, was: &Value, now: &Value) {
        let all = json!(FilterDefaults::default());
        self.own
            .extend(all.as_object().into_iter().flat_map(Map::keys).filter(|it| was[it] != now[it]).cloned());
    }

    /// Follows `defaults`, given the domain's `present` settings and the service's `usual` ones.
    ///
    /// Returns the settings that must change. With `drops_own`, all of them follow again. Otherwise no
    /// default shortens the quarantine, which would erase mail. A missing default changes nothing.
    pub fn follow(
        &mut self,
        defaults: &FilterDefaults,
        [present, usual]: [&Value; 2],
        drops_own: bool,
    ) -> Map<String, Value> {
        let defaults = json!(defaults);
        let mut changes = Map::new();
        for (name, default) in defaults.as_object().into_iter().flatten() {
            if drops_own && !default.is_null() {
                self.own.remove(name);
            } else if self.own.contains(name)
                || present[name] != *self.given.get(name).unwrap_or(&usual[name])
            {
                self.own.insert(name.clone());
                self.given.remove(name);
                continue;
            } else if default.is_null()
                || name == "quarantine_days" && default.as_u64() < present[name].as_u64()
            {
                continue;
            }
            self.given.insert(name.clone(), default.clone());
            changes.extend((present[name] != *default).then(|| (name.clone(), default.clone())));
        }
        changes
    }
}

#[cfg(test)]
#[test]
fn a_setting_follows_until_somebody_chooses_another() {
    let usual = json!({ "digest_hours": [8] });
    let mut inheritance = Inheritance::default();
    let mut present = usual.clone();
    // The hour that somebody chooses, the default, whether the choice is dropped, and the result.
    for (chosen, default, drops_own, expected) in [
        (None, Some(9), false, 9),
        (None, Some(10), false, 10),
        (None, None, false, 10),
        (Some(7), None, false, 7),
        (None, Some(7), false, 7),
        (None, Some(11), false, 7),
        (None, Some(11), true, 11),
        (Some(8), Some(12), false, 8),
    ] {
        chosen.inspect(|hour| present["digest_hours"] = json!([hour]));
        let defaults =
            FilterDefaults { digest_hours: default.map(|it| vec![it]), ..FilterDefaults::default() };
        let changes = inheritance.follow(&defaults, [&present, &usual], drops_own);
        present.as_object_mut().unwrap().extend(changes);
        assert_eq!(present["digest_hours"], json!([expected]), "{chosen:?}, {default:?}");
    }
}
