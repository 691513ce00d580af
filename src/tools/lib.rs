//! The programs that run beside a node: each is the work behind a command of `holdfast-cli`.
//!
//! This crate must not know the command line's words. A running node's decisions about a message,
//! or about a person's rights, belong to the crates below it.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! pki         renewal of certificates and of their authority
//! logstore    the log store: 30 clear days, and encrypted archives
//! backup      the file of a backup; taking and restoring one
//! rescue      export and recovery from a surviving data directory
//! testmail    a plain SMTP client and server for test mail
//! drill       failover drills
//! bench       a load generator and its sink
//! doctor      checks of a node's machine and its peers
//! demo        a cluster on one machine
//! ```

pub mod backup;
pub mod bench;
pub mod demo;
pub mod doctor;
pub mod drill;
pub mod logstore;
pub mod pki;
pub mod rescue;
pub mod testmail;
