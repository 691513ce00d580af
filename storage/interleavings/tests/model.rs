//! The storage crate's model test, built with small limits and ordinary threads.
#![cfg(not(feature = "shuttle"))]

#[path = "../../tests/storage/common.rs"]
mod common;
#[path = "../../tests/storage/model.rs"]
mod model;
