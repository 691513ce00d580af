//! The handles that all parts of delivery share. State belongs to the parts themselves.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::future::BoxFuture;
use holdfast_cluster::Cluster;
use holdfast_core::queue::Queue;

use super::config::DeliveryConfig;
use super::host::candidate::{Hosts, ResolveError};
use super::host::guard::Guard;
use super::host::next_hop::NextHop;
use super::host::own_addresses::OwnAddresses;
use crate::clock;
use crate::counters::Counters;
use crate::maillog::MailLog;
use crate::reloadable::Reloadable;

/// The node, as delivery sees it.
pub(crate) struct DeliveryContext {
    pub(crate) cluster: Cluster,
    pub(crate) queue: Arc<Mutex<Queue>>,
    pub(crate) log: Arc<MailLog>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) config: Reloadable<DeliveryConfig>,
    pub(crate) started: Instant,
    pub(crate) own_addresses: OwnAddresses,
}

impl DeliveryContext {
    /// Returns the guard, with the present addresses of all members.
    pub(crate) async fn guard(&self) -> Guard {
        let config = self.config.get();
        let own = self
            .own_addresses
            .of(&self.cluster.members(), &config.own_names, config.resolver.dns_and_tls().0)
            .await;
        config.guard.clone().with_own(&own)
    }

    /// Resolves `next_hop` to the addresses to dial. Every connection and check begins here.
    pub(crate) fn hosts<'a>(&'a self, next_hop: &'a NextHop) -> BoxFuture<'a, Result<Hosts, ResolveError>> {
        Box::pin(async move {
            let guard = if next_hop.guarded { Some(self.guard().await) } else { None };
            self.config.get().resolver.hosts(next_hop, guard.as_ref()).await
        })
    }

    /// Returns the scheduler's time: monotonic milliseconds since `started`.
    pub(crate) fn now_ms(&self) -> u64 {
        clock::now().duration_since(self.started).as_millis() as u64
    }
}
