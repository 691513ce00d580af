//! A node's part in failover drills. The operator's side is `src/tools/drill`.
//!
//! | file | content |
//! | --- | --- |
//! | `state` | the node's unreplicated state, and the kinds of fault |
//! | `session` | beginning, keeping and ending a drill; ordering a fault |
//! | `cleanup` | removing the route and the mail of an abandoned drill |
//! | `inspect` | the facts that a drill reads from a node |
//! | `mail` | what happened to customers' mail, by the trace journal |
//! | `fleet` | the fitness of a fleet, and the takeover of a crashed datacenter |
//! | `record` | the verdicts of the last drills |
//! | `search` | the search for readable bodies in a data directory |

mod cleanup;
pub mod fleet;
pub mod inspect;
pub mod mail;
pub mod record;
pub mod search;
mod session;
pub mod state;
