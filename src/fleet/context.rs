//! The handles that all parts of custody share, with their ways to commit and to ask.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::health::Health;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, Fence, LogIndex, ProposeError, Proposed, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, FleetCommand, FleetTable, Roster};
use holdfast_core::queue::{Command, Queue};
use holdfast_events::maillog::MailLog;
use holdfast_storage::codec;
use tokio::sync::Semaphore;

use super::copy_backlog::CopyBacklog;
use super::leader_state::LeaderState;
use super::link::{Link, LinkError, Service};
use super::peers::Peer;
use super::wire::Answer;

/// Time for a command of custody to be committed.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for another cluster to commit a request and answer.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(7);
const PERMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// KiB of copies that may still be on their way to a slower keeper after their clients have moved on.
const STRAGGLER_KIB_MAX: usize = 32 << 10;

/// The reader of a report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reader {
    /// This cluster, or another of its cell.
    OwnCell,
    /// A cluster of another cell. There are many, so they get only what they need.
    OtherCell,
}

/// Supplies a note for each report.
pub type NoteSource = Box<dyn Fn(Reader) -> Vec<u8> + Send + Sync>;

/// What custody needs from the node file and the node.
pub struct FleetSettings {
    /// True if the node file has `[fleet] listen`.
    pub is_configured: bool,
    /// `[storage] reserve_bytes`.
    pub reserve_bytes: u64,
    /// The node's health.
    pub health: Arc<Health>,
    /// Tells why the other members keep this cluster from placing an entry.
    pub why_unplaced: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

/// The node, as custody sees it.
pub(super) struct FleetContext {
    pub(super) background: Background,
    pub(super) cluster: Cluster,
    pub(super) queue: Arc<Mutex<Queue>>,
    pub(super) log: Arc<MailLog>,
    pub(super) link: Arc<Link>,
    pub(super) settings: FleetSettings,
    pub(super) peers: Mutex<BTreeMap<ClusterNumber, Peer>>,
    pub(super) notes: Mutex<BTreeMap<&'static str, Arc<NoteSource>>>,
    /// Set while this node leads.
    pub(super) leader_state: Mutex<Option<Arc<LeaderState>>>,
    pub(super) straggler_kib: Semaphore,
    pub(super) copy_backlog: Mutex<CopyBacklog>,
    /// The time of the first slow copy since the link last passed a trial.
    pub(super) link_doubted_since: Mutex<Option<Instant>>,
    /// The clusters that the timer has taken over, until the audit log has them.
    pub(super) timed_takeovers: Mutex<BTreeSet<String>>,
    /// True once this node has proposed its cluster's removal. One that it only reads from the log erases nothing.
    pub(super) has_proposed_removal: AtomicBool,
}

impl FleetContext {
    pub(super) fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        log: Arc<MailLog>,
        settings: FleetSettings,
        background: Background,
    ) -> Self {
        let link = Link::new(queue.clone(), cluster.id(), background.clone());
        let (peers, notes, leader_state, timed_takeovers) = Default::default();
        let straggler_kib = Semaphore::new(STRAGGLER_KIB_MAX);
        FleetContext {
            background,
            cluster,
            queue,
            log,
            link,
            settings,
            peers,
            notes,
            leader_state,
            straggler_kib,
            copy_backlog: Mutex::default(),
            link_doubted_since: Mutex::default(),
            timed_takeovers,
            has_proposed_removal: AtomicBool::new(false),
        }
    }

    /// Reads this cluster's view of its fleet; `None` outside a fleet.
    pub(super) fn view<T>(&self, read: impl FnOnce(&FleetTable) -> T) -> Option<T> {
        lock(&self.queue).fleet().map(read)
    }

    pub(super) fn roster(&self) -> Option<Roster> {
        self.view(|fleet| fleet.roster.clone())
    }

    pub(super) fn keepers(&self) -> Vec<ClusterNumber> {
        self.view(FleetTable::keepers).unwrap_or_default()
    }

    /// Returns the other clusters of all cells.
    pub(super) fn others(&self) -> Vec<ClusterNumber> {
        self.view(FleetTable::others).unwrap_or_default()
    }

    pub(super) fn name_of(&self, cluster: ClusterNumber) -> String {
        self.view(|fleet| fleet.roster.name_of(cluster).to_owned()).unwrap_or_default()
    }

