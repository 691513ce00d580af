//! Operations on a cluster, as typed functions.

pub(crate) mod drain;
pub(crate) mod mailboxes;
pub mod members;
pub mod node_file_facts;
pub(crate) mod route_check;
