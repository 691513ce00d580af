//! Pure. The custody of a shared message: who may deliver it, and how new a row of it is.
//!
//! The order of variants and fields in this file is part of the format.

use bincode::{Decode, Encode};

use super::roster::ClusterNumber;

/// The entry of a home's log that made it the home of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Stamp {
    /// The name of that entry's timeline.
    pub timeline: u64,
    /// The entry's index.
    pub index: u64,
}

/// The custody of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Custody {
    /// The cluster that may deliver the message.
    pub home: ClusterNumber,
    /// The home's epoch. Once that is closed, the row is stranded.
    pub epoch: u32,
    /// How often the message was adopted.
    pub adoptions: u32,
    /// Settlements and holds at this home. Deferrals do not count.
    pub changes: u32,
    /// Where its home shared or adopted it.
    pub stamp: Stamp,
    /// The time of its acceptance, in the time of the cluster that stores this row.
    pub born_ms: u64,
    /// The time of its adoption, in the time of its home.
    pub adopted_ms: Option<u64>,
}

/// Orders the rows of one message: by adoptions, then changes, then home.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Revision(u32, u32, ClusterNumber);

impl Custody {
    /// Returns the row's revision. A row replaces only a lower one.
    pub fn revision(&self) -> Revision {
        Revision(self.adoptions, self.changes, self.home)
    }
}

/// A keeper's answer to a copy or an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Verdict {
    /// The keeper has this state of the message, or a later one.
    Done,
    /// It needs the content first.
    LacksContent,
    /// It needs the message's waiting DSNs first.
    LacksNotices,
    /// It has another message under this id.
    Clash,
    /// It has no room for more copies.
    NoRoom,
    /// It is in no fleet, or the row is malformed.
    Refused,
}
