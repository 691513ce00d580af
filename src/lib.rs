//! Holdfast: a mail relay whose queue is a replicated log.
//!
//! A message is acknowledged only when it is on stable storage on at least two nodes that share
//! neither power nor network. It is erased from every node once its destination has taken it.
//! `src/docs/architecture.md` has the map.
//!
//! A module may name only the modules listed before it. `src/tidy` reads this list and enforces it.
//!
//! ```text
//! version     the version and commit of this build
//! sync        mutex locking
//! clock       time and randomness
//! reloadable  values that are replaced at run time
//! report      the frame of HTML reports
//! smtp        SMTP syntax: commands, replies, addresses, data
//! queue       the replicated state machine
//! import      mailbox lists as other programs export them
//! tls         keys and certificates
//! config      the node file
//! service     customers, people and their rights
//! trace       the journal of each message's way, and receipts
//! maillog     the mail log
//! counters    counters and histograms for Prometheus
//! dns         lookups and DNSSEC
//! receive     the SMTP server
//! schedule    order and concurrency of deliveries
//! deliver     the leader's delivery engine and SMTP client
//! operations  operator actions as typed functions
//! admin       the operators' port
//! panel       the customers' panel and API
//! pki         renewal of certificates and of their authority
//! node        start, reload and stop
//! rescue      export and recovery from a surviving data directory
//! drill       failover drills
//! bench       a load generator and its sink
//! doctor      checks of a node's machine and its peers
//! demo        a cluster on one machine
//! cli         the command line
//! sim         tests: simulation of a whole cluster
//! fuzz        tests: fuzzing of the parsers
//! tidy        tests: checks of the source tree
//! ```

pub mod admin;
mod bench;
pub mod cli;
pub mod clock;
pub mod config;
pub mod counters;
pub mod deliver;
pub mod demo;
mod dns;
mod doctor;
pub mod drill;
pub mod import;
pub mod maillog;
pub mod node;
pub mod operations;
pub mod panel;
mod pki;
pub mod queue;
pub mod receive;
pub mod reloadable;
pub mod report;
pub mod rescue;
pub mod schedule;
pub mod service;
pub mod smtp;
mod sync;
pub mod tls;
pub mod trace;
mod version;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tidy;
