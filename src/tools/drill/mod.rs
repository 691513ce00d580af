//! Failover drills, on the operator's side. `docs/drills.md` is the runbook.
//!
//! A drill sends numbered mail through all nodes to its own sink, causes a fault, and judges the
//! record. The nodes' side is in `operations::drill` and `node::drill`.
//!
//! | file | content |
//! | --- | --- |
//! | `catalog` | the built-in drills |
//! | `run`, `own` | a built-in drill from start to end; `sink`, `send` and `judge` |
//! | `session`, `link` | pre-flight checks and polling; requests to the nodes |
//! | `faults`, `manual` | causing, confirming and healing a fault; faults that the operator causes |
//! | `step_aside`, `step_aside_verdict` | watching a leader that half works; its judgement |
//! | `fleet`, `alone`, `fleet_verdict` | the loss of a datacenter, with a session in each cluster; its judgement |
//! | `traffic`, `sink` | the drill's clients and its destination |
//! | `history`, `timeline`, `evidence` | the record; its writer; the nodes' final state |
//! | `verdict`, `routes`, `summary` | the judgement; that of the real routes; the result as JSON and text |
//! | `customers`, `failovers` | the count of customers' mail; the failures that excuse a duplicate |
//! | `page`, `plot` | the HTML report |
//! | `timer` | systemd units for regular drills |

mod alone;
pub mod catalog;
mod customers;
mod evidence;
mod failovers;
mod faults;
pub mod fleet;
mod fleet_verdict;
mod history;
mod link;
mod manual;
pub mod own;
pub mod page;
mod plot;
mod routes;
pub mod run;
pub mod session;
mod sink;
mod step_aside;
mod step_aside_verdict;
pub mod summary;
pub mod timeline;
pub mod timer;
pub mod traffic;
pub mod verdict;
