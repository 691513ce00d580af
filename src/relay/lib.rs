//! The way of a message: accepting it, scheduling it, delivering it, and telling what became of it.
//!
//! This crate must not know operators' requests, the admin port, the panel, the command line,
//! openraft or the log's files. `tenancy` lies here because delivery reads customers' records.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! sync          mutex locking
//! clock         time and randomness
//! cause         errors of libraries and of the system, in plain words
//! own_hosts     the cluster's own names and addresses
//! limit_share   a cluster's part of a limit in a fleet
//! reloadable    values that are replaced at run time
//! output_state  the state of a log or journal
//! health        the work that fails on this node
//! report        the frame of HTML reports
//! http          an HTTP client, and a responder for health checks and metrics
//! import        mailbox lists as other programs export them
//! tls           keys and certificates
//! stand_ins     DNS and scanners for the simulation
//! config        the node file
//! tenancy       customers, people and their rights
//! background    lasting loops: their start, restart and health
//! mail_event    the events of the mail log, and their renderings
//! trace         the journal of each message's way, and receipts
//! maillog       the mail log
//! counters      counters and histograms for Prometheus
//! dns           lookups and DNSSEC
//! signing       DKIM keys and signatures, ours and our customers'
//! fleet         the other datacenters: the link, copies and takeovers
//! filter        the scanners, the judgement, and the upkeep of the quarantine
//! receive       the SMTP server
//! schedule      order and concurrency of deliveries
//! deliver       the leader's delivery engine and SMTP client
//! ```

pub mod background;
pub mod cause;
pub mod clock;
pub mod config;
pub mod counters;
pub mod deliver;
pub mod dns;
pub mod filter;
pub mod fleet;
pub mod health;
pub mod http;
pub mod import;
mod limit_share;
pub mod mail_event;
pub mod maillog;
pub mod output_state;
pub mod own_hosts;
pub mod receive;
pub mod reloadable;
pub mod report;
pub mod schedule;
pub mod signing;
#[cfg(feature = "sim")]
pub mod stand_ins;
pub mod sync;
pub mod tenancy;
pub mod tls;
pub mod trace;
