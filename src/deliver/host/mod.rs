//! Next hops: finds and chooses a destination's hosts.

pub(crate) mod hints;
pub mod next_hop;
pub mod resolve;
pub(crate) mod selection;
