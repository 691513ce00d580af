//! Reports each machine that has another history, so that the cluster can record it.
//!
//! Such a machine may never hand its mail over: it may be a clone, lack space, or be no member.
//!
//! | who sees it | how |
//! | --- | --- |
//! | a leader | it lacks the committed entry in a follower's greeting, or in a question about membership |
//! | a node that has a quorum | it refuses a leader of another history |
//!
//! A deposed leader lacks committed entries too. So a sighting counts only if its record is
//! committed in the term in which it was made.

use std::collections::BTreeMap;
use std::sync::Mutex;

use holdfast_storage::Term;
use tokio::sync::Notify;

use crate::sync::lock;

/// The sightings that were not taken yet.
#[derive(Default)]
pub(crate) struct Sightings {
    terms: Mutex<BTreeMap<u64, Term>>,
    added: Notify,
}

impl Sightings {
    /// Notes that a machine which acts as `node` has entries that the leader of `term` lacks.
    pub(crate) fn note(&self, node: u64, term: Term) {
        lock(&self.terms).insert(node, term);
        self.added.notify_one();
    }

    pub(crate) async fn take(&self) -> BTreeMap<u64, Term> {
        self.added.notified().await;
        std::mem::take(&mut lock(&self.terms))
    }
}
