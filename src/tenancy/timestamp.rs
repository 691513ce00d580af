//! Pure. Wall-clock times in records and answers.

use std::borrow::Cow;
use std::fmt;

use chrono::{DateTime, SecondsFormat, Utc};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// The last second that RFC 3339 can write.
const UNIX_S_MAX: u64 = 253_402_300_799;

/// Seconds since 1970. JSON has the form of RFC 3339; `Display` gives `2026-01-31 14:05 UTC`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns the time `seconds` later.
    pub fn plus(self, seconds: u64) -> Timestamp {
        Timestamp(self.0.saturating_add(seconds).min(UNIX_S_MAX))
    }

    /// Returns the calendar time.
    pub fn date_time(self) -> DateTime<Utc> {
        DateTime::from_timestamp(self.0.min(UNIX_S_MAX) as i64, 0).unwrap_or_default()
    }

    /// Returns the form `2026-01-31T14:05:00Z`.
    pub fn rfc3339(self) -> String {
        self.date_time().to_rfc3339_opts(SecondsFormat::Secs, true)
    }
}

impl From<DateTime<Utc>> for Timestamp {
    fn from(time: DateTime<Utc>) -> Timestamp {
        Timestamp(0).plus(time.timestamp().try_into().unwrap_or(0))
    }
}

impl From<Timestamp> for String {
    fn from(time: Timestamp) -> String {
        time.rfc3339()
    }
}

impl TryFrom<String> for Timestamp {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Timestamp, Self::Error> {
        let time =
            DateTime::parse_from_rfc3339(&text).or(Err("expected a time like 2030-01-31T14:05:00Z"))?;
        Ok(time.to_utc().into())
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.date_time().format("%Y-%m-%d %H:%M UTC"))
    }
}

impl JsonSchema for Timestamp {
    fn schema_name() -> Cow<'static, str> {
        "Timestamp".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "date-time" })
    }
}
