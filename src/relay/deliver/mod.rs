//! Outbound delivery. Only the Raft leader delivers.
//!
//! | question | answer |
//! | --- | --- |
//! | How does a node find out that it may deliver? | `wait_for_permit` in `leadership.rs` |
//! | How does a destination's concurrency grow? | `reached` in `schedule/destination.rs` |
//! | Which transactions count for or against that? | `Worker::update_destination` in `worker/` |
//! | When is a destination paused? | `client/throttling.rs`, then `schedule/throttle.rs` |
//! | Which host gets the mail? | `host/next_hop.rs`, then `Connector::connect` in `connector.rs` |
//! | What does a reply mean for a recipient? | the table in `client/reply_policy.rs` |
//! | When is a deferred recipient retried? | `Worker::retry_pause_ms` in `worker/` |
//! | When does the sender get a DSN? | `dsn_action` in `results/record.rs` |
//!
//! The parts call only downwards in this table, except that `leadership.rs` stores next hops.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `engine.rs` | builds the parts; the interface to the rest of the node |
//! | `webhook.rs` | calls a customer's webhook, or another URL that it has named |
//! | `callout/` | asks a domain's server about a recipient, on any node |
//! | `shape.rs` | what waits for whom, and why |
//! | `leader_loop.rs` | one term's loop: follows the queue, starts workers, advances cluster time |
//! | `route_shares.rs` | this cluster's part of the routes' limits |
//! | `worker/` | one connection and the jobs sent over it |
//! | `leader_actions/` | results without an attempt: expiry, delay DSNs, operator commands |
//! | `connector.rs` | connects to the first usable host of a destination |
//! | `hand_over.rs` | the hand-offs that are open when leadership moves |
//! | `job_board.rs` | turns queued messages into jobs; claims and releases recipients |
//! | `results/` | mail log lines, DSNs, settlement |
//! | `context.rs`, `config.rs` | the handles and settings that all parts read |
//! | `client/`, `host/`, `tls/` | the SMTP client, host lookup, TLS policy |
//! | `leadership.rs`, `job_signal.rs` | the permit to deliver; the state of one term |
//! | `in_flight.rs` | open transactions; the bound on hand-offs without a committed result |
//! | `pulse.rs`, `reach.rs` | evidence of progress; destinations that only other nodes reach |
//! | `late_denials.rs` | the ways on which a host has denied us after RCPT |
//! | `attempt.rs`, `diagnostic.rs` | an attempt's results, with typed reply and status codes |
//!
//! `tls/report_sender.rs` is a separate task above the engine.

mod attempt;
pub mod callout;
pub mod client;
pub mod config;
mod connector;
mod context;
pub mod diagnostic;
pub mod engine;
mod hand_over;
pub mod host;
mod in_flight;
mod job_board;
mod job_signal;
pub mod late_denials;
pub mod leader_actions;
mod leader_loop;
mod leadership;
pub mod pulse;
pub mod reach;
pub(crate) mod results;
mod route_shares;
pub mod shape;
pub mod tls;
mod webhook;
mod worker;
