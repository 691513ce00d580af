//! The simulations that take long.
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod cost;
mod fleet;
mod handoffs;
mod matrix;
mod models;
mod outgoing;
mod random_faults;
mod restores;
mod schedules;
