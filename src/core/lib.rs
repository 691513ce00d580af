//! Pure. SMTP's syntax and the replicated queue: what every node computes alike from the same log.
//!
//! This crate must not know sockets, files, clocks, locks or the node file. It does not interpret
//! customers' records, and it knows nothing of how mail arrives or leaves.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! text        counts, durations and tables for people to read
//! smtp        SMTP syntax: commands, replies, addresses, data
//! queue       the replicated state machine
//! ```

pub mod queue;
pub mod smtp;
pub mod text;
