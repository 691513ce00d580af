//! Pure. The filter's judgement of a message, and the header field that tells it at hand-off.
//!
//! It holds no content, because rows are not erased. The order of variants and fields is part of
//! the format.

use std::fmt;

use bincode::{Decode, Encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cause::Cause;

/// Most names of rules that are stored.
pub const RULES_MAX: usize = 15;

/// A spam score in tenths of a point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Score(pub i16);

impl Score {
    /// Rounds `points`. A value beyond the range becomes the nearest within it.
    pub fn of(points: f64) -> Score {
        Score((points * 10.0).round() as i16)
    }

    /// Returns it in points.
    pub fn points(self) -> f64 {
        f64::from(self.0) / 10.0
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1}", self.points())
    }
}

macro_rules! classes {
    ($($name:ident $word:literal $label:literal,)*) => {
        /// What the filter takes a message for. The last is for lists only, and is never stored.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize, JsonSchema)]
        #[schemars(rename = "FilterClass")]
        pub enum Class {
            $(#[doc = $label] #[serde(rename = $word)] $name,)*
        }

        impl Class {
            /// All classes, in the order of their variants.
            pub const ALL: &[Class] = &[$(Class::$name),*];

            /// Returns its word in the header, the log and the API.
            pub fn word(self) -> &'static str {
                [$($word),*][self as usize]
            }

            /// Returns its name for people.
            pub fn label(self) -> &'static str {
                [$($label),*][self as usize]
            }
        }
    };
}

classes! {
    Clean "clean" "Clean",
    Allowed "allowed" "Allowed sender",
    Unchecked "unchecked" "Unchecked",
    Spam "spam" "Spam",
    Spoofed "spoofed" "Forged sender",
    Banned "banned" "Risky attachment",
    BadHeader "bad-header" "Faulty header",
    BadMime "bad-mime" "Faulty structure",
    Blocked "blocked" "Blocked sender",
    Virus "virus" "Virus",
    Unscannable "unscannable" "Unscannable",
    Impersonation "impersonation" "Impersonation",
    Bulk "bulk" "Bulk mail",
    Rejected "rejected" "Rejected by your server",
}

impl Class {
    /// Reads a [`Class::word`].
    pub fn parse(word: &str) -> Option<Class> {
        Class::ALL.iter().copied().find(|class| class.word() == word)
    }

    /// True if the filter has something against the message.
    pub fn is_adverse(self) -> bool {
        !matches!(self, Class::Clean | Class::Allowed | Class::Unchecked)
    }

    /// True if only administrators may recover the message.
    pub fn is_dangerous(self) -> bool {
        matches!(self, Class::Virus | Class::Unscannable)
    }

    /// True if it is dangerous, or the message's `rules` name a banned file.
    pub fn may_harm(self, rules: &[String]) -> bool {
        self.is_dangerous() || rules.iter().any(|it| it == Cause::BannedFile.rule())
    }
}

/// The reason why the scanners have not seen all of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Unchecked {
    /// A part is encrypted.
    Encrypted,
    /// A scanner gave no answer.
    FilterAway,
    /// The message breaks a scanner, or exceeds its limits.
    Unscannable,
}

impl Unchecked {
    /// Returns its words in the header.
    pub fn words(self) -> &'static str {
        match self {
            Unchecked::Encrypted => "encrypted",
            Unchecked::FilterAway => "filter away",
            Unchecked::Unscannable => "unscannable",
        }
    }
}

/// The party whose quarantine has a message. A domain's next customer is another party.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct QuarantineOwner {
    /// The id of the domain's owner at acceptance; empty for a domain of the operators.
    pub customer: String,
    /// The domain; for the operators' domains, the name of their route.
    pub domain: String,
}

/// The judgement for one recipient.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Judged {
    /// The class.
    pub class: Class,
    /// The name of its mailbox in the domain's list, without any subaddress.
    pub mailbox: String,
    /// The message's age at its recovery. An age holds in every cluster's time.
    pub recovered_after_ms: Option<u64>,
}

/// The judgement of a message.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Judgement {
    /// The owner of the first recipient. `Envelope::quarantine_owner` knows that of each.
    pub owner: QuarantineOwner,
    /// The score; `None` if rspamd gave none.
    pub score: Option<Score>,
    /// The names of the rules that added most, after that of any virus.
    pub rules: Vec<String>,
    /// Set if the scanners have not seen all of it.
    pub unchecked: Option<Unchecked>,
    /// False if the domain wants no `UNCHECKED` on encrypted mail.
    pub marks_encrypted: bool,
    /// True if SPF or DKIM passes for the domain in From.
    pub is_authenticated: bool,
    /// One item for each recipient of the envelope.
    pub recipients: Vec<Judged>,
}

impl Judgement {
    /// Lists the findings of our own checks.
    pub fn causes(&self) -> impl Iterator<Item = Cause> {
        Cause::ALL.iter().copied().filter(|cause| self.rules.iter().any(|it| it == cause.rule()))
    }

    /// Returns the finding that gave a recipient its `class`, if it was one of ours.
    pub fn cause_of(&self, class: Class) -> Option<Cause> {
        self.causes().find(|cause| match class {
            Class::Banned => *cause == Cause::BannedFile,
            Class::Spoofed => cause.is_forgery(),
            Class::Impersonation => cause.is_impersonation(),
            _ => false,
        })
    }

    /// Returns the field that message `id` gets for a recipient.
    pub fn field(&self, recipient: u16, id: impl fmt::Display) -> Option<String> {
        let judged = self.recipients.get(usize::from(recipient))?;
        let scored = |word: &str| self.score.map_or(word.into(), |score| format!("{word}; score={score}"));
        let verdict = match judged.class {
            _ if judged.recovered_after_ms.is_some() => Some(scored("recovered")),
            Class::Unchecked => None,
            class => Some(scored(class.word())),
        };
        let reason = self.unchecked.filter(|reason| self.marks_encrypted || *reason != Unchecked::Encrypted);
        let mark = reason.map(|reason| format!("UNCHECKED; reason={}", reason.words()));
        let result = verdict.into_iter().chain(mark).reduce(|verdict, mark| format!("{verdict}; {mark}"))?;
        let is_trusted =
            matches!(judged.class, Class::Clean | Class::Allowed | Class::Unchecked | Class::Bulk);
        let cause = self.causes().find(|it| it.is_impersonation() && !is_trusted);
        let warning = cause.map(|it| format!("warning=\"{}\"; ", it.words())).unwrap_or_default();
        Some(format!("X-Holdfast-Filter: {result}; {warning}id={id}\r\n"))
    }
}
