//! Pure. The calls about settings, and their answers. The order of variants and fields is part of
//! the link's format.

use bincode::{Decode, Encode};
use holdfast_core::queue::fleet::Primacy;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::service_state::StatePart;
use holdfast_core::queue::shared_settings::position::{History, Position};
use holdfast_core::queue::shared_settings::step::FollowedChange;
use holdfast_core::queue::tables::last_changes::SettingId;

/// The name of the [`Note`] in a cluster's report.
pub(super) const NOTE: &str = "settings";

/// Most last changes in one answer, and in one log entry.
pub(super) const LAST_CHANGES_PER_STEP: usize = 10_000;

/// A call.
#[derive(Debug, Encode, Decode)]
pub(super) enum Ask {
    /// Asks for the changes after a position. With `waits`, the answer waits a moment for one.
    Changes { after: Position, waits: bool },
    /// Asks for the position.
    Head,
    /// Makes the node hold a full copy for the caller.
    Copy,
    /// Asks that node for the next parts of the copy. `number` counts these calls from 0.
    Parts { copy: u64, number: u64 },
    /// Waits a moment for a change, and asks whether it is safe here.
    Confirm(Position),
    /// Asks for the position, once the cluster confirms no further change of this primary.
    FinalHead(Primacy),
    /// Asks the primary to write records. `seen` has the digest of each value that must be unchanged.
    Write { seen: Vec<(String, Option<Vec<u8>>)>, writes: Vec<RecordWrite> },
    /// Asks for the next last changes of a full copy, before its parts.
    LastChanges { copy: u64 },
}

/// An answer.
#[derive(Debug, Encode, Decode)]
pub(super) enum Answer {
    /// The next changes; none if the caller is current.
    Changes(Vec<FollowedChange>),
    /// The position. It answers [`Ask::Changes`] if the journal does not lead there from the caller's.
    Head(Option<Position>),
    /// A full copy waits on `node`.
    Copy { copy: u64, node: u64, history: History },
    /// The next parts; none at the end.
    Parts(Vec<StatePart>),
    /// The change is safe here.
    Confirmed,
    /// The records were written, at or before this position.
    Written(Position),
    /// A record has changed since the caller read it.
    Conflict,
    /// The call was not served, for this reason.
    Refused(String),
    /// The next last changes; none at the end.
    LastChanges(Vec<(SettingId, Position)>),
}

/// A node's settings, as its report tells them.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct Note {
    /// The primary whose epoch is open; `None` also if the node may lag behind its own cluster.
    pub(super) primacy: Option<Primacy>,
    pub(super) head: Option<Position>,
    /// True if the node knows every change that was confirmed two seconds ago.
    pub(super) is_complete: bool,
    /// The reason why the cluster's leader could not follow, at its last attempt.
    pub(super) trouble: Option<String>,
    pub(super) discarded: Vec<String>,
}
