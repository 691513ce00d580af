//! The storage crate's model test, built with small limits and ordinary threads.
#![cfg(not(feature = "shuttle"))]

#[path = "../../tests/common/mod.rs"]
mod common;
#[path = "../../tests/quick/model.rs"]
mod model;
