//! Judges a running cluster from outside: real processes, real disks, real sockets. No product crate is linked, so a wrong
//! belief of the product's cannot be shared by its tests.
//!
//! `run` is a whole run of the command, `nemesis` what it breaks, `workload` what senders do, `verdict` and `report` what comes of it.
//! `nodes` runs the cluster, `sender` is a strict client, `customer` a scripted destination; `history` is what happened and
//! `checkers` what it means. A test breaks something and asks the checkers. `fleet` does the same for several datacenters.

pub mod bench;
pub mod checkers;
pub mod fleet;
pub mod folder;
pub mod kept;
pub mod machines;
pub mod panel;
pub mod peers;
pub mod random;
pub mod run;
pub mod scratch;
pub mod service;
mod tls;
pub mod tools;
