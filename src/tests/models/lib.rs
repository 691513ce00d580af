//! The product's queue, built from the same sources but optimised: the models visit millions of
//! states, and the test build of `holdfast` is not optimised.
#![cfg(not(test))]
#![allow(dead_code, reason = "the rest of the product uses it")]

#[path = "../../queue/mod.rs"]
pub mod queue;
#[path = "../../smtp/mod.rs"]
pub mod smtp;
