//! Next hops: finds a destination's hosts and chooses among them.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `next_hop.rs` | a recipient's route or MX domain; holds and lifetimes |
//! | `resolve.rs` | MX, address, TLSA and MTA-STS lookups |
//! | `candidate.rs` | the hosts that these lookups return |
//! | `elsewhere.rs` | the hosts of a detour, if only the other datacenter resolves them |
//! | `guard.rs`, `own_addresses.rs` | the addresses and ports that customers' hosts may have |
//! | `selection.rs` | loop detection; the error if no host is usable |
//! | `family.rs` | mail that a host refuses over one IP version |
//! | `hints.rs` | remembered behaviour of hosts |

pub mod candidate;
pub(crate) mod elsewhere;
pub mod family;
pub mod guard;
pub(crate) mod hints;
pub mod next_hop;
pub mod own_addresses;
pub mod resolve;
pub mod selection;
