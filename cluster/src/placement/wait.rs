//! Waits until an entry is placed. One task watches each node's synced index on the leader and
//! wakes the waiters at or below the placed index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use holdfast_storage::{LogIndex, LogPosition, Term};
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{mpsc, oneshot, watch};

use crate::placement::proof::PlacementProof;
use crate::placement::{Member, placed_index};
use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::position;
use crate::sync::lock;

/// Leadership ended before the entry was placed. The next leader may still place it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeadershipLost;

type Waiters = BTreeMap<LogIndex, Vec<oneshot::Sender<Result<PlacementProof, LeadershipLost>>>>;

/// The term that this node leads, and the proof for its placed index.
type NewestReceipt = Arc<Mutex<Option<(Term, PlacementProof)>>>;

struct PlacementRequest {
    at: LogPosition,
    tell: oneshot::Sender<Result<PlacementProof, LeadershipLost>>,
}

/// The placed index of this node's log while it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PlacedIndex {
    /// The term in which this node leads; `None` on a follower.
    pub(crate) term: Option<Term>,
    /// The highest placed index.
    pub(crate) index: Option<LogIndex>,
}

/// Handle for waiting until an entry is placed. Clones share one task.
#[derive(Clone)]
pub(crate) struct PlacementWaiter {
    waits: mpsc::Sender<PlacementRequest>,
    newest: NewestReceipt,
    pub(crate) placed_index: watch::Receiver<PlacedIndex>,
}

/// Capacity of the channel to the task. Further callers wait for room.
const WAITS_MAX: usize = 4096;
/// Number of awaited indexes from which abandoned waiters are pruned.
const PRUNE_MIN: usize = 4096;

impl PlacementWaiter {
    pub(crate) fn new(raft: Raft) -> PlacementWaiter {
        let (waits, receiver) = mpsc::channel(WAITS_MAX);
        let (tell, placed_index) = watch::channel(PlacedIndex::default());
        let newest = NewestReceipt::default();
        tokio::spawn(run(raft, receiver, tell, newest.clone()));
        PlacementWaiter { waits, newest, placed_index }
    }

    /// Waits until the entry that this node proposed at `at` is placed.
    pub(crate) async fn placed(&self, at: LogPosition) -> Result<PlacementProof, LeadershipLost> {
        // Most entries are placed by the time that they are applied.
        if let Some((term, proof)) = &*lock(&self.newest)
            && *term == at.term
            && at.index <= proof.index()
        {
            return Ok(proof.clone());
        }
        let (tell, told) = oneshot::channel();
        self.waits.send(PlacementRequest { at, tell }).await.map_err(|_| LeadershipLost)?;
        told.await.unwrap_or(Err(LeadershipLost))
    }
}

/// Returns the current voters and term.
fn voters_and_term(raft: &Raft) -> (BTreeMap<u64, Member>, Term) {
    let server = raft.server_metrics();
    let server = server.borrow_watched();
    // Learners, and voters that a joint configuration removes, do not count for placement.
    let configs = server.membership_config.membership().get_joint_config();
    let voters: BTreeSet<u64> = configs.last().cloned().unwrap_or_default();
    let members = server.membership_config.nodes().filter(|(id, _)| voters.contains(id));
    let members = members.map(|(id, node)| (*id, node.clone())).collect();
    (members, Term(server.vote.leader_id().term))
}

async fn run(
    raft: Raft,
    mut waits: mpsc::Receiver<PlacementRequest>,
    tell: watch::Sender<PlacedIndex>,
    newest: NewestReceipt,
) {
    let mut data = raft.data_metrics();
    let mut server = raft.server_metrics();
    let mut waiting = Waiters::new();
    let mut known: Option<PlacementProof> = None;
    let mut leading: Option<Term> = None;
    let (mut members, mut term) = voters_and_term(&raft);
    let mut prune_at = PRUNE_MIN;
    loop {
        let mut changed = false;
        tokio::select! {
            result = data.changed() => { if result.is_err() { return } changed = true }
            result = server.changed() => {
                if result.is_err() { return }
                changed = true;
                (members, term) = voters_and_term(&raft);
            }
            wait = waits.recv() => {
                let Some(wait) = wait else { return };
                if leading.is_none_or(|term| term < wait.at.term) {
                    // The metrics may lag behind the write's result.
                    changed = true;
                    (members, term) = voters_and_term(&raft);
                }
                waiting.entry(wait.at.index).or_default().push(wait.tell);
                if waiting.len() >= prune_at {
                    waiting.retain(|_, waiters| {
                        waiters.retain(|w| !w.is_closed());
                        !waiters.is_empty()
                    });
                    prune_at = PRUNE_MIN.max(2 * waiting.len());
                }
            }
        }
        if changed {
            let data = data.borrow_and_update();
            match &data.replication {
                Some(replication) => {
                    if leading.replace(term).is_some_and(|old| old != term) {
                        known = None;
                    }
                    let durable: BTreeMap<u64, LogIndex> = replication
                        .iter()
                        .filter_map(|(id, at)| Some((*id, position(at.as_ref()?).index)))
                        .collect();
                    if let Some(committed) = data.cluster_committed.as_ref().map(|id| position(id).index) {
                        let now = placed_index(&durable, &members, committed);
                        // The frontier never goes back within a term: what was durable stays durable.
                        if now.as_ref().map(|(i, _)| *i) > known.as_ref().map(PlacementProof::index) {
                            let members = server.borrow_watched().membership_config.clone();
                            known = now.map(|(index, nodes)| PlacementProof::new(index, nodes, members));
                        }
                    }
                }
                None => {
                    leading = None;
                    known = None;
                    for (_, waiters) in std::mem::take(&mut waiting) {
                        waiters.into_iter().for_each(|w| drop(w.send(Err(LeadershipLost))));
                    }
                }
            }
            *lock(&newest) = leading.zip(known.clone());
            tell.send_if_modified(|old| {
                let new = PlacedIndex { term: leading, index: known.as_ref().map(PlacementProof::index) };
                std::mem::replace(old, new) != new
            });
        }
        while let Some(proof) = &known
            && let Some(waiters) = waiting.first_entry().filter(|first| *first.key() <= proof.index())
        {
            waiters.remove().into_iter().for_each(|waiter| drop(waiter.send(Ok(proof.clone()))));
        }
    }
}
