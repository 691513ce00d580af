//! Transfers leadership to a follower.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;

use crate::cluster::Cluster;
use crate::status::{FOLLOWER, report_of};

impl Cluster {
    /// Transfers leadership to `wanted`, or else to the most up-to-date follower. Returns true if
    /// this node no longer leads.
    ///
    /// Recovering followers are skipped, because after a refused transfer the leader stays in
    /// office but accepts nothing.
    #[inline(never)]
    pub fn hand_over(&self, wanted: Option<u64>, time_limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(self.transfer_leadership(wanted, time_limit))
    }

    /// Sends no heartbeats for `time`, so that the followers elect a leader if they can.
    ///
    /// This is for a leader whose links are too slow for a transfer. It must not be cancelled.
    #[inline(never)]
    pub fn resign(&self, time: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.raft().runtime_config().heartbeat(false);
            let mut role = self.role_watch();
            let is_replaced = async {
                while self.leading().is_some() {
                    role.changed().await;
                }
            };
            tokio::time::timeout(time, is_replaced).await.ok();
            self.raft().runtime_config().heartbeat(true);
        })
    }

    /// Like [`Cluster::resign`], but sends no entries either. Returns true if another node then leads.
    ///
    /// This is for a leader that still commits, and whose entries would count as heartbeats.
    #[inline(never)]
    pub fn fall_silent(&self, time: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            self.inner.local.outbound.set(true);
            self.resign(time).await;
            self.inner.local.outbound.set(false);
            self.leading().is_none()
        })
    }

    async fn transfer_leadership(&self, wanted: Option<u64>, time_limit: Duration) -> bool {
        let own = self.inner.id;
        let Some(term) = self.leading() else { return true };
        // The successor would deliver at once.
        self.wait_out_earlier_lease().await;
        let mut fresh: Vec<(Option<u64>, u64)> = {
            let data = self.raft().data_metrics();
            let data = data.borrow_watched();
            let voters: BTreeSet<u64> = self.raft().voter_ids().collect();
            let fresh =
                data.replication.iter().flatten().filter(|(id, _)| **id != own && voters.contains(id));
            let fresh = fresh.filter(|(id, _)| wanted.is_none_or(|wanted| wanted == **id));
            fresh.map(|(id, at)| (at.as_ref().map(|at| at.index()), *id)).collect()
        };
        let target = loop {
            fresh.sort_unstable();
            let Some((_, id)) = fresh.pop() else { return false };
            let Some(peer) = self.peer(id) else { continue };
            if report_of(&peer).await.is_some_and(|report| report.role == FOLLOWER) {
                break id;
            }
        };
        // Leadership may have changed during the requests.
        if self.leading() != Some(term) {
            return self.leading().is_none();
        }
        // The lease ends for the whole term, because the request may arrive arbitrarily late.
        self.inner.handed_over.fetch_max(term.0, Ordering::SeqCst);
        if self.raft().trigger().transfer_leader(target).await.is_err() {
            return false;
        }
        let mut metrics = self.raft().server_metrics();
        let other_leads = async {
            while metrics.borrow_watched().current_leader.is_none_or(|l| l == own) {
                // The target may lose its election to this node.
                if self.leading() > Some(term) {
                    return false;
                }
                if metrics.changed().await.is_err() {
                    break;
                }
            }
            true
        };
        tokio::time::timeout(time_limit, other_leads).await.unwrap_or(false)
    }
}
