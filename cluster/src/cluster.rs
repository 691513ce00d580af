//! The [`Cluster`] handle: shared state and simple queries. Its other methods are in `proposal`,
//! `membership`, `removal`, `leadership`, `hand_over`, `status`, `question` and `read_index_task`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use holdfast_storage::disk::Disk;
use holdfast_storage::encryption::KeyId;
use holdfast_storage::{Bytes, Keyring, Log, LogIndex, ReadError, Rows, ScrubReport, SpaceReport, Term};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::backpressure::ProposalBackpressure;
use crate::clock::{self, Grid};
use crate::failed_trials::FailedTrials;
use crate::history::dispute::Dispute;
use crate::machine::{AdmissionRefused, StateMachine};
use crate::peer::client::{LocalNode, Peer};
use crate::peer::frame::KnownMembers;
use crate::peer::refused_body::RefusedBody;
use crate::placement::wait::{PlacedIndex, PlacementWaiter};
use crate::placement::{Member, is_placed};
use crate::raft::state_machine_adapter::{Raft, StateMachineAdapter};
use crate::raft::types::position;
use crate::read_index::ReadIndex;
use crate::recovery::fencing::RecoveryFence;
use crate::report::SharedReport;
use crate::role::RoleWatch;
use crate::snapshot::transfer::{IncomingSnapshot, OutgoingSnapshots};
use crate::sync::lock;

/// Longest wait for each step of [`Cluster::prepare_exit`], because a disk may hang.
const EXIT_STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// State shared by all [`Cluster`] handles and the tasks of this crate.
pub(crate) struct ClusterShared {
    pub(crate) id: u64,
    pub(crate) log: Arc<Log>,
    pub(crate) disk: Arc<dyn Disk>,
    /// The nodes and terms that a forced recovery on this node left behind.
    pub(crate) fence: RecoveryFence,
    /// This node's meetings with another history.
    pub(crate) dispute: Mutex<Dispute>,
    /// True once the next start will set the log aside.
    pub(crate) has_given_way: AtomicBool,
    /// See [`crate::ClusterSettings::on_fork`].
    pub(crate) on_fork: Box<dyn Fn() + Send + Sync>,
    /// See [`Cluster::has_one_voter`].
    pub(crate) has_one_voter: AtomicBool,
    pub(crate) rows: Arc<Rows>,
    pub(crate) machine: Arc<Mutex<dyn StateMachine>>,
    /// The snapshot being received.
    pub(crate) incoming_snapshot: tokio::sync::Mutex<IncomingSnapshot>,
    pub(crate) state_machine: StateMachineAdapter,
    /// Held while a snapshot's bodies are fetched: one at a time.
    pub(crate) installing: tokio::sync::Mutex<()>,
    /// Snapshots that this node sends.
    pub(crate) outgoing_snapshots: Arc<OutgoingSnapshots>,
    pub(crate) raft: OnceLock<Raft>,
    pub(crate) placement_waiter: OnceLock<PlacementWaiter>,
    /// Connections to the other members.
    pub(crate) peers: Mutex<BTreeMap<u64, Peer>>,
    /// Held while the membership is changed: one change at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// This node's identity towards its peers.
    pub(crate) local: Arc<LocalNode>,
    /// Members in the node file; used only until the log has a membership.
    pub(crate) configured: BTreeMap<u64, Member>,
    /// The membership found in the log at start-up.
    pub(crate) startup_members: Option<KnownMembers>,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) lease_duration: Duration,
    /// Earliest time to vote, because a lease granted before the restart may hold until then.
    pub(crate) votes_from: Instant,
    /// The newest term that this node led and was told to hand over.
    pub(crate) handed_over: AtomicU64,
    pub(crate) prepared: Mutex<bool>,
    pub(crate) starts: u64,
    /// True once start-up has replayed and repaired the log.
    pub(crate) has_recovered: AtomicBool,
    /// True once this start has found every needed body. From then on a missing one was erased.
    pub(crate) has_checked_bodies: AtomicBool,
    /// Freshness of the applied state.
    pub(crate) read_index: Mutex<ReadIndex>,
    /// See [`Cluster::role_watch`].
    pub(crate) role_changes: watch::Sender<()>,
    pub(crate) failed_trials: Mutex<FailedTrials>,
    /// Source of the upper layers' status.
    pub(crate) status_extension: OnceLock<StatusExtension>,
    /// See [`Cluster::shared_report`].
    pub(crate) shared_report: Mutex<Option<SharedReport>>,
    /// The deadlines of the consensus thread's periodic work.
    pub(crate) grid: Grid,
    /// Answers the upper layers' questions.
    pub(crate) answerer: OnceLock<Answerer>,
    /// Disk space reserved for draining the queue.
    pub(crate) reserve_bytes: u64,
    /// The body that this follower last refused for lack of space.
    pub(crate) refused_body: Mutex<RefusedBody>,
    /// Limit on proposals while this node's disk lags.
    pub(crate) backpressure: Arc<ProposalBackpressure>,
}

