//! Limits on what clients may use: sessions, rates and memory.

pub mod admission;
pub mod client_rates;
pub(crate) mod partial_quota;
pub mod rate_limiter;
pub(crate) mod receive_memory;
