//! Pure. A moment that divides a domain's mail into earlier and later.

use holdfast_core::queue::Message;
use serde::{Deserialize, Serialize};

use super::timestamp::Timestamp;
use super::view::View;

/// A moment in a mailbox's life. The default is before all mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Beginning {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The first log entry after it. A message's arrival is known only to the second.
    pub index: u64,
}

impl Beginning {
    /// True if `message` came before it. Another cell's log has other indexes, so there the whole second is earlier.
    pub fn follows(self, view: &View<'_>, message: &Message) -> bool {
        let is_elsewhere = view.queue().other_cell_of(message.id).is_some();
        let index = if is_elsewhere { 0 } else { message.accepted.1.0 };
        (message.envelope.arrival_unix_s, index) < (self.at_ms / 1000, self.index)
    }

    /// Returns its time; `None` if the mailbox is older than all marks.
    pub fn time(self) -> Option<Timestamp> {
        (self.at_ms > 0).then_some(Timestamp(self.at_ms / 1000))
    }
}
