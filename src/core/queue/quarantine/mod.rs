//! Pure. The quarantine: recipients that the filter keeps back, in the same log as all other mail.
//!
//! | file | content |
//! | --- | --- |
//! | `judgement` | what the filter found, as an envelope stores it; the field that tells it |
//! | `cause` | the findings of our own checks, in plain words |
//! | `options`, `protection` | the types of a domain's settings for the filter |
//! | `index` | the quarantined recipients by domain and mailbox, in memory |
//! | `act`, `effects` | recovering and discarding |
//! | `queries` | lists and sizes, of own messages and copies together |

pub(super) mod act;
mod cause;
mod effects;
pub(super) mod index;
pub(super) mod judgement;
pub mod options;
pub mod protection;
mod queries;
#[cfg(test)]
mod tests;

pub use act::{ITEMS_MAX, ItemId, QuarantineAct};
pub use cause::Cause;
pub use index::{Entry, Position, Usage, charge};
pub use judgement::{Class, Judged, Judgement, QuarantineOwner, RULES_MAX, Score, Unchecked};
