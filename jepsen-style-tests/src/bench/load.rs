//! Runs `holdfast bench send`, and reads its report.

use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::run::nodes::binary;

/// A running load.
pub(crate) struct Load(Child);

/// The JSON report of a load.
pub(crate) struct Report(Value);

impl Load {
    /// Starts a load against `servers`, with further `options` separated by spaces.
    pub(crate) fn start(servers: &str, options: &str) -> Result<Load, String> {
        let mut command = Command::new(binary());
        command.args(["bench", "send", "--json", "--to", servers]).args(options.split_whitespace());
        command.stdout(Stdio::piped()).spawn().map(Load).map_err(|e| format!("holdfast bench: {e}"))
    }

    /// Waits for the end. Failed messages are no error.
    pub(crate) fn report(self) -> Result<Report, String> {
        let output = self.0.wait_with_output().map_err(|e| format!("holdfast bench: {e}"))?;
        serde_json::from_slice(&output.stdout).map(Report).map_err(|_| "holdfast bench gave no report".into())
    }

    /// Runs a load to its end. Fails unless every message was accepted, and delivered to any sink.
    pub(crate) fn run(servers: &str, options: &str) -> Result<Report, String> {
        let report = Load::start(servers, options)?.report()?;
        let accepted = report.number("accepted/messages");
        let is_whole = accepted > 0.0 && report.number("accepted/failed") == 0.0;
        match is_whole && (report.0["delivered"].is_null() || report.number("delivered/messages") == accepted)
        {
            true => Ok(report),
            false => Err(format!("`holdfast bench send {options}` did not get through: {}", report.0)),
        }
    }
}

impl Report {
    /// Returns the number at `path`, such as `accepted/per_second`; not a number if there is none.
    pub(crate) fn number(&self, path: &str) -> f64 {
        self.0.pointer(&format!("/{path}")).and_then(Value::as_f64).unwrap_or(f64::NAN)
    }
}
