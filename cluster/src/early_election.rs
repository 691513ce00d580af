//! Campaigns as soon as the promise to the leader ends, if that leader has closed its connection.
//!
//! Raft would wait an election timeout longer, which allows for a leader that is only slow. No
//! promise is cut short, and a pre-vote comes first, so a wrong guess disturbs nobody.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::cluster::Cluster;

/// Wait after the promise, because the other followers may have heard the leader a little later.
const MARGIN: Duration = Duration::from_millis(15);
/// Time between the attempts of two followers, which must suffice for an election.
const STAGGER: Duration = Duration::from_millis(100);

/// Runs after a connection with appends from node `leader` has ended.
pub(crate) async fn after_disconnect(cluster: Cluster, leader: u64) {
    let inner = &cluster.inner;
    let vote = || cluster.raft().server_metrics().borrow_watched().vote;
    let (voted, heard) = (vote(), inner.local.contact().leader_heard());
    let rank = cluster.voters().into_iter().filter(|id| *id != leader).position(|id| id == inner.id);
    let Some(rank) = rank.filter(|_| cluster.leader() == Some(leader)) else { return };
    tokio::time::sleep_until((heard + inner.lease_duration + MARGIN + STAGGER * rank as u32).into()).await;
    let is_silent = inner.local.contact().leader_heard() == heard && vote() == voted;
    // Of several connections that end together, the first campaigns.
    if is_silent && cluster.may_campaign() && inner.local.contact().begin_campaign() {
        drop(cluster.raft().trigger().elect(true).await);
    }
}
