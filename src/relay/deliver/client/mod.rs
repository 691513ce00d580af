//! The SMTP and LMTP client.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `connection/` | a connection to a host; `connection/dialer.rs` opens it |
//! | `credentials.rs` | passwords for relay hosts |
//! | `transaction.rs` | one message, from MAIL to the final reply |
//! | `envelope.rs` | EHLO capabilities; the MAIL and RCPT commands |
//! | `ahead.rs` | the next envelope, in one write with a final dot |
//! | `body/` | the content, after DATA or in BDAT chunks |
//! | `reply_policy.rs` | the meaning of a reply for a recipient |
//! | `recipient_probe.rs` | asks a host for recipients without sending mail |
//! | `refusal.rs` | whether a rejection concerns one mail, or the host refuses all |
//! | `remedy.rs` | the cause and remedy of a failed connection |
//! | `split.rs` | recipients that are sent again in smaller transactions |
//! | `throttling.rs` | the replies that ask for less mail |
//! | `transaction_end.rs` | the ways in which a transaction ends |

pub(crate) mod ahead;
mod body;
pub mod connection;
pub mod credentials;
pub mod envelope;
pub mod recipient_probe;
pub(crate) mod refusal;
pub mod remedy;
pub mod reply_policy;
mod split;
pub(crate) mod throttling;
pub(crate) mod transaction;
pub(crate) mod transaction_end;
