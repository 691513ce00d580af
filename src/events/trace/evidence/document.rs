//! Pure. The content of `evidence.json`.

use serde::{Deserialize, Serialize};

use crate::trace::rows::figures::Cases;
use crate::trace::statement::Time;

/// The name of this format.
pub const FORMAT: &str = "holdfast-evidence-1";

/// The ground of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "`Mark::ALL` explains them")]
pub enum Mark {
    Measured,
    Configured,
    Stated,
    NotMet,
    NoData,
}

impl Mark {
    /// Each mark with its label and its meaning.
    pub const ALL: [(Mark, &str, &str); 5] = [
        (Mark::Measured, "Measured", "Recorded by the system as it happened."),
        (Mark::Configured, "Configured", "A setting, as it was when this document was made."),
        (Mark::Stated, "Stated", "Said by the named person. The system has not checked it."),
        (Mark::NotMet, "Not met", "The records or settings show a shortfall."),
        (Mark::NoData, "No data", "Nothing was recorded or stated."),
    ];

    /// Returns its label.
    pub fn label(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Returns this mark if `is_met`.
    pub fn if_met(self, is_met: bool) -> Mark {
        if is_met { self } else { Mark::NotMet }
    }
}

/// The document.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Evidence {
    /// [`FORMAT`].
    pub format: String,
    /// The service's name.
    pub service: String,
    /// The customer's id; `None` for the whole service.
    pub customer: Option<String>,
    /// The customer's name, or words for the whole service.
    pub subject: String,
    /// The first day, in UTC.
    pub from: String,
    /// The last day.
    pub to: String,
    /// The time of its making.
    pub made_at: Time,
    /// The person who asked for it.
    pub made_for: String,
    /// The records that it rests on, and those that are missing.
    pub sources: Vec<String>,
    /// The questions.
    pub sections: Vec<Section>,
}

/// One question.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Section {
    /// The question.
    pub question: String,
    /// The rules under which auditors ask it.
    pub references: String,
    /// The answers.
    pub answers: Vec<Finding>,
    /// The lists behind them.
    pub lists: Vec<List>,
}

/// One answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The subject, which stays the same among versions.
    pub title: String,
    /// The ground.
    pub mark: Mark,
    /// The answer.
    pub text: String,
}

/// A table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct List {
    /// The title.
    pub title: String,
    /// The name of its CSV file.
    pub file: String,
    /// The SHA-256 of that file.
    pub sha256: String,
    /// The headings.
    pub columns: Vec<String>,
    /// The rows.
    #[serde(flatten)]
    pub cases: Cases,
}

impl Section {
    /// Begins a question.
    pub fn new(question: &str, references: &str) -> Section {
        Section { question: question.into(), references: references.into(), ..Section::default() }
    }

    /// Adds an answer.
    pub fn answer(&mut self, title: &str, mark: Mark, text: impl Into<String>) {
        self.answers.push(Finding { title: title.into(), mark, text: text.into() });
    }

    /// Adds a sorted list, unless it is empty. Its file is named after the title.
    pub fn list(&mut self, title: &str, columns: &[&str], cases: Cases) {
        self.list_as(&(title.to_lowercase().replace(' ', "-") + ".csv"), title, columns, cases);
    }

    /// Does the same under another file name, which scripts may rely on.
    pub fn list_as(&mut self, file: &str, title: &str, columns: &[&str], mut cases: Cases) {
        if cases.total > 0 {
            cases.rows.sort();
            let file = file.into();
            let columns = columns.iter().map(ToString::to_string).collect();
            self.lists.push(List { title: title.into(), file, sha256: String::new(), columns, cases });
        }
    }
}

impl Evidence {
    /// Lists the answers with `mark`, each with the number of its question.
    pub fn marked(&self, mark: Mark) -> Vec<(usize, &Finding)> {
        let all = self
            .sections
            .iter()
            .zip(1..)
            .flat_map(|(it, number)| it.answers.iter().map(move |answer| (number, answer)));
        all.filter(|it| it.1.mark == mark).collect()
    }
}
