//! Recovery of a node whose log is damaged or lost.

pub mod affected_messages;
pub(crate) mod recovery_peers;
pub(crate) mod repair;
