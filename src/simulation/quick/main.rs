//! Fuzzing, the checks of the tree, and short simulations.
#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod fleet;
mod fuzz;
mod matrix;
mod panics;
mod quarantine;
mod reference;
mod succession;
mod tidy;
