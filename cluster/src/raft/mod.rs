//! Adapters between openraft and our log and state machine.

pub(crate) mod codec;
pub(crate) mod log_store;
pub(crate) mod state_machine_adapter;
pub(crate) mod types;