impl ClusterShared {
    /// True if the disk has room for `more` bytes of new mail and `draining` bytes of other bodies,
    /// such as DSNs. New mail leaves half the reserve free; both leave one segment for the node's
    /// own writes.
    pub(crate) fn has_room_for(&self, more: u64, draining: u64) -> bool {
        let keep = if more > 0 { self.reserve_bytes / 2 } else { 0 };
        self.log.free_bytes() >= more + draining + keep.max(self.log.segment_bytes())
    }

    /// True if the state still needs the body of entry `index`.
    pub(crate) fn is_needed(&self, index: LogIndex) -> bool {
        !lock(&self.machine).owners(index, None).is_empty()
    }
}

/// See [`Cluster::set_status_extension`].
pub(crate) type StatusExtension = Box<dyn Fn(&Cluster) -> Vec<u8> + Send + Sync>;

/// Answers a question. Its future is polled on the consensus thread, so it must work elsewhere.
pub type Answerer = Box<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// See [`Cluster::placement_watch`].
pub struct PlacementWatch(watch::Receiver<PlacedIndex>);

impl PlacementWatch {
    /// Waits for the next change; one that came since the last call counts.
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// A handle to this node's part in the cluster. Clones share it.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) inner: Arc<ClusterShared>,
}

impl Cluster {
    /// This node's id.
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// Number of times that the data directory was opened.
    pub fn starts(&self) -> u64 {
        self.inner.starts
    }

    /// Returns Raft, which starts before the handle leaves this crate.
    pub(crate) fn raft(&self) -> &Raft {
        self.inner.raft.get().expect("set before the handle is given away")
    }

    pub(crate) fn placement_waiter(&self) -> &PlacementWaiter {
        self.inner.placement_waiter.get().expect("set before the handle is given away")
    }

    /// The leader as this node knows it; may be out of date.
    pub fn leader(&self) -> Option<u64> {
        self.raft().server_metrics().borrow_watched().current_leader
    }

    pub(crate) fn peers(&self) -> BTreeMap<u64, Peer> {
        lock(&self.inner.peers).clone()
    }

    pub(crate) fn peer(&self, id: u64) -> Option<Peer> {
        lock(&self.inner.peers).get(&id).cloned()
    }

    pub(crate) fn admit(&self, command: &[u8]) -> Result<(), AdmissionRefused> {
        lock(&self.inner.machine).admit(command)
    }

    pub(crate) fn cancel_admitted(&self, command: &[u8]) {
        lock(&self.inner.machine).cancel_admitted(command);
    }

