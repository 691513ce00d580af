//! Operators' access: `api` is what is said over the wire, `server` answers on a node, `client` asks from the command line,
//! `metrics` is what a monitoring system reads, `facts` what the node file says,
//! `members` changes who belongs to the cluster, `drain` takes a node out of service for a while, `mailboxes` the lists of recipients, `check` tries where a domain's mail goes.

pub mod api;
pub mod client;
mod json;
pub mod metrics;
pub mod server;
