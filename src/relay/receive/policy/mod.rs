//! Policy for incoming mail: which client may send to which recipient.
//!
//! | file | content |
//! | --- | --- |
//! | `client_policy` | the right to relay, and the order of checks on a recipient |
//! | `recipient_policy` | the rule for routes and mailbox lists (pure) |
//! | `return_tags` | the mailbox within a BATV tag, and SRS (pure) |
//! | `callout` | the rule for asking a domain's own server (pure) |
//! | `dnsbl` | DNS block lists |
//! | `greylist` | greylisting |
//! | `users` | accounts for AUTH |

pub mod callout;
pub mod client_policy;
pub mod dnsbl;
pub mod greylist;
pub mod recipient_policy;
mod return_tags;
pub mod users;
