//! Tries the link to each member once a second, and tells which calls fail.
//!
//! A trial has a connection of its own, so that waiting bodies do not make a link seem slow. It
//! must end within a lease, because a slower link could not support this node as leader. It is
//! padded, because a link with a wrong MTU passes small packets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_storage::Bytes;

use crate::cluster::Cluster;
use crate::lease;
use crate::peer::client::Peer;
use crate::peer::frame::PeerRequest;
use crate::sync::lock;

const INTERVAL: Duration = Duration::from_secs(1);
/// More than an Ethernet frame holds. The other side ignores it.
const PADDING: &[u8] = &[0; 1600];

impl Cluster {
    /// Returns the members that did not answer within [`Cluster::trial_limit`], in their last trial or
    /// in any since the last call.
    pub fn take_failed_trials(&self) -> BTreeSet<u64> {
        lock(&self.inner.failed_trials).take()
    }

    /// Returns the time in which a member must answer a trial.
    pub fn trial_limit(&self) -> Duration {
        lease::length(self.inner.lease_duration)
    }

    /// Returns the time for which the connection that carries proposals to member `id` has owed an answer.
    pub fn unanswered_for(&self, id: u64) -> Duration {
        self.peer(id).map_or(Duration::ZERO, |peer| peer.unanswered_for())
    }
}

/// Runs for as long as the node does.
pub(crate) async fn run(cluster: Cluster) {
    let inner = &cluster.inner;
    let mut peers = BTreeMap::<u64, (String, Peer)>::new();
    loop {
        inner.grid.sleep(INTERVAL).await;
        let mut members = cluster.members();
        members.remove(&inner.id);
        peers.retain(|id, (address, _)| members.get(id).is_some_and(|it| it.address == *address));
        for (id, member) in members {
            let connect =
                || (member.address.clone(), Peer::new(inner.local.clone(), id, member.address.clone()));
            peers.entry(id).or_insert_with(connect);
        }
        let limit = cluster.trial_limit();
        let trials = peers.iter().map(|(id, (_, peer))| async move {
            peer.ask(PeerRequest::Members, vec![Bytes::from_static(PADDING)], limit)
                .await
                .is_err()
                .then_some(*id)
        });
        let failed = join_all(trials).await.into_iter().flatten().collect();
        lock(&inner.failed_trials).note(failed);
    }
}
