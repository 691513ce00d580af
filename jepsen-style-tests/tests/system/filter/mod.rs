//! The content filter and its quarantine, with real scanners.

mod digests;
pub(crate) mod disasters;
mod everyday;
mod journey;
mod learning;
mod life_events;
mod outages;
mod packed_senders;
mod parting;
mod people;
mod protection;
mod quoting;
mod rights;
mod rules;
mod scanners;
mod senders;
mod sharing;
mod staff;
mod training;
mod unblocking;

use crate::common::authentication::{arrived, said};
pub(crate) use crate::common::filter::*;
