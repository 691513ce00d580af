//! Tests of the log through its public interface. One program holds them all, to link only once.

mod at_rest;
mod checkpoints;
mod common;
mod damage;
mod descriptors;
mod every_step;
mod index;
mod model;
mod schedules;
mod scrub;
mod space;
mod summaries;
