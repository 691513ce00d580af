//! Holdfast: a mail relay whose queue is a replicated log.
//!
//! A message is acknowledged only when it is on stable storage on at least two nodes that share
//! neither power nor network. It is erased from every node once its destination has taken it.
//! `docs/architecture.md` has the map.
//!
//! This crate assembles a node from `holdfast-core`, `holdfast-relay`, `holdfast-control` and
//! `holdfast-panel`, and has the command line with its tools. It must not know openraft. A running
//! node's decisions about a message, or about a person's rights, belong to those crates.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! version     the version and commit of this build
//! pki         renewal of certificates and of their authority
//! rules       trials and new scores for the filter's rules; its shipped model
//! node        start, reload and stop
//! backup      the file of a backup; taking and restoring one
//! logstore    the log store: 30 clear days, and encrypted archives
//! rescue      export and recovery from a surviving data directory
//! testmail    a plain SMTP client and server for test mail
//! drill       failover drills
//! bench       a load generator and its sink
//! doctor      checks of a node's machine and its peers
//! demo        a cluster on one machine
//! cli         the command line
//! ```

mod backup;
mod bench;
pub mod cli;
pub mod demo;
mod doctor;
pub mod drill;
mod logstore;
pub mod node;
mod pki;
pub mod rescue;
mod rules;
mod testmail;
mod version;

#[cfg(feature = "sim")]
pub use backup::samples as backup_samples;
