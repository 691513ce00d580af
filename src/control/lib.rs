//! Everything that operators and customers can ask of a running node, and who may ask it.
//!
//! This crate must not know the command line, how a node starts or stops, or the program's commit.
//! No message passes through it on its way from a sender to a destination.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! directory   the child process that reads a customer's directory
//! operations  operator actions as typed functions
//! customers   all that the panel and its API do, with its authorisation
//! admin       the operators' port
//! ```

pub mod admin;
pub mod customers;
pub mod directory;
pub mod operations;
