//! Reads a customer's directory in a child process, so that no reply can stop a node.
//!
//! The order goes in by standard input. One JSON document comes back; anything less is a failure.
//!
//! | file | content |
//! | --- | --- |
//! | `order` | what the child is told, with the addresses that the guard allows |
//! | `process` | both ends of the process, and its bounds |
//! | `ldap`, `graph` | the protocols |
//! | `graph_key` | our certificate for Microsoft, and assertions signed with it |

mod graph;
pub(crate) mod graph_key;
mod ldap;
pub(crate) mod order;
pub mod process;
