//! Outbound TLS: requirements, DANE, MTA-STS and reports.
//!
//! | file | responsibility |
//! | --- | --- |
//! | `requirement.rs` | decides which TLS a host must provide |
//! | `client.rs` | TLS configurations and certificate checks |
//! | `listed.rs` | trusts the hosts' own certificates in `[delivery] ca` |
//! | `dane.rs` | matches certificates against TLSA records |
//! | `mta_sts.rs`, `sts_cache.rs` | parse, fetch and cache MTA-STS policies |
//! | `report.rs`, `report_counts.rs`, `report_sender.rs` | format, count and send TLS reports |
//! | `https.rs` | HTTPS requests for policies and reports |

pub mod client;
pub mod dane;
pub mod https;
mod listed;
pub mod mta_sts;
pub mod report;
pub mod report_counts;
pub mod report_sender;
pub mod requirement;
pub mod sts_cache;
