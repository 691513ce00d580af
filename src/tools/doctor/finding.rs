//! Pure. The result of one check, and the report that lists them.

use holdfast_core::text::Table;
use serde::Serialize;

/// The gravity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    Ok,
    /// The node works, but something deserves a look.
    Warning,
    /// The node would not start, lose a guarantee, or be abused.
    Failure,
}

/// The result of one check. The text of a problem names its remedy.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    level: Level,
    topic: &'static str,
    text: String,
}

impl Finding {
    pub fn is_failure(&self) -> bool {
        self.level == Level::Failure
    }
}

/// The findings so far.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) all: Vec<Finding>,
    topic: &'static str,
}

impl Findings {
    /// Files the following findings under `topic`.
    pub(super) fn about(&mut self, topic: &'static str) -> &mut Findings {
        self.topic = topic;
        self
    }

    pub(super) fn ok(&mut self, text: impl ToString) {
        self.add(Level::Ok, text.to_string());
    }

    /// Reports success, unless the topic has a problem.
    pub(super) fn else_ok(&mut self, text: impl ToString) {
        if self.all.iter().all(|it| it.topic != self.topic || it.level == Level::Ok) {
            self.ok(text);
        }
    }

    pub(super) fn warn(&mut self, text: impl ToString) {
        self.add(Level::Warning, text.to_string());
    }

    pub(super) fn fail(&mut self, text: impl ToString) {
        self.add(Level::Failure, text.to_string());
    }

    /// Returns the texts of the failures.
    pub(super) fn failures(&self) -> Vec<String> {
        self.all.iter().filter(|it| it.is_failure()).map(|it| it.text.clone()).collect()
    }

    fn add(&mut self, level: Level, text: String) {
        let text = holdfast_base::cause::plain(text);
        if !self.all.iter().any(|known| known.text == text) {
            self.all.push(Finding { level, topic: self.topic, text });
        }
    }
}

/// Returns the report: a line for each finding, and as text also a count.
pub fn lines(findings: &[Finding], json: bool) -> Vec<String> {
    if json {
        return findings.iter().map(|finding| serde_json::json!(finding).to_string()).collect();
    }
    let table = Table::new(1).left("", 8).left("", 9).left("", 0);
    let line = |Finding { level, topic, text }: &Finding| {
        let word = match level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Failure => "FAILED",
        };
        table.row(&[&word, topic, text])
    };
    let [ok, warnings, failures] = [Level::Ok, Level::Warning, Level::Failure]
        .map(|level| findings.iter().filter(|it| it.level == level).count());
    let count = format!("\nok: {ok}, warnings: {warnings}, failed: {failures}");
    findings.iter().map(line).chain([count]).collect()
}
