//! The admin port: transport and JSON for [`crate::operations`].
//!
//! | file | content |
//! | --- | --- |
//! | `api` | the requests and answer lines on the wire |
//! | `server`, `client` | the two ends of the connection |
//! | `dispatch` | from a request to its operation |
//! | `json` | from an operation's result to JSON |
//! | `route_fallback` | `route set` under a leader of an older version |
//! | `metrics` | the text for Prometheus |

pub mod api;
pub mod client;
mod dispatch;
mod json;
pub mod metrics;
pub mod route_fallback;
pub mod server;
