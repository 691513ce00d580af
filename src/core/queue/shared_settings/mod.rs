//! Pure. The settings that all clusters of a fleet share: routes, pauses, mailbox lists and
//! records.
//!
//! The primary's state machine appends the effect of each change to a journal. A replica applies
//! one journal entry in one log entry of its own, and keeps the journal too.
//!
//! | file | content |
//! | --- | --- |
//! | `change` | the effect of one change, without conditions; what stays in its cluster |
//! | `position` | places in the journal, and whether one lies in a cluster's past |
//! | `step` | the commands of a replica |
//! | `effects` | the journalling on the primary; the effect of each step on a replica |
//! | `copy` | all settings of another cluster, and the changes that lead to them |
//!
//! The journal itself is `tables/settings_journal.rs`.

pub mod change;
pub mod copy;
pub(super) mod effects;
pub mod position;
pub mod step;
#[cfg(test)]
mod tests;
