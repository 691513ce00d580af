//! Removes the route of a drill whose command has fallen silent, and the mail of ended drills.
//!
//! The route goes first, so a drill that still has its route has had no mail removed. Every node
//! watches for leftover mail, because the leader may change before all of it is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::{Command, MessageId, drill_domain};
use holdfast_relay::deliver::leader_actions::operator::Actor;

use crate::operations::context::Operations;
use crate::operations::error::OperationError;

const TICK: Duration = Duration::from_secs(1);
/// Ticks of leading without a poll, after which a drill is abandoned.
const SILENT_TICKS_MAX: u32 = 6;
/// Scans that must find nothing, because a message may still be arriving when its drill ends.
const EMPTY_SCANS: u32 = 10;
const PAGE_MESSAGES: usize = 500;

impl Operations {
    /// Cleans up after drills for as long as the node runs.
    pub(crate) async fn clean_up_drills(self: Arc<Self>, job: BackgroundJob) {
        let mut silent_ticks = 0;
        let mut scans_left = 0;
        let mut since = ClusterTime(0);
        loop {
            job.rest(TICK).await;
            let is_heard = self.drill.is_heard.swap(false, Ordering::Relaxed);
            let route = self.drill_routes().pop();
            let term = job.leading();
            silent_ticks = if is_heard || route.is_none() || term.is_none() { 0 } else { silent_ticks + 1 };
            if let Some((domain, began)) = route {
                since = if scans_left > 0 { since.min(began) } else { began };
                scans_left = EMPTY_SCANS;
                let Some(term) = term.filter(|_| silent_ticks >= SILENT_TICKS_MAX) else { continue };
                if self.remove_drill_route(&domain, Fence::Term(term)).await.is_err() {
                    continue;
                }
                silent_ticks = 0;
                tracing::warn!("drill: its command is silent; removed the route of {domain}");
            }
            if scans_left == 0 {
                self.drill.adopted_before.store(self.adopted(), Ordering::Relaxed);
                continue;
            }
            if self.drill_mail(since).await.is_ok_and(|mail| mail.is_empty()) {
                scans_left -= 1;
            } else if term.is_some()
                && let Err(error) = self.remove_drill_mail(since, &Actor::new("drill")).await
            {
                tracing::warn!("drill: its mail is not removed yet: {error}");
            }
        }
    }

    /// Returns the domain and the start of each drill that has a route.
    pub(super) fn drill_routes(&self) -> Vec<(String, ClusterTime)> {
        lock(&self.queue).route_summary().drills.clone()
    }

    pub(super) async fn remove_drill_route(&self, domain: &str, fence: Fence) -> Result<(), OperationError> {
        let command = Command::Route { domain: domain.into(), change: RouteChange::Remove, only_if: None };
        self.propose(command, fence).await.map(drop)
    }

    /// Removes the recipients of ended drills from messages that arrived from `since` on.
    pub(super) async fn remove_drill_mail(
        &self,
        since: ClusterTime,
        by: &Actor,
    ) -> Result<usize, OperationError> {
        let mut removed = 0;
        for (domain, ids) in self.drill_mail(since).await? {
            if !lock(&self.queue).routes().contains_key(&domain) {
                removed += self.delivery.remove(&ids, Some(&domain), by).await?.messages;
            }
        }
        Ok(removed)
    }

    fn adopted(&self) -> u64 {
        lock(&self.queue).ledger().map_or(0, |ledger| ledger.adopted)
    }

    /// Returns the waiting drill messages that arrived from `since` on, by domain.
    pub(super) async fn drill_mail(
        &self,
        since: ClusterTime,
    ) -> Result<BTreeMap<String, Vec<MessageId>>, OperationError> {
        let mut found: BTreeMap<String, Vec<MessageId>> = BTreeMap::new();
        // The id of an adopted message has the time of another cluster.
        let has_adopted = self.adopted() > self.drill.adopted_before.load(Ordering::Relaxed);
        let mut after = MessageId::new(if has_adopted { ClusterTime(0) } else { since }, 0, 0, 0);
        loop {
            let page = lock(&self.queue).page(Some(after), PAGE_MESSAGES);
            let Some(last) = page.last else { return Ok(found) };
            after = last;
            let messages = holdfast_cluster::blocking(|| page.read()).await;
            let messages =
                messages.map_err(|_| OperationError::Incomplete("the queue cannot be read".into()))?;
            for message in &messages {
                let domains =
                    message.pending().map(|n| message.envelope.recipients[n as usize].address.domain());
                for domain in domains.filter(|domain| drill_domain::is_reserved(domain)) {
                    found.entry(domain.into()).or_default().push(message.id);
                }
            }
        }
    }
}
