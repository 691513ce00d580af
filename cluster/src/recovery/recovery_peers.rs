//! Finds and queries the peers that a node must hear after it may have lost writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_storage::LogPosition;

use crate::peer::client::{LocalNode, Peer};
use crate::peer::frame::{KnownMembers, PeerRequest, PeerResponse, PeerView};

/// How long one question to a peer may take.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Times that a membership leads to a newer one, at the most, in one round of questions.
const MEMBERSHIPS_MAX: usize = 5;

/// Who else is to be heard: the voters of the newest membership that the node itself or anybody else knows. The node's file may name some that
/// were taken out long ago, and its own log may be what was lost.
///
/// To hear those is enough, also if that membership is not committed yet, and if the node is none of them: a node appends it only when the
/// joint one before it is committed, and who was elected since then, with a vote that is forgotten here, was elected by a majority of the
/// new voters as well (Raft §6).
pub(crate) struct RecoveryPeers {
    local: Arc<LocalNode>,
    /// The position of that membership; none while the file's counts.
    at: Option<LogPosition>,
    peers: BTreeMap<u64, Peer>,
}

impl RecoveryPeers {
    /// Those that the node knows by itself: of its log, or else `peers`, of its file. Must be called within the runtime.
    pub(crate) fn new(
        local: Arc<LocalNode>,
        found: Option<KnownMembers>,
        peers: BTreeMap<u64, Peer>,
    ) -> RecoveryPeers {
        let mut others = RecoveryPeers { local, at: None, peers };
        if let Some(found) = found {
            others.adopt_membership(found);
        }
        others
    }

    fn adopt_membership(&mut self, known: KnownMembers) {
        let others = known.voters.into_iter().filter(|(id, _)| *id != self.local.id);
        self.peers = others.map(|(id, at)| (id, Peer::new(self.local.clone(), id, at))).collect();
        self.at = known.at;
    }

    /// This node's own id.
    pub(crate) fn own(&self) -> u64 {
        self.local.id
    }

    /// They themselves.
    pub(crate) fn peers(&self) -> BTreeMap<u64, Peer> {
        self.peers.clone()
    }

    /// How many they are.
    pub(crate) fn count(&self) -> usize {
        self.peers.len()
    }

    /// Asks all of them what they know. Who does not tell which membership it knows is not heard: it may be a newer one.
    pub(crate) async fn ask(&mut self) -> BTreeMap<u64, PeerView> {
        for _ in 0..MEMBERSHIPS_MAX {
            let seen = ask(&self.peers).await;
            // Asked after that, so that whatever they knew then is told.
            let told = memberships(&self.peers).await;
            match newer(self.at, told.values()) {
                Some(newest) => self.adopt_membership(newest),
                None => return seen.into_iter().filter(|(id, _)| told.contains_key(id)).collect(),
            }
        }
        BTreeMap::new()
    }
}

/// The newest of the memberships that are told, if it is newer than `at`.
fn newer<'k>(at: Option<LogPosition>, told: impl Iterator<Item = &'k KnownMembers>) -> Option<KnownMembers> {
    told.filter(|known| known.at > at).max_by_key(|known| known.at).cloned()
}

/// Asks all peers at once which membership they know.
async fn memberships(peers: &BTreeMap<u64, Peer>) -> BTreeMap<u64, KnownMembers> {
    let asks = peers.iter().map(|(id, peer)| async move {
        match peer.ask(PeerRequest::Members, Vec::new(), QUERY_TIMEOUT).await {
            Ok((PeerResponse::Members(known), _)) => Some((*id, known)),
            _ => None,
        }
    });
    futures_util::future::join_all(asks).await.into_iter().flatten().collect()
}

/// Asks all peers at once.
pub(crate) async fn ask(peers: &BTreeMap<u64, Peer>) -> BTreeMap<u64, PeerView> {
    let asks = peers.iter().map(|(id, peer)| async move {
        match peer.ask(PeerRequest::Seen, Vec::new(), QUERY_TIMEOUT).await {
            Ok((PeerResponse::Seen(seen), _)) => Some((*id, seen)),
            _ => None, // also one that has nothing, since it was wiped
        }
    });
    futures_util::future::join_all(asks).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;

    fn at(index: u64) -> LogPosition {
        LogPosition { term: Term(1), index: LogIndex(index) }
    }

    #[test]
    fn p1_the_newest_membership_says_who_is_heard() {
        let known = |index, ids: &[u64]| KnownMembers {
            at: Some(at(index)),
            voters: ids.iter().map(|id| (*id, String::new())).collect(),
        };
        let ids =
            |found: Option<KnownMembers>| found.map(|known| known.voters.into_keys().collect::<Vec<_>>());
        let told =
            [known(5, &[1, 2, 3]), known(9, &[1, 2, 4]), known(7, &[1, 2, 3, 4]), KnownMembers::default()];
        assert_eq!(ids(newer(None, told.iter())), Some(vec![1, 2, 4]));
        assert_eq!(ids(newer(Some(at(7)), told.iter())), Some(vec![1, 2, 4]));
        assert_eq!(ids(newer(Some(at(9)), told.iter())), None, "the node itself knows as much");
        assert_eq!(ids(newer(None, told[3..].iter())), None, "who knows none knows no newer one");
    }
}
