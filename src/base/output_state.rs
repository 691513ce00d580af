//! Pure. The state of the mail log, the diagnostics or the trace journal.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Duration of one write from which its output counts as blocked.
pub const BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// The state of one output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputState {
    /// Lines dropped since the node started.
    pub dropped_lines: u64,
    /// The reason why lines are not written now. It follows the output's name in a sentence.
    pub problem: Option<String>,
}

impl OutputState {
    /// Words the problem of an output whose present write began `time` ago.
    pub fn blocked_for(time: Duration) -> String {
        format!("has been blocked for {}", holdfast_core::text::short_duration(time.as_secs()))
    }
}
