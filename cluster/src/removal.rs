//! Lets a node find out that it is no longer a member. It asks its peers before Raft starts, and
//! then at intervals. Only two answers count:
//!
//! * A survivor's fence lists the node: `cluster recover` dropped it.
//! * A leader with a lease does not list it, although the node has entries of no later term.
//!
//! A joining node has no entry before a leader lists it. A stale peer has no lease, and can only
//! name its leader.
//!
//! So a removed node runs on until it reaches a member that it knew, and through that member the
//! leader. A dropped node must reach the survivor. It then exits with status 5. A version without
//! `cluster recover` never stops by itself, and the survivor must not be downgraded to one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use holdfast_storage::Term;
use holdfast_storage::codec::{decode, encode};
use holdfast_storage::disk::Disk;

use crate::cluster::Cluster;
use crate::history::lineage::Witness;
use crate::membership::PLACEMENT_TIMEOUT;
use crate::peer::client::{LocalNode, Peer};
use crate::peer::frame::{PeerRequest, PeerResponse, Standing};
use crate::recovery::fencing::mark_removed;
use crate::recovery::recovery_peers::QUERY_TIMEOUT;
use crate::settings::Removal;

/// Pause between rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Cluster {
    /// Completes once this node is known to be no member, and has recorded that. It must then stop.
    #[inline(never)]
    pub fn removed(&self) -> BoxFuture<'_, Removal> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                if let Err(removal) = self.check_membership().await {
                    return removal;
                }
            }
        })
    }

    /// True if the cluster certainly has all of this removed node's mail, as its `leader` confirms.
    ///
    /// The leader's history must have the node's last entry. Otherwise the cluster may have returned
    /// from older copies, and never have heard of the node or its mail.
    pub async fn is_relieved(&self, leader: u64) -> bool {
        let has_one_log = self.set_aside_logs().is_ok_and(|logs| logs.is_empty());
        let last = self.inner.local.history().lineage().last().filter(|_| has_one_log);
        let peers = self.peers();
        let Some((leader, last)) = peers.get(&leader).zip(last) else { return false };
        let answer =
            leader.ask(PeerRequest::HasAll(last), Vec::new(), PLACEMENT_TIMEOUT + QUERY_TIMEOUT).await;
        matches!(answer, Ok((PeerResponse::Done, _)))
    }

    /// Asks all peers once.
    pub(crate) async fn check_membership(&self) -> Result<(), Removal> {
        let inner = &self.inner;
        check(&inner.local, &*inner.disk, &self.peers(), inner.log.last().map(|at| at.term)).await
    }
}

/// Asks `peers` once, and records a removal on `disk`. `last` is the term of this node's last entry.
pub(crate) async fn check(
    local: &Arc<LocalNode>,
    disk: &dyn Disk,
    peers: &BTreeMap<u64, Peer>,
    last: Option<Term>,
) -> Result<(), Removal> {
    let committed = local.history().committed();
    let mut answers = FuturesUnordered::new();
    for (id, peer) in peers {
        answers.push(async move {
            match ask(peer, last, committed).await {
                Standing::AskLeader { id, address } if !peers.contains_key(&id) => {
                    (id, ask(&Peer::new(local.clone(), id, address), last, committed).await)
                }
                standing => (*id, standing),
            }
        });
    }
    while let Some((by, standing)) = answers.next().await {
        let removal = match standing {
            Standing::Removed => Removal::Removed { by },
            Standing::Dropped => Removal::Dropped { by },
            Standing::NotRuledOut | Standing::AskLeader { .. } => continue,
        };
        if let Err(error) = mark_removed(disk, &removal.to_string()) {
            tracing::warn!(%error, "the removal could not be recorded in the data directory");
        }
        return Err(removal);
    }
    Ok(())
}

/// Repeats [`check`] until it finds a removal. For a node whose log is not open.
pub(crate) async fn watch(
    local: &Arc<LocalNode>,
    disk: &dyn Disk,
    peers: &BTreeMap<u64, Peer>,
    last: Option<Term>,
) -> Removal {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(removal) = check(local, disk, peers, last).await {
            return removal;
        }
    }
}

async fn ask(peer: &Peer, last: Option<Term>, committed: Option<Witness>) -> Standing {
    match peer.ask(PeerRequest::Standing { last }, vec![encode(&committed).into()], QUERY_TIMEOUT).await {
        Ok((PeerResponse::Standing(standing), _)) => standing,
        // Earlier versions do not know the question.
        _ => Standing::NotRuledOut,
    }
}

/// Answers node `from`, whose last entry has the term `last`. Its `committed` entry is encoded.
pub(crate) fn answer(cluster: &Cluster, from: u64, last: Option<Term>, committed: &[u8]) -> Standing {
    if cluster.inner.fence.dropped.contains(&from) {
        return Standing::Dropped;
    }
    if cluster.inner.raft.get().is_none() {
        return Standing::NotRuledOut;
    }
    // The lease is read first, so the memberships are at least as new as its term.
    let leads = cluster.permit().map(|permit| permit.term());
    if let Some(term) = leads
        && let Ok(Some(committed)) = decode::<Option<Witness>>("committed entry", committed)
        && !cluster.inner.local.history().contains(committed)
    {
        cluster.inner.local.sightings.note(from, term);
    }
    let mut members = cluster.members();
    if members.contains_key(&from) || cluster.inner.state_machine.members().contains_key(&from) {
        return Standing::NotRuledOut;
    }
    let leader = cluster.leader().and_then(|id| Some((id, members.remove(&id)?.address)));
    standing_of_unlisted(last, leads, leader)
}

/// Judges a node that this node does not list. `leads` is the term of this node's lease.
fn standing_of_unlisted(last: Option<Term>, leads: Option<Term>, leader: Option<(u64, String)>) -> Standing {
    match (last, leads, leader) {
        (Some(last), Some(term), _) if last <= term => Standing::Removed,
        (Some(_), None, Some((id, address))) => Standing::AskLeader { id, address },
        _ => Standing::NotRuledOut,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_leader_tells_a_former_member_of_its_removal() {
        let redirect = Standing::AskLeader { id: 4, address: "h:1".into() };
        for (case, last, leads, expected) in [
            ("a former member", Some(5), Some(5), Standing::Removed),
            ("one that was away", Some(2), Some(5), Standing::Removed),
            ("a joining node", None, Some(5), Standing::NotRuledOut),
            ("the leader of an abandoned cluster", Some(1_000_000_001), Some(5), Standing::NotRuledOut),
            ("a peer without a lease", Some(5), None, redirect),
        ] {
            let standing = standing_of_unlisted(last.map(Term), leads.map(Term), Some((4, "h:1".into())));
            assert_eq!(standing, expected, "{case}");
        }
    }
}
