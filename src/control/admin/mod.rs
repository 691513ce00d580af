//! The admin port: transport and JSON for [`crate::operations`].
//!
//! | file | content |
//! | --- | --- |
//! | `operation` | the trait of an operation, and the policy that each must state |
//! | `audit`, `config`, `customer`, `dkim`, `fleet`, `forks`, `mailboxes`, `members`, `node` | the operations of one topic |
//! | `panel`, `quarantine`, `queue`, `routes`, `sending`, `upgrade` | the same |
//! | `backup`, `drill`, `logs`, `model`, `pki`, `trace` | operations that take several steps |
//! | `api`, `requests.txt` | the requests and answer lines on the wire, and their pinned bytes |
//! | `reason` | the code of a failed request |
//! | `answers`, `calls` | the type of each answer, and the request that it belongs to |
//! | `server`, `client` | the two ends of the connection |
//! | `renewal_server` | the port of a node that waits for a new certificate |
//! | `dispatch` | the enforcement of a policy |
//! | `forward`, `forwarded` | the two ends of a request that a replica passes to the primary |
//! | `audit_words` | a request's arguments in the audit log |
//! | `endings` | the life events that a change of routes or lists causes |
//! | `items` | the channel from an operation to the connection |
//! | `route_fallback` | `route set` under a leader of an older version |
//! | `trace_client` | gathering a trace from all nodes |
//! | `metrics` | the text for Prometheus |

pub mod answers;
pub mod api;
pub mod audit;
mod audit_words;
pub mod backup;
pub mod calls;
pub mod client;
pub mod config;
pub mod customer;
mod dispatch;
pub mod dkim;
pub mod drill;
mod endings;
pub mod fleet;
pub mod forks;
mod forward;
pub mod forwarded;
mod items;
pub mod logs;
pub mod mailboxes;
pub mod members;
pub mod metrics;
pub mod model;
pub mod node;
pub mod operation;
pub mod panel;
pub mod pki;
pub mod quarantine;
pub mod queue;
pub mod reason;
pub mod renewal_server;
pub mod route_fallback;
pub mod routes;
pub mod sending;
pub mod server;
pub mod trace;
pub mod trace_client;
pub mod upgrade;
