//! Keeps routes, pauses, mailbox lists and records the same in all clusters of a fleet.
//!
//! The primary changes them, and each replica's leader follows its journal
//! ([`holdfast_core::queue::shared_settings`]). All calls use
//! [`Service::Settings`](super::link::Service).
//!
//! | file | job |
//! | --- | --- |
//! | `state` | [`SharedSettings`], the handle |
//! | `messages` | the calls and their answers |
//! | `roles` | the primary and its partners, according to a roster |
//! | `settings_lease` | whether a node knows every confirmed change |
//! | `source` | answers the calls of other clusters |
//! | `follower` | follows a journal, or takes a full copy |
//! | `succession` | makes the heir the primary; notices a restored primary |
//! | `confirm` | waits for a second datacenter; passes a replica's records to the primary |
//! | `awaited` | the clusters whose changes this one may lack |
//! | `merge`, `reunion` | what settings that have diverged become; carrying that out |
//! | `conflict`, `wording` | a value that lost, for an operator |
//! | `task` | the loops of one node |

mod awaited;
pub mod confirm;
pub mod conflict;
mod follower;
mod merge;
mod messages;
mod reunion;
pub mod roles;
pub mod settings_lease;
mod source;
mod state;
mod succession;
mod task;
mod wording;

pub use state::SharedSettings;
