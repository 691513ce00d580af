//! A fleet of real clusters, made by the product's own commands, and its faults.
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
//! | `public` | public addresses, those that are listed, and availability |
//! | `zone`, `strangers` | its name servers and a resolver; Postfix and Exim, which send by them |
//! | `trial`, `nemesis` | a fleet under load with its history; the faults of a run, each with its runbook |
//! | `measure`, `scaling` | the figures of a fleet, each beside its target; those of more and more cells |

mod datacenters;
mod faults;
pub mod measure;
pub mod nemesis;
mod public;
mod scaling;
mod setup;
pub mod strangers;
pub mod trial;
pub mod zone;

pub use datacenters::{Fleet, polled};
pub use public::{Addresses, Availability, Gap};
pub use setup::{Setup, place};
