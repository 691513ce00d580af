//! Recovery of a node whose log is damaged or lost.
//!
//! | file | content |
//! | --- | --- |
//! | `repair` | the procedure for each kind of loss |
//! | `recovery_peers` | the nodes that must be asked |
//! | `affected_messages` | naming the damaged messages |

pub mod affected_messages;
pub(crate) mod recovery_peers;
pub(crate) mod repair;
