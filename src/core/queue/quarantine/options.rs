//! Pure. The types of a domain's settings for the filter.
//!
//! Defaults and the order of variants are part of the format.

use std::borrow::Cow;

use bincode::{Decode, Encode};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use super::judgement::Score;

/// The instance of rspamd that scores a domain's mail.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// Local: the scanners ask nobody outside
    #[default]
    Local,
    /// Full: they also look up senders and links in outside lists
    Full,
}

/// The treatment of a virus.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VirusAction {
    /// Quarantine it, for administrators only
    #[default]
    Quarantine,
    /// Refuse it
    Refuse,
}

/// The treatment of mail while a scanner gives no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IfAway {
    /// Let senders wait and try again
    #[default]
    #[serde(alias = "defer")]
    Wait,
    /// Pass the mail on, marked UNCHECKED
    #[serde(alias = "unchecked")]
    Pass,
}

/// A flag that is set by default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct UsuallyOn(pub bool);

impl Default for UsuallyOn {
    fn default() -> UsuallyOn {
        UsuallyOn(true)
    }
}

/// The days for which mail stays in quarantine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "i64")]
pub struct Days(pub u16);

impl Days {
    /// The longest time.
    pub const MAX: Days = Days(90);

    /// Returns it in milliseconds.
    pub fn ms(self) -> u64 {
        u64::from(self.0) * 86_400_000
    }
}

impl Default for Days {
    fn default() -> Days {
        Days(15)
    }
}

impl TryFrom<i64> for Days {
    type Error = String;

    fn try_from(days: i64) -> Result<Days, String> {
        let fits = (1..=Days::MAX.0.into()).contains(&days);
        fits.then_some(Days(days as u16)).ok_or_else(|| format!("choose 1 to {} days", Days::MAX.0))
    }
}

/// The score from which something happens. `DEFAULT` is in whole points.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Threshold<const DEFAULT: i16>(pub Score);

/// The score from which mail is quarantined.
pub type QuarantineAt = Threshold<7>;
/// The score from which mail is refused.
pub type RefuseAt = Threshold<15>;

impl<const DEFAULT: i16> Default for Threshold<DEFAULT> {
    fn default() -> Self {
        Threshold(Score(DEFAULT * 10))
    }
}

impl<const DEFAULT: i16> TryFrom<f64> for Threshold<DEFAULT> {
    type Error = &'static str;

    fn try_from(points: f64) -> Result<Self, Self::Error> {
        let fits = (1.0..=1000.0).contains(&points);
        fits.then(|| Threshold(Score::of(points))).ok_or("choose a score from 1 to 1000")
    }
}

impl<const DEFAULT: i16> From<Threshold<DEFAULT>> for f64 {
    fn from(threshold: Threshold<DEFAULT>) -> f64 {
        threshold.0.points()
    }
}

impl<const DEFAULT: i16> JsonSchema for Threshold<DEFAULT> {
    fn schema_name() -> Cow<'static, str> {
        "Threshold".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "number", "minimum": 1, "maximum": 1000 })
    }
}

impl JsonSchema for Days {
    fn schema_name() -> Cow<'static, str> {
        "Days".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "integer", "minimum": 1, "maximum": Days::MAX.0 })
    }
}
