//! Keeps the [`ReadIndex`] current by polling the leader, and offers a read barrier.

use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use holdfast_storage::Term;
use openraft::async_runtime::WatchReceiver;

use crate::clock;
use crate::cluster::Cluster;
use crate::limits::RETRY_PAUSE;
use crate::peer::client::Peer;
use crate::peer::frame::{PeerRequest, PeerResponse, READER_WAITS};
use crate::read_index::ReadIndex;
use crate::sync::lock;

/// Interval between a follower's requests.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The interval until the state is first known to be complete, or a new leader first answers.
const QUICK_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Time for which a new leader is asked that often. One that cannot be called is not pressed longer.
const NEW_LEADER_AWAITED_FOR: Duration = Duration::from_secs(1);
/// Time allowed for the leader's answer.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(700);

impl Cluster {
    fn read_index(&self) -> MutexGuard<'_, ReadIndex> {
        lock(&self.inner.read_index)
    }

    /// Returns the applied count, if this node holds the lease and has all commits of earlier
    /// terms.
    pub(crate) fn applied_as_leader(&self) -> Option<u64> {
        let term = self.permit()?.term();
        // The count is read last, because a higher count is safe.
        (self.applied_term() == Some(term)).then(|| *self.inner.applied.borrow())
    }

    /// Returns when this node's state last contained every commit; `None` if unknown since
    /// start-up.
    pub fn complete_as_of(&self) -> Option<Instant> {
        let now = clock::now();
        match self.applied_as_leader() {
            Some(_) => Some(now),
            None => self.read_index().complete_as_of(*self.inner.applied.borrow()),
        }
    }

    /// Returns when a leader, this node or another, was last found to hold its lease.
    pub fn lease_confirmed_at(&self) -> Option<Instant> {
        self.read_index().leased
    }

    /// True if this node has applied every commit from before its start and before the current term.
    pub fn has_earlier_commits(&self) -> bool {
        let term = Term(self.raft().server_metrics().borrow_watched().vote.leader_id().term);
        self.applied_term() == Some(term) && self.complete_as_of().is_some()
    }

    /// Waits until this node has applied all that a leader had applied before the call.
    ///
    /// Returns false after `timeout`, or sooner if no quorum has been seen for that long.
    pub async fn read_barrier(&self, timeout: Duration) -> bool {
        let caught_up = async {
            loop {
                match self.applied_by_leader().await {
                    Some(entries) => return self.wait_until_applied(entries).await,
                    None if self.quorum_age() >= timeout => return false,
                    None => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        };
        tokio::time::timeout(timeout, caught_up).await.unwrap_or(false)
    }

    /// Waits until this node has applied `entries`. Returns false if the node stops first.
    pub async fn wait_until_applied(&self, entries: u64) -> bool {
        self.applied().wait_for(|applied| *applied >= entries).await.is_ok()
    }

    async fn applied_by_leader(&self) -> Option<u64> {
        let leader = self.leader()?;
        if leader == self.id() {
            return self.applied_as_leader();
        }
        match self
            .peer(leader)?
            .ask(PeerRequest::ReadIndex, vec![READER_WAITS.into()], READ_INDEX_TIMEOUT)
            .await
        {
            Ok((PeerResponse::Applied(entries), _)) => entries,
            _ => None,
        }
    }
}

/// Polls the leader over a dedicated connection, so bodies cause no delay. Reconnects on failure.
///
/// Each new leader is asked at once. Leaders that die between two polls would otherwise look like one
/// that never holds its lease, and a healthy node would defer mail.
pub(crate) async fn poll_leader(cluster: Cluster) {
    let mut leader = None;
    let mut has_caught_up = false;
    let mut role = cluster.role_watch();
    let mut awaited_until = clock::now();
    loop {
        let asked = clock::now();
        let entries = match cluster.applied_as_leader() {
            Some(entries) => Some(entries),
            None => ask(&cluster, &mut leader).await,
        };
        let applied = *cluster.inner.applied.borrow();
        let complete = {
            let mut known = cluster.read_index();
            entries.into_iter().for_each(|entries| known.leader_applied(entries, applied, asked));
            known.complete_as_of(applied)
        };
        if complete.is_some() && !has_caught_up {
            has_caught_up = true;
            // What was settled while this node was down has waited long enough (P3).
            cluster.hurry_erasure();
        }
        let is_urgent = complete.is_none() || entries.is_none() && clock::now() < awaited_until;
        let pause = if is_urgent { QUICK_POLL_INTERVAL } else { POLL_INTERVAL };
        if tokio::time::timeout(pause, role.changed()).await.is_ok() {
            awaited_until = clock::now() + NEW_LEADER_AWAITED_FOR;
        }
    }
}

async fn ask(cluster: &Cluster, connected: &mut Option<(u64, Peer)>) -> Option<u64> {
    let leader = cluster.leader().filter(|leader| *leader != cluster.inner.id)?;
    connected.take_if(|(id, _)| *id != leader);
    if connected.is_none() {
        let address = cluster.members().get(&leader)?.address.clone();
        *connected = Some((leader, Peer::new(cluster.inner.local.clone(), leader, address)));
    }
    let (_, peer) = connected.as_ref()?;
    match peer.ask(PeerRequest::ReadIndex, Vec::new(), READ_INDEX_TIMEOUT).await {
        Ok((PeerResponse::Applied(entries), _)) => entries,
        _ => {
            *connected = None;
            None
        }
    }
}
