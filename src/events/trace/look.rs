//! An operator's read, as a line of the journal. Readers of mail events pass over it.

use holdfast_base::clock;
use serde::{Deserialize, Serialize};

use super::journal::Journal;

const PREFIX: &str = "look ";

/// An operator's read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Look {
    /// The name in the certificate.
    pub operator: String,
    /// Its role.
    pub role: String,
    /// Its mark.
    pub us_person: bool,
    /// The request, without its arguments.
    pub command: String,
    /// The customer that the answer names; `None` for the request itself.
    pub customer: Option<String>,
}

impl Look {
    pub(super) fn parse(line: &str) -> Option<Look> {
        serde_json::from_str(line.strip_prefix(PREFIX)?).ok()
    }
}

impl Journal {
    /// Records a read.
    pub fn note_look(&self, look: &Look) {
        self.feed().add_note(clock::wall().into(), &format!("{PREFIX}{}", serde_json::json!(look)));
    }
}
