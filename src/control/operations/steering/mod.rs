//! Steering of senders: the listed addresses, their records in DNS, and the measured availability.
//!
//! It runs only with `[fleet] probe` or `[fleet.dns]`, and no message waits for it. Nothing of it
//! is in the log: leaders exchange notes, and one of them decides for all (decision 13).
//!
//! | file | content |
//! | --- | --- |
//! | `listing` | the choice of addresses and keys |
//! | `availability` | the record of available intervals |
//! | `note` | what nodes and leaders tell each other |
//! | `outlook` | the fleet as its notes show it: who decides, probes, clocks, faults |
//! | `state` | a node's memory of all that, and its file |
//! | `task` | the turn that each node takes every second |
//! | `probe`, `publish` | a leader's probes; its updates of name servers |

pub mod availability;
mod listing;
pub mod note;
pub mod outlook;
mod probe;
mod publish;
mod state;
mod task;

pub use state::Steering;
