//! The admin port: transport and JSON for [`crate::operations`].
//!
//! | file | content |
//! | --- | --- |
//! | `api` | the requests and answer lines on the wire |
//! | `reason` | the code of a failed request |
//! | `answers`, `calls` | the type of each answer, and the request that it belongs to |
//! | `server`, `client` | the two ends of the connection |
//! | `policy` | the requests that only read; the role that a change needs, and its wording in the audit log |
//! | `renewal_server` | the port of a node that waits for a new certificate |
//! | `dispatch` | from a request to its operation |
//! | `audit`, `backup`, `config`, `customer`, `drill`, `logs`, `model`, `node`, `panel`, `pki`, `quarantine`, `sending`, `trace` | the requests of one topic |
//! | `items` | the channel from an operation to the connection |
//! | `route_fallback` | `route set` under a leader of an older version |
//! | `trace_client` | gathering a trace from all nodes |
//! | `metrics` | the text for Prometheus |

pub mod answers;
pub mod api;
pub mod audit;
pub mod backup;
pub mod calls;
pub mod client;
pub mod config;
pub mod customer;
mod dispatch;
pub mod drill;
pub mod fleet;
mod forward;
pub mod forwarded;
mod items;
pub mod logs;
pub mod metrics;
pub mod model;
pub mod node;
mod panel;
pub mod pki;
mod policy;
pub mod quarantine;
pub mod reason;
pub mod renewal_server;
pub mod route_fallback;
pub mod sending;
pub mod server;
pub mod trace;
pub mod trace_client;
