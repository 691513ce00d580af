//! The configuration of delivery, which a reload replaces as a whole.

use std::time::Duration;

use super::client::connection::Dialer;
use super::host::next_hop::Lifetimes;
use super::host::resolve::HostResolver;
use crate::config::EightBit;
use crate::queue::retry::Backoff;
use crate::schedule::ConnectionLimits;

/// The settings, with the dialer and resolver built from the node file.
pub struct DeliveryConfig {
    /// Opens connections.
    pub dialer: Dialer,
    /// Finds hosts.
    pub resolver: HostResolver,
    /// Names, times and limits.
    pub settings: DeliverySettings,
}

/// Names, times and limits of delivery.
#[derive(Clone, Debug)]
pub struct DeliverySettings {
    /// This relay's name in DSNs and TLS reports.
    pub hostname: String,
    /// The postmaster's address, also the contact in TLS reports.
    pub postmaster: String,
    /// True if TLS reports go to the domains that ask for them.
    pub tls_reports: bool,
    /// Age at which a connection is closed, even if more mail waits.
    pub connection_age_max: Duration,
    /// Treatment of 8-bit content for a host without 8BITMIME.
    pub eight_bit: EightBit,
    /// Treatment of a UTF-8 header for a host without SMTPUTF8, if all addresses are ASCII.
    pub utf8_header: EightBit,
    /// Queue lifetimes, unless the route sets one.
    pub lifetimes: Lifetimes,
    /// Queue length at which new mail is refused.
    pub messages_max: usize,
    /// Limit on queued DSNs that untrusted clients may have caused.
    pub notices_max: usize,
    /// Age of a message at which a requested delay DSN is sent.
    pub delay_notice_ms: u64,
    /// Retry pauses of a deferred message.
    pub retry: Backoff,
    /// Limits on connections.
    pub limits: ConnectionLimits,
}
