//! The operator's statements on all that no program can measure. Every customer reads them.

use std::collections::BTreeMap;

use holdfast_core::queue::feature_level;
use holdfast_events::trace::evidence::document::{Mark, Section};
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Event, Key, Realm, ServiceError, ServiceResult, View};
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;
use crate::customers::context::require_level;

const TEXT_BYTES_MAX: usize = 4000;
/// Each topic's key and title.
const TOPICS: [(&str, &str); 10] = [
    ("staff", "Screening of staff"),
    ("support", "Support tickets"),
    ("sites", "Sites and disks"),
    ("agreements", "Agreements"),
    ("dns", "DNS"),
    ("balancing", "Load balancing"),
    ("tests", "Security tests"),
    ("reviews", "Reviews"),
    ("smime", "S/MIME"),
    ("fedramp", "FedRAMP"),
];

/// A statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stated {
    text: String,
    author: String,
    date: String,
}

/// The statements by topic.
pub type Statements = BTreeMap<String, Stated>;

fn key(topic: &str) -> Key<Stated> {
    Key::new(Kind::Statements, topic)
}

impl Caller {
    /// Replaces all statements, for an operator.
    pub async fn set_statements(&self, all: &Statements) -> ServiceResult<()> {
        for (topic, it) in all {
            let fault = if TOPICS.iter().all(|known| known.0 != topic) {
                format!("is no topic; use {}", TOPICS.map(|it| it.0).join(", "))
            } else if Time::parse_day(&it.date)
                .is_none_or(|day| day > Time::from(holdfast_base::clock::wall()).day() + 1)
            {
                "needs a date such as 2026-01-31 that is not in the future".into()
            } else if it.text.trim().is_empty()
                || it.author.trim().is_empty()
                || it.text.len() + it.author.len() > TEXT_BYTES_MAX
            {
                format!("needs a text and an author, of up to {TEXT_BYTES_MAX} bytes")
            } else if it.text.to_lowercase().contains("compliant") {
                "says \"compliant\", which is the auditor's verdict; state the facts instead".into()
            } else {
                continue;
            };
            return Err(ServiceError::Refused(format!("[{}] {fault}", topic.escape_debug())));
        }
        self.change(|tx| {
            require_level(tx, feature_level::LOG_STORES)?;
            for (topic, _) in TOPICS {
                match all.get(topic) {
                    Some(it) => tx.put(&key(topic), it)?,
                    None => tx.delete(&key(topic)),
                }
            }
            Ok(((), Event::new(&Realm::Staff, "Replaced the statements for auditors")))
        })
        .await
    }
}

pub(super) fn section(view: &View<'_>) -> ServiceResult<Section> {
    let references = "HIPAA 164.308(b). CMMC expects FedRAMP Moderate or its equivalent of a cloud service; no program supplies that";
    let mut section = Section::new("What does the operator state?", references);
    let mut missing = Vec::new();
    for (topic, title) in TOPICS {
        match view.get(&key(topic))? {
            Some(Stated { text, author, date }) => {
                section.answer(title, Mark::Stated, format!("{} ({author}, {date})", text.trim()))
            }
            None => missing.push(title),
        }
    }
    if !missing.is_empty() {
        section.answer("Without a statement", Mark::NoData, missing.join("; ") + ".");
    }
    Ok(section)
}
