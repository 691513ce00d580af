//! Tests of the log that repeat a scenario for each operation of the disk, and take minutes.

#[path = "../common/mod.rs"]
mod common;
mod every_step;
mod recycling;
