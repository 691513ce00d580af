//! Pure. The commands by which a replica takes the primary's settings, and the primary merges
//! another cluster's. Repeating one changes nothing.

use std::sync::Arc;

use bincode::{Decode, Encode};

use super::change::SettingsChange;
use super::position::Position;
use crate::queue::feature_level;
use crate::queue::tables::last_changes::SettingId;
use crate::queue::tagged::Tags;

/// A journal entry on its way to a replica. The order of fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FollowedChange {
    /// The position at which the replica must be.
    pub after: Position,
    /// The position to which the change leads.
    pub position: Position,
    /// The time since the primary made the change, by which lifetimes are shortened.
    pub age_ms: u64,
    /// The change.
    pub change: Arc<SettingsChange>,
}

/// A step. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum SettingsStep {
    /// Applies the journal's next change.
    Follow(FollowedChange),
    /// Forgets the position. The settings stay in force.
    BeginCopy {
        /// A random number that tells this full copy from an abandoned one.
        copy: u64,
        /// The changes of this cluster that the copy undoes, in words.
        discarded: Vec<String>,
    },
    /// Removes some differences from the copied settings.
    Mend {
        /// See [`SettingsStep::BeginCopy`].
        copy: u64,
        /// The differences.
        change: SettingsChange,
    },
    /// Takes the position of the copied settings.
    FinishCopy {
        /// See [`SettingsStep::BeginCopy`].
        copy: u64,
        /// The position.
        head: Position,
        /// The last position of each former primary.
        ends: Vec<Position>,
    },
    /// Stores some last changes of the copied or merged settings.
    LastChanges {
        /// See [`SettingsStep::BeginCopy`]. In a merge, the hash of the primary's position.
        copy: u64,
        /// The settings, each with the position of its last change.
        positions: Vec<(SettingId, Position)>,
    },
    /// Has the primary make a change that was planned from all its settings.
    Merge {
        /// The position at which the primary must be.
        after: Position,
        /// The change.
        change: SettingsChange,
    },
    /// Has the primary count another cluster's changes as its own.
    FinishMerge {
        /// The position at which the primary must be.
        after: Position,
        /// The last position of each primary that made them.
        ends: Vec<Position>,
    },
}

impl SettingsStep {
    pub(crate) fn required_level(&self) -> u8 {
        match self {
            Self::Follow(_) | Self::BeginCopy { .. } | Self::Mend { .. } | Self::FinishCopy { .. } => {
                feature_level::FLEET
            }
            Self::LastChanges { .. } | Self::Merge { .. } | Self::FinishMerge { .. } => feature_level::MERGES,
        }
    }

    /// Returns the tags that all members must know.
    pub(crate) fn required_tags(&self) -> Tags {
        match self {
            SettingsStep::Follow(followed) => followed.change.required_tags(),
            SettingsStep::Mend { change, .. } | SettingsStep::Merge { change, .. } => change.required_tags(),
            SettingsStep::BeginCopy { .. }
            | SettingsStep::FinishCopy { .. }
            | SettingsStep::LastChanges { .. }
            | SettingsStep::FinishMerge { .. } => Tags::new(),
        }
    }
}
