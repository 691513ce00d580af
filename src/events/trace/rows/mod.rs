//! Turns the journals of a cluster's nodes into each customer's rows and figures.
//!
//! | file | content |
//! | --- | --- |
//! | `tail` | a node's frames after a cursor |
//! | `events` | one customer's events in those frames |
//! | `follower` | the cursors of all nodes; rounds, which keep them in step |
//! | `splitter` | the owners of each record |
//! | `row` | a row in JSON, and the way back to its record |
//! | `figures` | what an auditor asks about those records |

pub mod events;
pub mod figures;
pub mod follower;
pub mod row;
pub mod splitter;
pub mod tail;

#[cfg(test)]
mod tests;
