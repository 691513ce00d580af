//! Recovery of a node whose log is damaged or lost.
//!
//! | file | content |
//! | --- | --- |
//! | `repair` | the procedure for each kind of loss |
//! | `recovery_peers` | the nodes that must be asked |
//! | `affected_messages` | naming the damaged messages |
//! | `offline` | decoding a stopped node's log; making that node the only member |
//! | `fencing` | the files that keep former members and a survivor apart |
//! | `small_file` | the form of such files |

pub mod affected_messages;
pub mod fencing;
pub mod offline;
pub(crate) mod recovery_peers;
pub(crate) mod repair;
pub(crate) mod small_file;
