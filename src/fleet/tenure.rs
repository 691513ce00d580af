//! The state of custody while this node leads. A new term, or a gap in the feed, begins it anew.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use holdfast_base::background::{Background, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Term;
use holdfast_core::queue::fleet::{ClusterNumber, Roster};

use super::debts::Debts;
use super::grants::Grants;
use super::stored::StoredFeed;

/// Returns 64 random bits, which are no secret.
pub(super) fn nonce() -> u64 {
    u64::from(clock::random()) << 32 | u64::from(clock::random())
}

/// The state. No lock in it is held while the queue is locked.
pub(super) struct Tenure {
    pub(super) term: Term,
    pub(super) began: Instant,
    pub(super) grants: Mutex<Grants>,
    /// A roster with the closings for which grants have stopped. Each must be committed in the end.
    pub(super) closings: Mutex<Option<Roster>>,
    /// By keeper.
    debts: Mutex<BTreeMap<ClusterNumber, Debts>>,
    /// By home.
    stored: Mutex<BTreeMap<ClusterNumber, StoredFeed>>,
    /// Held while changes move from the queue's feed into `debts`.
    pub(super) dispatching: Mutex<()>,
    background: Background,
}

impl Tenure {
    pub(super) fn new(term: Term, background: Background) -> Tenure {
        let (began, (closings, debts, stored, dispatching)) = (clock::now(), Default::default());
        Tenure {
            term,
            began,
            grants: Mutex::new(Grants::new(began)),
            closings,
            debts,
            stored,
            dispatching,
            background,
        }
    }

    /// Works on the debts to `keeper`.
    pub(super) fn debts<T>(&self, keeper: ClusterNumber, work: impl FnOnce(&mut Debts) -> T) -> T {
        let mut all = lock(&self.debts);
        let debts = all.entry(keeper).or_default();
        let had_none = debts.len() == 0;
        let round = debts.round();
        let result = work(debts);
        if (had_none && debts.len() > 0) || debts.round() != round {
            self.background.announce(Topic::Debts);
        }
        result
    }

    /// Works on the feed for `home`.
    pub(super) fn stored<T>(&self, home: ClusterNumber, work: impl FnOnce(&mut StoredFeed) -> T) -> T {
        work(lock(&self.stored).entry(home).or_insert_with(|| StoredFeed::new(nonce())))
    }

    /// Forgets the debts to a cluster that is no keeper any more.
    pub(super) fn forget(&self, keeper: ClusterNumber) {
        lock(&self.debts).remove(&keeper);
    }
}
