//! Tests of the log through its public interface. One program holds them all, to link only once.

mod at_rest;
mod checkpoints;
#[path = "../common/mod.rs"]
mod common;
mod damage;
mod descriptors;
mod index;
mod model;
mod rounds;
mod schedules;
mod scrub;
mod simulated_time;
mod space;
mod summaries;
