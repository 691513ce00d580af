//! A node's surroundings: its node file, clock, certificates, name servers and background jobs.
//!
//! This crate must not know customers, the mail log, other datacenters, or the way of a message.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! sync          mutex locking
//! clock         time and randomness
//! cause         errors of libraries and of the system, in plain words
//! own_hosts     the cluster's own names and addresses
//! machine       whether nodes share a machine
//! limit_share   a cluster's part of a limit in a fleet
//! reloadable    values that are replaced at run time
//! output_state  the state of a log or journal
//! health        the work that fails on this node
//! report        the frame of HTML reports
//! http          an HTTP client, and a responder for health checks and metrics
//! tls           keys and certificates
//! stand_ins     DNS and scanners for the simulation
//! config        the node file
//! background    lasting loops: their start, restart and health
//! dns           lookups and DNSSEC
//! ```

pub mod background;
pub mod cause;
pub mod clock;
pub mod config;
pub mod dns;
pub mod health;
pub mod http;
pub mod limit_share;
pub mod machine;
pub mod output_state;
pub mod own_hosts;
pub mod reloadable;
pub mod report;
#[cfg(feature = "sim")]
pub mod stand_ins;
pub mod sync;
pub mod tls;
