//! Pure. The Raft state that each segment repeats at its start, so that older segments can be
//! recycled.

use crate::codec::{self, SalvageReset, Vote};
use crate::position::LogPosition;
use crate::record::{Kind, Record};

/// Vote, floor, committed position and next index according to the durable records.
#[derive(Default)]
pub(crate) struct LogHeads {
    pub(crate) vote: Option<Vote>,
    pub(crate) floor: Option<LogPosition>,
    pub(crate) committed: Option<LogPosition>,
    /// Index after the last entry.
    pub(crate) next: u64,
}

impl LogHeads {
    /// Advances past a record that has become durable.
    pub(super) fn advance(&mut self, record: &Record) {
        let at = record.at;
        match record.kind {
            Kind::Vote => self.vote = codec::decode("vote", &record.head).ok(),
            Kind::Reset => {
                let reset = codec::decode::<SalvageReset>("reset", &record.head).ok();
                self.vote = reset.and_then(|reset| reset.vote).or(self.vote);
            }
            Kind::Entry => self.next = at.index.0 + 1,
            Kind::Truncate => self.next = self.next.min(at.index.0),
            Kind::Floor => {
                self.floor = Some(at);
                self.next = self.next.max(at.index.0 + 1);
            }
            _ => {}
        }
    }
}
