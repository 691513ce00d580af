//! The configuration of delivery, which a reload replaces as a whole.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::config::EightBit;
use holdfast_base::own_hosts::Identity;
use holdfast_base::sync::lock;
use holdfast_core::queue::retry::Backoff;

use super::client::connection::{Dialer, Tunnel};
use super::client::credentials::HostCredentials;
use super::host::guard::Guard;
use super::host::next_hop::{Lifetimes, NextHop, without_customer};
use super::host::resolve::HostResolver;
use super::late_denials::LateDenials;
use super::tls::client::ClientTls;
use crate::schedule::{ConnectionLimits, DestinationId};
use crate::signing::Signing;

/// The settings, with the dialer and resolver built from the node file.
pub struct DeliveryConfig {
    /// Opens connections.
    pub dialer: Dialer,
    /// Finds hosts.
    pub resolver: HostResolver,
    /// Names, times and limits.
    pub settings: DeliverySettings,
    /// The guard's exceptions, and the addresses in this node's file.
    pub guard: Guard,
    /// Public names of the cluster, whose addresses the guard forbids.
    pub own_names: Vec<String>,
    /// The names and addresses of this node, as its file has them.
    pub identity: Identity,
    /// TLS that presents `[delivery] client_cert`, if that is set.
    pub tls_with_certificate: Option<ClientTls>,
    /// Opens DKIM keys, and signs our own mail.
    pub signing: Signing,
    /// The destinations that are reached through another datacenter.
    pub detours: Mutex<BTreeMap<DestinationId, Tunnel>>,
    /// The denials by which a detour is chosen, beside the checks.
    pub late_denials: Mutex<LateDenials>,
}

impl DeliveryConfig {
    /// Returns the dialer for `next_hop`. A guarded one gets no login and no client certificate, and
    /// shares no hints.
    pub fn dialer_for(&self, next_hop: &NextHop) -> Cow<'_, Dialer> {
        let mut dialer = self.direct_dialer(next_hop);
        if let Some(tunnel) = lock(&self.detours).get(without_customer(&next_hop.destination)) {
            dialer.to_mut().tunnel = Some(tunnel.clone());
        }
        dialer
    }

    /// Returns the dialer for a check. It ignores the hints, because an earlier failure may have been repaired.
    pub fn checking_dialer(&self, next_hop: &NextHop, tunnel: Option<Tunnel>) -> Dialer {
        Dialer { hints: Default::default(), tunnel, ..self.direct_dialer(next_hop).into_owned() }
    }

    fn direct_dialer(&self, next_hop: &NextHop) -> Cow<'_, Dialer> {
        if !next_hop.guarded {
            return match self.tls_with_certificate.as_ref().filter(|_| next_hop.client_certificate) {
                Some(tls) => Cow::Owned(Dialer { tls: tls.clone(), ..self.dialer.clone() }),
                None => Cow::Borrowed(&self.dialer),
            };
        }
        let hints = self.dialer.hints.of_guarded(&next_hop.destination, clock::now());
        let mut dialer = Dialer { credentials: HostCredentials::default(), hints, ..self.dialer.clone() };
        if next_hop.may_be_self {
            // No line of a greeting ends so.
            dialer.cluster_marker = "\n".into();
            dialer.fleet_markers = Default::default();
        }
        Cow::Owned(dialer)
    }
}

/// Names, times and limits of delivery.
#[derive(Clone, Debug)]
pub struct DeliverySettings {
    /// This relay's name in DSNs and TLS reports.
    pub hostname: String,
    /// The source addresses after NAT; empty without NAT.
    pub public_addresses: Vec<std::net::IpAddr>,
    /// The postmaster's address, also the contact in TLS reports.
    pub postmaster: String,
    /// The setting `[queue] postmaster_notice`.
    pub postmaster_notice_ms: u64,
    /// The setting `[quarantine] max_bytes`, which bounds the rejected mail too.
    pub rejected_bytes_max: u64,
    /// The setting `[storage] reserve_bytes`.
    pub reserve_bytes: u64,
    /// True if TLS reports go to the domains that ask for them.
    pub tls_reports: bool,
    /// Age at which a connection is closed, even if more mail waits.
    pub connection_age_max: Duration,
    /// True if an envelope may follow the final dot before it in the same write.
    pub pipeline_messages: bool,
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
