//! Limits on what clients may use: sessions, time, rates and memory.
//!
//! | file | limits |
//! | --- | --- |
//! | `admission` | all clients, while the node drains or stops |
//! | `sessions` | concurrent sessions, in total and per client |
//! | `pace` | idle time, and the minimum data rate |
//! | `client_rates` | connections, commands and refusals per minute |
//! | `rate_limiter` | any rate per network, as a leaky bucket (pure) |
//! | `receive_memory` | memory for incoming messages |
//! | `partial_quota` | replicated bytes of unfinished messages |
//!
//! Limits apply to each node. A client is an IPv4 address or an IPv6 /64, and a /48 gets four times
//! as much. The last eighth of the sessions is reserved for `relay_networks` and `exempt_networks`.
//! A quarter of the memory is reserved for them, for users and for `client_keys`.
//!
//! A node is under load while three quarters of its sessions are in use, or of the memory that is
//! open to untrusted clients. It then disconnects those that are idle for 10 s or send less than
//! 16 KiB/s.
//!
//! A client that goes on to four times `max_message_bytes` is disconnected. Only the first 256 KiB
//! of a header are inspected.

pub mod admission;
pub mod client_rates;
pub(crate) mod pace;
pub(crate) mod partial_quota;
pub mod rate_limiter;
pub(crate) mod receive_memory;
pub mod sessions;
