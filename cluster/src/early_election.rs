//! Replaces a leader that has closed its connections, without waiting for the promises to end.
//!
//! Only delivery and leased reads need a follower's promise not to vote. A node may therefore break
//! it in an *early* election, if the old leader's lease is kept in another way:
//!
//! | node | for the length of a promise |
//! | --- | --- |
//! | a voter | grants no vote that is not early |
//! | the candidate | does the same, has no permit, and does not hand over |
//!
//! The candidate first asks all members, so a connection that merely broke disturbs nobody. If they
//! refuse, as earlier versions do, it holds an ordinary election as soon as its promise ends.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_storage::Term;
use holdfast_storage::codec::Vote;
use openraft::async_runtime::WatchReceiver;

use crate::cluster::Cluster;
use crate::peer::frame::{PeerRequest, PeerResponse, VoteRequest};
use crate::raft::types::stored_vote;
use crate::{clock, lease};

/// Wait before an attempt, because the other followers may have heard the leader a little later.
const MARGIN: Duration = Duration::from_millis(15);
/// Time between the attempts of two followers, which must suffice for an election.
const STAGGER: Duration = Duration::from_millis(100);
/// Time for the members to say whether they would vote early.
const ASK_TIMEOUT: Duration = Duration::from_millis(80);

/// Runs after a connection with appends from node `leader` has ended.
pub(crate) async fn after_disconnect(cluster: Cluster, leader: u64) {
    let inner = &cluster.inner;
    let vote = || stored_vote(&cluster.raft().server_metrics().borrow_watched().vote);
    let voted = vote();
    let heard = inner.local.contact().leader_heard();
    let rank = cluster.voters().into_iter().filter(|id| *id != leader).position(|id| id == inner.id);
    let Some(rank) = rank.filter(|_| cluster.leader() == Some(leader)) else { return };
    inner.local.contact().leader_hung_up();
    let turn = MARGIN + STAGGER * rank as u32;
    let is_silent =
        || inner.local.contact().leader_heard() == heard && vote() == voted && cluster.may_campaign();

    tokio::time::sleep(turn).await;
    let term = Term(voted.term.0 + 1);
    // Of several connections that end together, the first campaigns.
    if is_silent() && inner.local.contact().begin_early_campaign() {
        if would_win(&cluster, leader, term).await && is_silent() {
            inner.local.contact().campaign_early(term, clock::now());
            return drop(cluster.raft().trigger().elect(false).await);
        }
        // A follower with a longer log needs this node's vote.
        inner.local.contact().give_up_early_campaign();
    }

    tokio::time::sleep_until((heard + inner.lease_duration + turn).into()).await;
    if is_silent() && inner.local.contact().begin_campaign() {
        drop(cluster.raft().trigger().elect(true).await);
    }
}

/// True if `leader` does not answer, and a majority would vote early for this node in `term`.
async fn would_win(cluster: &Cluster, leader: u64, term: Term) -> bool {
    let own = cluster.id();
    let vote = Vote { term, node: own, committed: false };
    let request = VoteRequest { vote, last: cluster.inner.log.last(), transfer: false };
    let answers =
        join_all(
            cluster.peers().into_iter().map(|(id, peer)| {
                let request = PeerRequest::EarlyPreVote(request.clone());
                async move {
                    (id, peer.ask(request, Vec::new(), ASK_TIMEOUT).await.ok().map(|(answer, _)| answer))
                }
            }),
        )
        .await;
    let answer_of =
        |id| answers.iter().find(|(other, _)| *other == id).and_then(|(_, answer)| answer.as_ref());
    let now = clock::now();
    let consent = |id| (answer_of(id) == Some(&PeerResponse::Done)).then_some(now);
    let membership = cluster.newest_membership();
    answer_of(leader).is_none()
        && lease::quorum_time(membership.membership().get_joint_config(), own, now, consent).is_some()
}

/// True if this node would grant `request` as an early vote. It then leaves the election to that candidate.
pub(crate) fn would_vote(cluster: &Cluster, request: &VoteRequest) -> bool {
    let own = stored_vote(&cluster.raft().server_metrics().borrow_watched().vote);
    let is_fit = request.vote.term > own.term && request.last >= cluster.inner.log.last();
    let mut contact = cluster.inner.local.contact();
    is_fit && cluster.may_campaign() && contact.has_leader_hung_up() && contact.begin_early_campaign()
}
