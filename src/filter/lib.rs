//! The content filter: asks the scanners, judges their findings, and keeps the quarantine.
//!
//! It knows no SMTP session. `receive/filtering.rs` calls it between a message's end and its 250.
//!
//! | file | content |
//! | --- | --- |
//! | `judge` | from findings and settings to each recipient's class and action |
//! | `policy` | those settings, and the room in the quarantine, as the queue has them |
//! | `scanners`, `slots` | this node's scanners, their health and time limits; the bound on scans at once |
//! | `rspamd`, `clamd`, `source` | the two protocols; the bytes that they send |
//! | `own_checks`, `model` | the checks of content that run in this process; the learned model |
//! | `rules` | trials and new scores for the rules; teaching the model, and the one that is shipped |
//! | `attachments`, `impersonation` | files that a domain bans; senders that pose as somebody known |
//! | `encrypted` | recognises S/MIME and PGP, and RAR archives |
//! | `reading`, `excerpt` | a stranger's message as plain text; the parts of a large one that are read |
//! | `html`, `charset` | the words of HTML; from bytes to text |
//! | `traps`, `named_domains` | keeps the features of spam traps' mail for training; finds customers' addresses in it |
//! | `sealed` | encrypts the files of the corpus |
//! | `upkeep` | the leader carries out decisions, and erases what is too old |

pub mod attachments;
mod charset;
pub mod clamd;
pub mod encrypted;
pub mod excerpt;
mod html;
pub mod impersonation;
pub mod judge;
pub mod model;
pub mod named_domains;
mod own_checks;
pub mod policy;
pub mod reading;
pub mod rspamd;
pub mod rules;
pub mod scanners;
pub mod sealed;
mod slots;
pub mod source;
pub mod traps;
pub mod upkeep;
