//! All that customers and staff can do about outgoing mail.
//!
//! | file | content |
//! | --- | --- |
//! | `keys` | making and revoking a domain's DKIM keys |
//! | `records` | the judgement of a domain's DKIM, SPF and DMARC records |
//! | `checks` | a check of those records, and its effects: activation and mail |
//! | `credentials` | logins, networks and cloud tenants |
//! | `suspensions` | limits, and what follows when one is reached |
//! | `overview` | all of that for one domain |
//! | `watch` | the leader's rounds |

mod checks;
pub mod credentials;
pub mod keys;
pub mod overview;
pub mod records;
pub mod suspensions;
mod watch;
