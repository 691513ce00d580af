//! Snapshots: their parts, and their transfer to a follower.

pub(crate) mod parts;
pub(crate) mod transfer;