    /// All members.
    pub fn members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.raft().server_metrics();
        let members: BTreeMap<u64, Member> = metrics
            .borrow_watched()
            .membership_config
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect();
        if members.is_empty() { self.inner.configured.clone() } else { members }
    }

    /// A channel that tells how many entries this node has applied.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.applied.clone()
    }

    /// The term that this node leads, if it does.
    pub fn leading(&self) -> Option<Term> {
        let metrics = self.raft().server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then(|| Term(metrics.vote.leader_id().term))
    }

    /// Returns the leader's term and placed index. Later entries of that term must not be
    /// scheduled.
    pub fn placed(&self) -> Option<(Term, Option<LogIndex>)> {
        let PlacedIndex { term, index } = *self.placement_waiter().placed_index.borrow();
        // A sole voter places nothing and takes no mail, but must send its own DSNs.
        Some((term?, if self.has_one_voter() { Some(LogIndex(u64::MAX)) } else { index }))
    }

    /// True if the cluster has a single voter, as after a forced recovery.
    pub fn has_one_voter(&self) -> bool {
        self.inner.has_one_voter.load(Ordering::Relaxed)
    }

    /// True once this node has recovered, and any promise from before its start has ended.
    pub(crate) fn may_campaign(&self) -> bool {
        self.inner.has_recovered.load(Ordering::Relaxed) && clock::now() >= self.inner.votes_from
    }

    /// Members that vote.
    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.raft().voter_ids().collect()
    }

    /// Returns a watch on this node's role, the term, the leader and the members.
    pub fn role_watch(&self) -> RoleWatch {
        RoleWatch(self.inner.role_changes.subscribe())
    }

    /// Returns a watch on leadership and the placed index.
    pub fn placement_watch(&self) -> PlacementWatch {
        PlacementWatch(self.placement_waiter().placed_index.clone())
    }

    /// The term of the last entry that is applied here.
    pub(crate) fn applied_term(&self) -> Option<Term> {
        let metrics = self.raft().data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied.map(|at| position(&at).term)
    }

    /// True if the voters' labels can satisfy placement.
    pub fn can_place(&self) -> bool {
        let members = self.members();
        let voters = self.voters();
        let voting = members.iter().filter(|(id, _)| voters.is_empty() || voters.contains(id));
        is_placed(voting.map(|(_, m)| &m.placement))
    }

    /// The body that entry `index` brought.
    ///
    /// # Errors
    /// See [`Log::body`].
    pub fn body(&self, index: LogIndex) -> Result<Bytes, ReadError> {
        self.inner.log.body(index)
    }

    /// True if entry `index` is on this node's disk. An entry can be applied before that.
    pub fn is_written(&self, index: LogIndex) -> bool {
        self.inner.log.is_written(index)
    }

    /// See [`Log::sync_time`].
    pub fn sync_time(&self) -> Duration {
        self.inner.log.sync_time()
    }

    /// Free bytes on this node's disk; quicker than [`Cluster::space`].
    pub fn free_bytes(&self) -> u64 {
        self.inner.log.free_bytes()
    }

    /// Counts the settled bodies that this node has yet to overwrite.
    pub fn erase_backlog(&self) -> usize {
        self.inner.log.erase_backlog()
    }

    /// Has the settled bodies overwritten without the usual delay. Returns true if none is left.
    pub fn hurry_erasure(&self) -> bool {
        self.inner.log.hurry_erasure();
        self.erase_backlog() == 0
    }

    /// Erases the settled bodies and records the end of the log, before the process ends.
    pub async fn prepare_exit(&self) {
        let deadline = clock::now() + EXIT_STEP_TIMEOUT;
        while !self.hurry_erasure() && clock::now() < deadline {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let (tell, told) = tokio::sync::oneshot::channel();
        self.inner.log.record_end(Box::new(move |result| drop(tell.send(result))));
        // After a failure or a timeout, the log is as a kill leaves it.
        drop(tokio::time::timeout(EXIT_STEP_TIMEOUT, told).await);
    }

    /// Room on this node's disk.
    pub fn space(&self) -> SpaceReport {
        self.inner.log.space()
    }

    /// Returns the active at-rest key, and the bytes of segments with data not encrypted by it.
    pub fn at_rest(&self) -> (Option<KeyId>, u64) {
        (self.inner.log.active_key(), self.inner.log.space().other_key_bytes)
    }

    /// Returns the keys that open this node's files.
    pub fn at_rest_keys(&self) -> Keyring {
        self.inner.log.keys().clone()
    }

    /// Returns the scrubber's progress and the number of bodies awaiting repair.
    pub fn scrubbed(&self) -> (ScrubReport, usize) {
        (self.inner.log.scrubbed(), self.inner.log.lost().len())
    }
}
