//! Begins and ends a drill, and passes its faults on.
//!
//! A drill's route is also its lock: the leader creates one only while there is no other.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
use holdfast_core::queue::{Command, drill_domain};
use tokio::sync::oneshot;

use super::state::{FaultAction, FaultOrder};
use crate::operations::audit_recorder::Act;
use crate::operations::context::Operations;
use crate::operations::error::OperationError;

/// Time for a node to get a current view of the route table.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

impl Operations {
    /// Begins a drill by routing its domain to `sink`.
    ///
    /// # Errors
    /// If this node does not lead, or another drill runs.
    pub async fn begin_drill(&self, secret: &str, sink: SocketAddr) -> Result<(), OperationError> {
        let _turn = self.route_set_lock.lock().await;
        let fence = self.leader_fence().await?;
        if lock(&self.queue).ledger().is_none() {
            return Err(OperationError::LevelTooLow("drills"));
        }
        self.require_no_drill()?;
        let hosts = vec![(sink.ip().to_string(), sink.port())];
        let change =
            RouteChange::Set(DomainSettings { hosts, tls: TlsPolicy::None, ..DomainSettings::default() });
        let command = Command::Route { domain: drill_domain::domain(secret), change, only_if: None };
        self.propose(command, fence).await.map(drop)
    }

    /// Removes the route and the mail of drill `id`, or of all drills. Returns the number of
    /// routes and of messages.
    ///
    /// # Errors
    /// If this node does not lead, or a change cannot be committed.
    pub async fn end_drill(&self, id: Option<&str>, act: &Act) -> Result<(usize, usize), OperationError> {
        let fence = self.leader_fence().await?;
        let mut routes = self.drill_routes();
        routes.retain(|(domain, _)| id.is_none() || domain.strip_suffix(drill_domain::SUFFIX) == id);
        for (domain, _) in &routes {
            self.remove_drill_route(domain, fence).await?;
        }
        let removed = match (id, routes.first()) {
            (None, _) => self.remove_drill_mail(ClusterTime(0), &act.actor).await?,
            (Some(_), Some((_, since))) => self.remove_drill_mail(*since, &act.actor).await?,
            (Some(_), None) => 0,
        };
        Ok((routes.len(), removed))
    }

    /// Checks or arms a fault of this node.
    ///
    /// # Errors
    /// If `secret` is not the running drill's, or the node file or the cluster's state forbids it.
    pub async fn order_fault(&self, secret: &str, action: FaultAction) -> Result<(), OperationError> {
        let id = self.cluster.id();
        let refuse = |why: String| OperationError::Refused(format!("node {id} {why}"));
        self.catch_up(clock::after(READ_TIMEOUT)).await?;
        let sink = self.drill_sink(secret).ok_or_else(|| refuse("knows no such drill".into()))?;
        match action {
            // Every drill begins with this check, on every node.
            FaultAction::Check(_) => self.delivery.reset_connections_peak(),
            FaultAction::Arm(..) => {
                let spared = self.cluster.can_do_without(&BTreeSet::from([id])).await;
                spared.map_err(|why| refuse(format!("is needed: without it {why}")))?;
            }
        }
        let (answer, answered) = oneshot::channel();
        let order = FaultOrder { action, sink, mailbox: drill_domain::mailbox(secret), answer };
        let busy = || refuse("still has the fault of another drill: wait ten seconds".into());
        self.drill.orders.try_send(order).map_err(|_| busy())?;
        let answer = tokio::time::timeout(READ_TIMEOUT, answered).await.ok().and_then(Result::ok);
        answer.ok_or_else(busy)?.map_err(refuse)
    }

    pub(super) async fn leader_fence(&self) -> Result<Fence, OperationError> {
        self.require_leader()?;
        self.catch_up(clock::after(READ_TIMEOUT)).await?.ok_or(OperationError::NotLeader)
    }

    pub(crate) fn require_no_drill(&self) -> Result<(), OperationError> {
        let Some((domain, since)) = self.drill_routes().pop() else { return Ok(()) };
        let age_s = lock(&self.queue).now().0.saturating_sub(since.0) / 1000;
        Err(OperationError::Refused(format!(
            "another drill has been running for {age_s} s ({domain}): wait for it, or end it with \
             `holdfast drill clean`"
        )))
    }

    /// Returns the sink's address if `secret` is that of the running drill.
    pub(super) fn drill_sink(&self, secret: &str) -> Option<SocketAddr> {
        let domain = drill_domain::domain(secret);
        let queue = lock(&self.queue);
        let (host, port) = queue.routes().get(&domain)?.route.as_ref()?.hosts.first()?;
        Some(SocketAddr::new(host.parse().ok()?, *port))
    }
}
