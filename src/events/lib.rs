//! Records of what happened to mail: the mail log, the trace journal, receipts and counters.
//!
//! This crate must not know a message's content, SMTP sessions, delivery or other datacenters.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! mail_event    the events of the mail log, and their renderings
//! trace         the journal of each message's way, and receipts
//! maillog       the mail log
//! counters      counters and histograms for Prometheus
//! ```

pub mod counters;
pub mod mail_event;
pub mod maillog;
pub mod trace;
