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

pub mod admission;
pub mod client_rates;
pub(crate) mod pace;
pub(crate) mod partial_quota;
pub mod rate_limiter;
pub(crate) mod receive_memory;
pub mod sessions;
