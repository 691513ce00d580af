//! Pure. The steps by which a backup enters the log. Repeating one changes nothing.

use bincode::{Decode, Encode};

use super::service_state::{StateItem, StatePart};
use super::tables::restore_state::BackupId;
use super::tagged::Tags;

/// A step. The order of variants and fields is part of the log format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum RestoreStep {
    /// Stops mail and changes of settings, and drops what the backup replaces.
    Begin {
        /// The backup. An unfinished restore of the same one goes on; that of another is dropped.
        backup: BackupId,
        /// The time since the backup was taken.
        age_ms: u64,
        /// The prefix of the records that, like routes, show that the cluster is in use.
        in_use_prefix: String,
        /// The tags of all its items.
        tags: Tags,
    },
    /// Loads the next part.
    Load {
        /// The backup.
        backup: BackupId,
        /// The part's number, from 0.
        number: u64,
        /// The part.
        part: StatePart,
    },
    /// Lets mail in, if all parts are loaded.
    Finish {
        /// The backup.
        backup: BackupId,
        /// The number of its parts.
        parts: u64,
    },
}

impl RestoreStep {
    /// Returns the tags that all members must know.
    pub(super) fn required_tags(&self) -> Tags {
        match self {
            RestoreStep::Begin { tags, .. } => tags.clone(),
            RestoreStep::Load { part, .. } => part.0.iter().flat_map(StateItem::required_tags).collect(),
            RestoreStep::Finish { .. } => Tags::new(),
        }
    }
}
