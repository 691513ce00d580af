//! Pure. The newest message in a journal file, by which a customer's search passes over that file.
//!
//! While a backlog drains, the latest files are all about old mail. These bounds are kept only in
//! memory, so a file from before the last start is always read.

use holdfast_core::queue::MessageId;

use super::statement::Time;
use crate::mail_event::{MailEvent, Record};

/// Upper bounds for the messages that some records are about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Newest {
    pub(super) id: Option<MessageId>,
    pub(super) arrival: Time,
}

impl Newest {
    /// Covers `record` too. Its `event` is needed if it names recipients or a notice.
    pub(super) fn note(&mut self, record: &Record<'_>, event: Option<&MailEvent<'_>>) {
        self.id = self.id.max(record.id().and_then(MessageId::parse));
        match event {
            Some(MailEvent::Notice { notice, .. }) => self.id = self.id.max(Some(*notice)),
            Some(event) if record.kind().names_recipients() => {
                self.arrival = self.arrival.max(arrival(record, event));
            }
            _ => {}
        }
    }

    /// Returns the bounds of both.
    pub(super) fn and(self, other: Newest) -> Newest {
        Newest { id: self.id.max(other.id), arrival: self.arrival.max(other.arrival) }
    }
}

/// Returns the arrival of a message, as far as `event` tells it.
pub(super) fn arrival(record: &Record<'_>, event: &MailEvent<'_>) -> Time {
    let age_s = match event {
        MailEvent::Attempt { delays, .. } => delays.total_s as u64,
        MailEvent::OperatorAct { age_s, .. } => *age_s,
        _ => 0,
    };
    // Whole seconds give all attempts for a message one place.
    Time(if age_s == 0 { record.unix_ms } else { (record.unix_ms / 1000).saturating_sub(age_s) * 1000 })
}
