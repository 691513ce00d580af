//! The tests of real node processes that need a second build, or that measure.

#[path = "../common/mod.rs"]
mod common;

mod benchmarks;
mod replay;
mod rolling_upgrade;
