//! Snapshots and their transfer to a follower.
//!
//! | file | content |
//! | --- | --- |
//! | `parts` | splitting and reassembly |
//! | `transfer` | state of a transfer on both sides |
//! | `fetch` | the follower's fetching of bodies |

pub(crate) mod fetch;
pub(crate) mod parts;
pub(crate) mod transfer;
