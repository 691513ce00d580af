//! HTTP/1.1 outside the panel: one client, and one responder for health checks and metrics.

pub mod client;
pub mod responder;
