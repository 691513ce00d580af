//! The handles that all parts of delivery share. State belongs to the parts themselves.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::future::BoxFuture;
use holdfast_base::clock;
use holdfast_base::own_hosts::OwnHosts;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cluster::Cluster;
use holdfast_core::queue::Queue;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::MailLog;
use holdfast_fleet::settings::SharedSettings;
use holdfast_tenancy::tls_memory::TlsHost;

use super::client::connection::Tunnel;
use super::client::refusal::Repeated;
use super::config::DeliveryConfig;
use super::diagnostic::{Diagnostic, EnhancedStatus};
use super::host::candidate::{Hosts, ResolveError};
use super::host::elsewhere::here_or_there;
use super::host::family::FamilyRefusals;
use super::host::guard::Guard;
use super::host::next_hop::{HostSource, NextHop};
use super::host::own_addresses::{OwnAddresses, with_published};
use super::host::selection::put_self_in_place;

/// The node, as delivery sees it.
pub(crate) struct DeliveryContext {
    pub(crate) cluster: Cluster,
    pub(crate) queue: Arc<Mutex<Queue>>,
    pub(crate) shared_settings: Arc<SharedSettings>,
    pub(crate) log: Arc<MailLog>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) config: Reloadable<DeliveryConfig>,
    pub(crate) started: Instant,
    pub(crate) own_addresses: OwnAddresses,
    pub(crate) own_hosts: Arc<OwnHosts>,
    pub(crate) families: FamilyRefusals,
    pub(crate) repeated: Repeated,
}

impl DeliveryContext {
    /// Returns the guard, with the present addresses of all members.
    pub(crate) async fn guard(&self) -> Guard {
        let config = self.config.get();
        let others = self.own_hosts.other_clusters();
        let names = Vec::from_iter(config.own_names.iter().cloned().chain(others.names));
        let mut own =
            self.own_addresses.of(&self.cluster.members(), &names, config.resolver.dns_and_tls().0).await;
        own.extend(others.addresses);
        config.guard.clone().with_own(&own)
    }

    /// Resolves `next_hop` to the addresses to dial. Every connection and check begins here.
    ///
    /// The hosts must be dialed through the same `tunnel`, because they may be its datacenter's answer.
    pub(crate) fn hosts<'a>(
        &'a self,
        next_hop: &'a NextHop,
        tunnel: Option<&'a Tunnel>,
    ) -> BoxFuture<'a, Result<Hosts, ResolveError>> {
        Box::pin(async move {
            let config = self.config.get();
            if next_hop.client_certificate && config.tls_with_certificate.is_none() {
                let why = "the route needs a client certificate: set [delivery] client_cert and client_key";
                return Err(ResolveError::Temporary(Diagnostic::local(EnhancedStatus::LOGIN_FAILED, why)));
            }
            let here = self.resolve(next_hop);
            let mut found = match tunnel {
                Some(tunnel) => here_or_there(here, (tunnel.resolve)(next_hop.clone())).await?,
                None => here.await?,
            };
            for host in found.hosts.iter_mut().filter(|host| host.is_of_route) {
                host.has_done_tls =
                    TlsHost::new(&host.name, host.address.port()).is_known(&lock(&self.queue));
            }
            let has_choice = found.hosts.iter().any(|host| host.name != found.hosts[0].name);
            if matches!(next_hop.source, HostSource::Mx(_))
                && !next_hop.may_be_self
                && (has_choice || !found.rejected.is_empty())
            {
                found.mark_own(&with_published(self.own_hosts.all(), config.resolver.dns_and_tls().0).await);
                put_self_in_place(&mut found.hosts);
            }
            Ok(found)
        })
    }

    /// Resolves `next_hop` with this node's name servers and guard.
    pub(crate) fn resolve<'a>(&'a self, next_hop: &'a NextHop) -> BoxFuture<'a, Result<Hosts, ResolveError>> {
        Box::pin(async move {
            let guard = if next_hop.guarded {
                Some(self.guard().await.admitting_own(next_hop.may_be_self))
            } else {
                None
            };
            self.config.get().resolver.hosts(next_hop, guard.as_ref()).await
        })
    }

    /// Returns the scheduler's time: monotonic milliseconds since `started`.
    pub(crate) fn now_ms(&self) -> u64 {
        clock::now().duration_since(self.started).as_millis() as u64
    }
}
