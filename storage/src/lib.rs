//! Durable storage for one node: a segmented, append-only log that is the only source of truth.
//!
//! * A record is on stable storage when its completion reports success.
//! * Records complete in the order of submission.
//! * An erased body reads as zeros.
//! * [`Log::open`] recovers its state from the log's bytes alone.
//! * A crash leaves at most one torn, unacknowledged batch at the tail. Recovery cuts it off.
//!
//! The crate knows nothing of Raft messages, leadership or SMTP. Entries, votes and checkpoints are
//! opaque bytes with a term and an index. Completions are closures; there is no async runtime.
//!
//! | module | content |
//! | --- | --- |
//! | [`log`] | appending, reading, checkpoints and recovery |
//! | [`erase`] | erasure, compaction and recycling of segments |
//! | `scrub` | background search for damage |
//! | [`index`] | rebuildable index of checkpoint rows |
//! | [`record`], [`codec`], [`encryption`] | formats on disk |
//! | [`packed`] | collections for millions of items |
//! | [`position`], [`limits`], `error` | basic types and bounds |
//! | [`disk`], `clock`, `threading` | edges that tests replace |

mod clock;
pub mod codec;
pub mod disk;
pub mod encryption;
pub mod erase;
mod error;
pub mod index;
pub mod limits;
pub mod log;
pub mod packed;
pub mod position;
pub mod record;
mod scrub;
mod threading;

pub use bytes::Bytes;
pub use encryption::Keyring;
pub use error::{Damage, OpenError, ReadError, StoreFailed};
pub use index::{IndexStore, Rows};
pub use log::{
    BodySet, Checkpoint, Completion, Entry, Identity, Log, LostBody, Options, Recovered, Replacement,
    ScrubReport, SpaceReport,
};
pub use position::{LogIndex, LogPosition, Offset, SegmentId, Term};
#[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
pub use threading::simulated;
