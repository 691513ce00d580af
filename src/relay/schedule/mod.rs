//! Pure. Decides which job goes next, and how many connections each destination gets.
//!
//! The scheduler knows message ids, but no messages, replies or sockets. Times are milliseconds of
//! a monotonic clock.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `destination.rs` | a destination's concurrency: `reached` raises it, `not_reached` lowers it |
//! | `scheduler/` | fair turns among destinations (`open_next`); overall limits (`has_room`) |
//! | `throttle.rs` | pauses of a destination that throttles |
//! | `rate.rs` | a route's limit on messages per second |
//! | `allowance.rs`, `division/` | a cluster's part of a route's limits; how clusters agree on it |
//! | `deferred.rs` | jobs that wait for their retry time |
//! | `job_list.rs` | jobs that wait for their turn |
//! | `job.rs` | jobs and destination names |

mod allowance;
mod deferred;
mod destination;
mod division;
mod job;
mod job_list;
mod rate;
mod scheduler;
mod throttle;

pub use allowance::{Allowance, Demand};
pub use destination::{ConcurrencyPolicy, DownReason, NoJob};
pub use division::{Claims, Division, Other};
pub use job::{BACKSCATTER_SUFFIX, DestinationId, Job, Parties, append_limits, limits_of};
pub use scheduler::{ConnectionLimits, Scheduler};
pub use throttle::{Pause, Refusal};
