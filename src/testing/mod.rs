//! Tests that need the whole program: the simulation, the fuzzers and the checks of the tree.

mod fuzz;
mod sim;
mod tidy;
