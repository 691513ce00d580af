//! A fleet of two or three real clusters, made by the product's own commands, and its faults.
//!
//! ```text
//! let mut fleet = Fleet::start(&["la", "lv"]);
//! fleet.route("test.example", customer.address());
//! let sent = fleet.send("la", "first", &["ann"], 2_000);
//! fleet.burn("la");
//! fleet.take_over("lv", "la");
//! fleet.wait_drained();
//! ```
//!
//! | file | content |
//! | --- | --- |
//! | `setup`, `datacenters` | what a fleet is made of; its clusters and the operator's commands |
//! | `faults` | what befalls a datacenter or a link |
//! | `trial`, `nemesis` | a fleet under load with its history; the faults of a run, each with its runbook |
//! | `measure` | the figures of a fleet, each beside its target |

mod datacenters;
mod faults;
pub mod measure;
pub mod nemesis;
mod setup;
pub mod trial;

pub use datacenters::{Fleet, PATIENCE};
pub use setup::Setup;
