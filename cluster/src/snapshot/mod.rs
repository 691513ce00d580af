//! Snapshots and their transfer to a follower.
//!
//! | file | content |
//! | --- | --- |
//! | `parts` | splitting and reassembly |
//! | `transfer` | state of a transfer on both sides |
//! | `fetch` | the follower's fetching of bodies |
//!
//! A follower that missed more than `[storage] keep_entries` gets one. An interrupted transfer
//! resumes, and standard error reports its size and duration.

pub(crate) mod fetch;
pub(crate) mod parts;
pub(crate) mod transfer;
