//! `holdfast bench`: a load generator and a sink for any SMTP server.
//!
//! | file | content |
//! | --- | --- |
//! | `load` | the clients, in a closed or an open loop |
//! | `sink` | a destination that counts and discards |
//! | `mail` | the messages, which carry the time of their sending |
//! | `latency` | histograms of durations |

pub mod latency;
pub mod load;
mod mail;
pub mod sink;
