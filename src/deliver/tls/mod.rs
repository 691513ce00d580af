//! Outbound TLS: requirements, DANE, MTA-STS and reports.

pub mod client;
pub(crate) mod dane;
pub(crate) mod https;
pub mod mta_sts;
pub mod report;
pub mod report_sender;
pub mod requirement;
pub mod sts_cache;
