//! The way of a message: receiving it, scheduling it, and delivering it.
//!
//! This crate must not know operators' requests, the admin port, the panel, the command line,
//! openraft or the log's files.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! signing       DKIM keys and signatures, ours and our customers'
//! receive       the SMTP server
//! schedule      order and concurrency of deliveries
//! deliver       the leader's delivery engine and SMTP client
//! ```

pub mod deliver;
pub mod receive;
pub mod schedule;
pub mod signing;
