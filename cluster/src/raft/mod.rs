//! Adapters between openraft and our log and state machine.
//!
//! | file | content |
//! | --- | --- |
//! | `types` | openraft's type parameters |
//! | `codec` | encoding of entries and checkpoint tables |
//! | `log_store` | the log |
//! | `state_machine_adapter` | applying, checkpoints, snapshots |
//! | `snapshot_sync` | the wait for a follower's sync after a snapshot |
//! | `acknowledgements` | tests of which answers of a follower count as a copy |
//! | `assumptions` | tests of openraft's undocumented behaviour |

#[cfg(test)]
mod acknowledgements;
#[cfg(test)]
mod assumptions;
pub(crate) mod codec;
pub(crate) mod log_store;
pub(crate) mod snapshot_sync;
pub(crate) mod state_machine_adapter;
pub(crate) mod types;
