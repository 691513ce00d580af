//! Pure. A cluster's part in its fleet: the roster, and the custody of each message.
//!
//! A message has one home, which may deliver it. The rest of its cell, its keepers, hold copies.
//! A row leaves a cluster only when its message is settled, so no loss depends on a clock.
//!
//! | file | content |
//! | --- | --- |
//! | `cell`, `roster` | the clusters, their cells, states and epochs; who inherits from whom |
//! | `custody`, `timelines` | a row's home, epoch and revision; the history of this log |
//! | `table`, `marks` | this cluster's view of the fleet; adopted ids and waiting DSNs |
//! | `watermarks` | up to where a keeper has had every row of a home |
//! | `update`, `command` | what a home tells a keeper; the commands of the log |
//! | `keep` | the effect of copies and drops on a keeper |
//! | `transfer` | the effect of joining, closing, sharing and adopting |
//! | `reconcile` | what a keeper must be told |
//! | `notes`, `queries` | the leader's feed and lease; questions about custody |
//! | `schedules`, `golden` | tests: random schedules of three queues; the encodings |

mod cell;
mod command;
mod custody;
#[cfg(test)]
mod golden;
mod keep;
pub(super) mod marks;
mod notes;
mod queries;
mod reconcile;
mod roster;
#[cfg(test)]
mod schedules;
mod table;
mod timelines;
mod transfer;
mod update;
mod watermarks;

pub use cell::Cell;
pub use command::FleetCommand;
pub use custody::{Custody, Revision, Stamp, Verdict};
pub use notes::FleetChange;
pub(super) use notes::LeaderNotes;
pub use queries::Holdings;
pub use reconcile::{Finding, Owed};
pub use roster::{
    CLUSTERS_MAX, ClusterNumber, ClusterState, Contact, FleetMember, Policy, Primacy, Roster, Standing,
};
pub use table::FleetTable;
pub use update::{Fingerprint, Listed, SharedRow, Update};
pub use watermarks::Watermark;
pub(super) use watermarks::Watermarks;
