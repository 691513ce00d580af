//! Customers' choices for the filter.
//!
//! | file | content |
//! | --- | --- |
//! | `settings`, `mailbox` | a domain's settings and its users' rights; one mailbox's exceptions |
//! | `senders` | allowed and blocked senders |
//! | `authors` | the job that enters who made older records |
//! | `model` | the shared model's rounds of training, and its rollback |
//! | `reports` | mail that is reported as spam or as not spam, and its corpus |

mod authors;
pub mod mailbox;
pub mod model;
pub mod reports;
pub mod senders;
pub mod settings;
