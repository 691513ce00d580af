//! Pure. The records behind the filter and its quarantine. None holds any content of a message.
//!
//! | file | content |
//! | --- | --- |
//! | `place` | the keys of a domain's records, their quotas, and their removal |
//! | `settings` | digests, users' rights and consent for a domain; a mailbox's exceptions |
//! | `defaults` | a reseller's defaults, and which of them a domain follows |
//! | `senders` | the lists of allowed and blocked senders, and what they match |
//! | `sender_entry`, `packed_senders` | one entry; the compact form of a list |
//! | `protected` | the names and partners whom strangers must not pose as |
//! | `decision` | people's decisions and requests about quarantined mail |
//! | `link` | the signed links in digests |
//! | `moving` | setting records aside, joining and copying them |
//! | `authors` | who made the records of an earlier version |
//! | `digest`, `digest_zone` | how far each digest has come; the time zone with which a new domain begins |

pub mod authors;
pub mod decision;
pub mod defaults;
pub mod digest;
pub mod digest_zone;
pub mod link;
pub mod moving;
pub mod packed_senders;
pub mod place;
pub mod protected;
mod sender_entry;
pub mod senders;
pub mod settings;
