//! Results of delivery attempts: mail log lines, DSNs and settlements.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `record.rs` | the entry point; decides which results need a DSN and a fence |
//! | `keeping.rs` | decides whether a failed recipient is kept, or awaits its bounce |
//! | `log.rs` | mail log lines |
//! | `notify.rs` | makes or suppresses a DSN |
//! | `settle.rs` | commits results to the Raft log |
//! | `panel_mail.rs` | replicates the attempts at customers' test mails, and bounced invitations |
//! | `last_results.rs` | replicates what last happened to each customer's domain |
//! | `record_change.rs` | the log entry of those two |
//! | `dsn_tracker.rs` | the leader's in-memory state about DSNs |
//! | `delay_notices.rs` | messages whose senders asked for a delay DSN |
//! | `backscatter.rs` | the limit on DSNs to senders that may be forged |

mod backscatter;
mod delay_notices;
pub(crate) mod dsn_tracker;
pub(crate) mod keeping;
pub(crate) mod last_results;
pub(crate) mod log;
pub(crate) mod notify;
mod panel_mail;
pub(crate) mod record;
mod record_change;
pub(crate) mod settle;
