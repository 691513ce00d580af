//! Pure. The record of the last rounds of training. It has counts, and nothing of any message.

use holdfast_core::queue::Queue;
use holdfast_core::text::counted;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Key, Timestamp, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most rounds that are kept.
const ROUNDS_MAX: usize = 100;

/// The result of a round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "TrainingResult")]
pub enum RoundResult {
    /// The new model was better, and is in use.
    Adopted,
    /// The new model was no better.
    NotBetter,
    /// There is too little spam, or it has too few sources.
    #[default]
    TooLittleSpam,
    /// There is too little wanted mail to teach any spam safely.
    TooLittleHam,
}

/// One round. Its rates are those of the points alone of the model in use afterward, at the score 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TrainingRound")]
pub struct Round {
    /// Its time.
    pub at: Timestamp,
    /// Its result.
    pub result: RoundResult,
    /// The version of the model in use afterward.
    pub version: String,
    /// The collected spam.
    pub spam: usize,
    /// The collected wanted mail.
    pub ham: usize,
    /// The networks and customers from which the taught mail came.
    pub sources: usize,
    /// The newest spam, which no model was taught.
    pub spam_tested: usize,
    /// The part of it that the model catches.
    pub spam_caught: usize,
    /// The newest reported ham, and built-in everyday mail.
    pub ham_tested: usize,
    /// The part of it that the model quarantines.
    pub ham_quarantined: usize,
    /// The nodes and clusters that did not send their mail.
    pub silent: usize,
}

impl Round {
    /// Words its result for people.
    pub fn words(&self) -> String {
        let result = match self.result {
            RoundResult::Adopted => format!("new model {}", self.version),
            RoundResult::NotBetter => "the new model was no better".into(),
            RoundResult::TooLittleSpam => {
                format!("too little spam: {}, or fewer than 3 sources", counted(self.spam, "message"))
            }
            RoundResult::TooLittleHam => format!("too little wanted mail: {}", counted(self.ham, "message")),
        };
        if self.silent > 0 { format!("{result}; some nodes did not answer") } else { result }
    }
}

/// The rounds, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rounds {
    /// The rounds.
    pub all: Vec<Round>,
}

impl Rounds {
    /// Returns the key.
    pub fn key() -> Key<Rounds> {
        Key::new(Kind::Model, "rounds")
    }

    /// Reads them.
    pub fn of(queue: &Queue) -> Rounds {
        View::new(queue, Default::default()).peek(&Self::key()).ok().flatten().unwrap_or_default()
    }

    /// Adds a round. It replaces the last one if only its time differs.
    pub fn add(&mut self, round: Round) {
        let repeats = self.all.first().is_some_and(|last| *last == Round { at: last.at, ..round.clone() });
        self.all.splice(..usize::from(repeats), [round]);
        self.all.truncate(ROUNDS_MAX);
    }
}
