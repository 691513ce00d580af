//! How people get at quarantined mail.
//!
//! | file | content |
//! | --- | --- |
//! | `access` | who sees an item, and who may recover it |
//! | `list` | searching, and reading one message |
//! | `acts` | recovering, deleting, and asking |
//! | `fate` | what became of a released message |
//! | `link` | the same through a digest's link |
//! | `operator` | the same for operators, in all domains |
//! | `digest_schedule` | the order in which domains get their digests |
//! | `digests`, `digest_text` | when a digest is due and whom it tells of what; its wording |

pub mod access;
pub mod acts;
mod digest_schedule;
mod digest_text;
mod digests;
pub mod fate;
pub mod link;
pub mod list;
pub mod operator;
