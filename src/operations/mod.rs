//! Operations on a cluster, as typed functions.

pub(crate) mod drain;
pub mod error;
pub(crate) mod mailboxes;
pub mod members;
pub mod node_file_facts;
pub(crate) mod route_check;
pub mod route_update;
pub mod routes;
