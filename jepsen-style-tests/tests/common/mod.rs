//! What the tests of several folders share.
#![allow(dead_code, reason = "each folder uses a part")]

pub(crate) mod authentication;
pub(crate) mod filter;
pub(crate) mod log_store;
pub(crate) mod panel;
pub(crate) mod rolling;
pub(crate) mod tools;
