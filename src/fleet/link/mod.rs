//! The link between the clusters of a fleet: calls over mutual TLS 1.3, on a port of its own.
//!
//! Each side checks the other against that cluster's authorities in the roster, at the start and
//! every second. A node has one connection for each node and [`Service`], with many calls on it.
//! The link repeats no call. A call that fails or times out may still have been carried out.
//!
//! | file | content |
//! | --- | --- |
//! | `vocabulary` | services, callers, handlers and errors |
//! | `frame`, `hello` | the bytes on a connection; its first exchange |
//! | `trust` | this node's identity, and who is admitted |
//! | `outbox`, `wire` | frames that wait; reading, writing and heartbeats |
//! | `client`, `server` | the two ends of a connection |
//! | `endpoint` | [`Link`], and its settings |

mod client;
mod endpoint;
pub mod frame;
mod hello;
mod outbox;
mod server;
#[cfg(test)]
mod tests;
mod trust;
mod vocabulary;
mod wire;

pub use endpoint::{Link, LinkSettings};
pub use frame::PAYLOAD_BYTES_MAX;
pub use vocabulary::{Caller, Handler, LinkError, Service};
