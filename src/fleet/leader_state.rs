//! The state of custody while this node leads. A new term, or a gap in the feed, begins it anew.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use holdfast_base::background::{Background, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::fleet::{ClusterNumber, Roster};

use super::grants::Grants;
use super::pending_updates::PendingUpdates;
use super::stored::StoredFeed;

/// Returns 64 random bits, which are no secret.
pub(super) fn nonce() -> u64 {
    u64::from(clock::random()) << 32 | u64::from(clock::random())
}

/// The state. No lock in it is held while the queue is locked.
pub(super) struct LeaderState {
    pub(super) term: Term,
    pub(super) began: Instant,
    pub(super) grants: Mutex<Grants>,
    /// A roster with the closings for which grants have stopped. Each must be committed in the end.
    pub(super) closings: Mutex<Option<Roster>>,
    /// By keeper.
    pending_updates: Mutex<BTreeMap<ClusterNumber, PendingUpdates>>,
    /// By home.
    stored: Mutex<BTreeMap<ClusterNumber, StoredFeed>>,
    /// Held while changes move from the queue's feed into `pending_updates`.
    pub(super) dispatching: Mutex<()>,
    background: Background,
}

impl LeaderState {
    pub(super) fn new(term: Term, background: Background) -> LeaderState {
        let began = clock::now();
        let (closings, pending_updates, stored, dispatching) = Default::default();
        LeaderState {
            term,
            began,
            grants: Mutex::new(Grants::new(began)),
            closings,
            pending_updates,
            stored,
            dispatching,
            background,
        }
    }

    /// Works on the pending updates to `keeper`.
    pub(super) fn pending_updates<T>(
        &self,
        keeper: ClusterNumber,
        work: impl FnOnce(&mut PendingUpdates) -> T,
    ) -> T {
        let mut all = lock(&self.pending_updates);
        let pending_updates = all.entry(keeper).or_default();
        let had_none = pending_updates.len() == 0;
        let round = pending_updates.round();
        let result = work(pending_updates);
        if (had_none && pending_updates.len() > 0) || pending_updates.round() != round {
            self.background.announce(Topic::PendingUpdates);
        }
        result
    }

    /// See [`PendingUpdates::uncopied`].
    pub(super) fn uncopied(&self, keepers: &[ClusterNumber], now: Instant) -> Option<usize> {
        let all = lock(&self.pending_updates);
        PendingUpdates::uncopied(keepers.iter().filter_map(|keeper| all.get(keeper)), now)
    }

    /// Works on the feed for `home`.
    pub(super) fn stored<T>(&self, home: ClusterNumber, work: impl FnOnce(&mut StoredFeed) -> T) -> T {
        work(lock(&self.stored).entry(home).or_insert_with(|| StoredFeed::new(nonce())))
    }

    /// Forgets the pending updates to a cluster that is no keeper any more.
    pub(super) fn forget(&self, keeper: ClusterNumber) {
        lock(&self.pending_updates).remove(&keeper);
    }
}