    /// Works on what this node knows of `cluster`.
    pub(super) fn peer<T>(&self, cluster: ClusterNumber, work: impl FnOnce(&mut Peer) -> T) -> T {
        work(lock(&self.peers).entry(cluster).or_insert_with(|| Peer::new(clock::now())))
    }

    /// Returns the state of this term, if this node holds its cluster's permit now.
    pub(super) fn leading(&self) -> Option<Arc<LeaderState>> {
        let term = self.cluster.permit()?.term();
        lock(&self.leader_state).clone().filter(|leader_state| leader_state.term == term)
    }

    /// Like [`FleetContext::leading`], but waits out a lapse of the permit while this node still leads.
    pub(super) async fn wait_leading(&self) -> Option<Arc<LeaderState>> {
        let deadline = clock::after(CALL_TIMEOUT);
        loop {
            match self.leading() {
                None if self.cluster.leading().is_some() && clock::now() < deadline => {
                    tokio::time::sleep(PERMIT_POLL_INTERVAL).await;
                }
                leader_state => return leader_state,
            }
        }
    }

    /// Returns `term` with the index up to which its entries are placed.
    pub(super) fn placed(&self, term: Term) -> (Term, Option<LogIndex>) {
        (term, self.cluster.placed().filter(|(leading, _)| *leading == term).and_then(|(_, index)| index))
    }

    /// Returns the nodes of `cluster` in the order in which they are called.
    pub(super) fn nodes_of(&self, cluster: ClusterNumber) -> Vec<u64> {
        let nodes = self
            .view(|fleet| Some(fleet.roster.members.get(&cluster)?.contact.nodes.keys().copied().collect()));
        self.peer(cluster, |peer| peer.order(nodes.flatten().unwrap_or_default()))
    }

    /// Calls a node of `cluster`: at `attempt` 0 the one that last reported, which is mostly its leader.
    pub(super) fn call(
        &self,
        (cluster, attempt): (ClusterNumber, usize),
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, LinkError>> {
        let nodes = self.nodes_of(cluster);
        match nodes.get(attempt % nodes.len().max(1)) {
            Some(node) => self.link.call(cluster, *node, service, request, timeout),
            None => Box::pin(std::future::ready(Err(LinkError::Unreachable("no node is known".into())))),
        }
    }

    /// Calls like [`FleetContext::call`], and reads the answer. Any failure comes as its text.
    pub(super) async fn ask(
        &self,
        to: (ClusterNumber, usize),
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Answer, String> {
        let answer = self.call(to, service, request, timeout).await.map_err(|error| error.to_string())?;
        match codec::decode("answer", &answer).map_err(|error| error.to_string())? {
            Answer::Failed(why) => Err(why),
            answer => Ok(answer),
        }
    }

    /// Proposes a command. One with `content` is also placed, unless it is a piece.
    pub(super) fn propose(
        &self,
        change: FleetCommand,
        content: Bytes,
        fence: Fence,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        let is_copy = matches!(change, FleetCommand::Copy { .. });
        let command = Command::Fleet { change }.encode().into();
        Box::pin(self.cluster.propose(command, content, fence, is_copy, clock::after(COMMIT_TIMEOUT)))
    }

    /// Commits a command, and waits until this node has applied it.
    pub(super) async fn commit(&self, change: FleetCommand, fence: Fence) -> Result<CommandResult, String> {
        if let FleetCommand::Merge(roster) = &change {
            let removes = |fleet: &FleetTable| {
                !fleet.own_member().is_removed
                    && roster.members.get(&fleet.own).is_some_and(|it| it.is_removed)
            };
            self.has_proposed_removal.fetch_or(self.view(removes) == Some(true), Ordering::Relaxed);
        }
        let outcome = match self.propose(change, Bytes::new(), fence).await {
            Ok(proposed) => {
                let applied = self.cluster.wait_until_applied(proposed.at.index.0 + 1);
                tokio::time::timeout(COMMIT_TIMEOUT, applied).await.ok();
                proposed.outcome
            }
            Err(ProposeError::Refused { outcome, .. }) => outcome,
            Err(error) => return Err(error.to_string()),
        };
        match CommandResult::decode(&outcome) {
            Some(result @ (CommandResult::Done | CommandResult::Kept(_))) => Ok(result),
            Some(CommandResult::LevelTooLow) => {
                Err("a fleet needs every node of the cluster upgraded".into())
            }
            Some(CommandResult::Conflict) => {
                Err("it does not fit this cluster's membership of a fleet".into())
            }
            other => Err(format!("the cluster answered {other:?}")),
        }
    }
}
