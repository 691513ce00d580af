//! Pure. Decides which job goes next, and how many connections each destination gets.
//!
//! The scheduler knows message ids, but no messages, replies or sockets. Times are milliseconds of
//! a monotonic clock.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `destination.rs` | a destination's concurrency: `reached` raises it, `not_reached` lowers it |
//! | `scheduler.rs` | fair turns among destinations (`open_next`); overall limits (`has_room`) |
//! | `deferred.rs` | jobs that wait for their retry time |
//! | `job.rs` | jobs and destination names |

mod deferred;
mod destination;
mod job;
mod scheduler;

pub use destination::{ConcurrencyPolicy, DownReason};
pub use job::{BACKSCATTER_SUFFIX, DestinationId, Job};
pub use scheduler::{ConnectionLimits, Scheduler};
