//! Holdfast: a mail relay whose queue is a replicated log.
//!
//! A message is acknowledged only when it is on stable storage on at least two nodes that share neither power nor network, and
//! erased from every node once its destination has taken it. `docs/architecture.md` has the map; the order of the modules
//! here is the order in which they may know each other: smtp, dns, queue, schedule, receive, deliver, admin, node.

pub mod admin;
pub mod cli;
pub mod clock;
pub mod config;
pub mod deliver;
pub mod demo;
mod dns;
pub mod maillog;
pub mod node;
pub mod operations;
pub mod queue;
pub mod receive;
pub mod reloadable;
pub mod schedule;
pub mod smtp;
mod sync;
pub mod tls;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tidy;
