//! Tells whether this leader holds its [`Lease`] and still reaches a quorum.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use holdfast_storage::Term;
use openraft::async_runtime::WatchReceiver;

use crate::clock;
use crate::cluster::Cluster;
use crate::lease::{self, FinalDotPermit, Lease};
use crate::raft::types::StoredMembership;

/// Interval at which a cut-off leader checks for the end of its isolation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Proof that this node may deliver now: see [`Lease`].
    pub fn permit(&self) -> Option<FinalDotPermit> {
        let term = self.leading()?;
        let own = self.inner.id;
        let membership = self.newest_membership();
        let configs = membership.membership().get_joint_config();
        let own_promise = self.own_promise();
        let quorum_heard = {
            let contact = self.inner.local.contact();
            lease::quorum_time(configs, own, clock::now(), |id| contact.promised(id, term).min(own_promise))
        };
        let lease = Lease {
            leads: Some(term),
            applied: self.applied_term(),
            handed_over: Term(self.inner.handed_over.load(Ordering::SeqCst)),
            votes: configs.iter().any(|voters| voters.contains(&own)),
            quorum_heard,
            earlier_lease_end: self.earlier_lease_end(),
            promise: self.inner.lease_duration,
        };
        lease.permit(clock::now())
    }

    /// Returns the start of this leader's own promise not to vote, which caps the lease.
    ///
    /// This time proves nothing about followers: openraft also counts an unanswered request that
    /// ends at the same entry as an answered one.
    fn own_promise(&self) -> Option<Instant> {
        let data = self.raft().data_metrics();
        let since = data.borrow_watched().last_quorum_acked?;
        // The clock is read first, so a delay between the two readings only shortens the lease.
        let now = clock::now();
        now.checked_sub(openraft::Instant::elapsed(&*since))
    }

    /// Returns the time until which another leader may have a lease, after an early election.
    pub(crate) fn earlier_lease_end(&self) -> Option<Instant> {
        Some(self.inner.local.contact().promise_broken()? + self.inner.lease_duration)
    }

    /// Waits until this node, if it was elected early, may act as the only leader.
    pub async fn wait_out_earlier_lease(&self) {
        if let Some(end) =
            self.earlier_lease_end().filter(|end| clock::now() < *end && self.leading().is_some())
        {
            tokio::time::sleep_until(end.into()).await;
        }
    }

    pub(crate) fn newest_membership(&self) -> Arc<StoredMembership> {
        self.raft().server_metrics().borrow_watched().membership_config.clone()
    }

    /// Time since this node heard a leader or was followed by a majority. Start-up counts as
    /// contact.
    pub fn quorum_age(&self) -> Duration {
        let membership = self.newest_membership();
        let now = clock::now();
        let configs = membership.membership().get_joint_config();
        now.saturating_duration_since(self.inner.local.contact().quorum_known(self.inner.id, configs, now))
    }

    /// True if Raft has this node as leader, but no quorum has answered for the length of a lease.
    /// Another node may lead by now, so reports must not call this one the leader.
    pub fn is_cut_off(&self) -> bool {
        self.leading().is_some() && self.quorum_age() >= lease::length(self.inner.lease_duration)
    }
}

/// Logs when this node is cut off as leader, and how that ends.
pub(crate) async fn log_isolation(cluster: Cluster) {
    let length = lease::length(cluster.inner.lease_duration);
    let mut role = cluster.role_watch();
    loop {
        while cluster.leading().is_none() {
            role.changed().await;
        }
        tokio::time::sleep(length.saturating_sub(cluster.quorum_age())).await;
        let Some(term) = cluster.leading().filter(|_| cluster.is_cut_off()) else { continue };
        tracing::warn!(
            term = term.0,
            lease_ms = length.as_millis(),
            "no quorum answered within the lease: this node no longer leads, delivers or takes mail"
        );
        while cluster.is_cut_off() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        match cluster.leading() {
            Some(term) => tracing::info!(term = term.0, "a quorum answers again: this node leads"),
            None => tracing::info!("a peer reported a newer term: this node follows"),
        }
    }
}
