//! Pure. The `[trace]` section of the node file.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::quantity::{Size, Span};

/// `[trace]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct TraceSection {
    /// Age at which the journal's records are dropped. Zero turns the journal off.
    pub keep: Span,
    /// Size above which the journal's oldest records are dropped.
    pub max_bytes: Size,
}

impl Default for TraceSection {
    fn default() -> Self {
        TraceSection { keep: Span(Duration::from_hours(21 * 24)), max_bytes: Size(1 << 30) }
    }
}

impl TraceSection {
    /// Makes a `keep` that the file does not set outlast mail of this `lifetime`, and its bounce.
    pub(super) fn outlast(&mut self, lifetime: Duration) {
        self.keep.0 = self.keep.0.max(lifetime + Duration::from_hours(6 * 24));
    }

    /// Returns the key of an invalid setting, and the remedy.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if self.max_bytes.0 < 1 << 20 {
            let remedy = "must be at least 1MiB; to keep no trace data, set keep = \"0s\"";
            return Err(("trace.max_bytes", remedy.into()));
        }
        Ok(())
    }
}
