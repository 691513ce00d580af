//! Starts a node, in this order:
//!
//! 1. Set the log aside if its history gave way. Open it, salvaging it if damaged, and restore the
//!    last checkpoint.
//! 2. Answer peers, and ask them whether this node was removed or has lost writes.
//! 3. Negotiate the first formation, if the node is empty.
//! 4. Start Raft and apply the entries known to be committed.
//! 5. Fetch missing bodies and erase settled ones.
//!
//! Only then may the node serve clients and campaign. A large log that shows no damage serves
//! before step 5, which reads the whole queue.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::TryFutureExt;
use futures_util::future::{BoxFuture, try_join};
use holdfast_storage::{Identity, Log, LogIndex, LogPosition, OpenError, Recovered, Rows};
use openraft::{Config, SnapshotPolicy};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::cluster::{Cluster, ClusterShared};
use crate::history::{comparison, set_aside};
use crate::limits::APPEND_ENTRIES_MAX;
use crate::machine::StateMachine;
use crate::net::Listener;
use crate::peer::client::{LocalNode, Peer};
use crate::peer::frame::{FormationState, KnownMembers};
use crate::peer::network::RaftTransport;
use crate::peer::server::serve;
use crate::placement::Member;
use crate::placement::wait::PlacementWaiter;
use crate::quorum_contact::QuorumContact;
use crate::raft::state_machine_adapter::{Raft, StartupBodies, StateMachineAdapter};
use crate::raft::types::position;
use crate::recovery::fencing::{RecoveryFence, is_marked_removed};
use crate::recovery::recovery_peers::RecoveryPeers;
use crate::recovery::{affected_messages, repair};
use crate::role::RoleChanges;
use crate::settings::{ClusterSettings, Removal, StartError};
use crate::snapshot::fetch;
use crate::supervision::{self, OnFatal};
use crate::sync::lock;
use crate::{
    clock, formation, housekeeping, leadership, lease, link_trials, membership, read_index_task, removal,
};

/// Time allowed for applying the committed entries after the checkpoint.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(600);
/// With fewer cores, a thread for forwarded mail costs more in wake-ups than it gains.
const FORWARDED_THREAD_CORES_MIN: usize = 4;

/// Starts consensus on its own thread and runtime. Returns when the node may serve.
///
/// # Errors
/// [`StartError`], before anything was promised to a peer.
pub fn start(
    mut settings: ClusterSettings,
    machine: Arc<Mutex<dyn StateMachine>>,
) -> Result<Cluster, StartError> {
    let (tell, told) = std::sync::mpsc::channel();
    let failed = |e: std::io::Error| StartError::State(format!("starting the consensus thread: {e}"));
    let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let forwarded = forwarded_runtime().transpose().map_err(failed)?;
    let on_fatal = OnFatal::from(settings.on_fatal);
    let on_panic = on_fatal.clone();
    settings.on_fatal = Box::new(move |why| on_fatal(why));
    std::thread::Builder::new()
        .name("consensus".into())
        .spawn(move || {
            supervision::report_panics(on_panic);
            let forwarded = forwarded.as_ref().map(|runtime| runtime.handle().clone());
            let started = Box::new(move |started| drop(tell.send(started)));
            runtime.block_on(run_boxed(settings, machine, forwarded, started));
        })
        .map_err(failed)?;
    told.recv().map_err(|_| StartError::State("the consensus thread ended".into()))?
}

/// Creates the thread that takes forwarded mail off the consensus thread, if there are cores for it.
/// Test builds always have it, so that small machines test it too.
fn forwarded_runtime() -> Option<std::io::Result<Runtime>> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let build =
        || Builder::new_multi_thread().worker_threads(1).thread_name("forwarded").enable_all().build();
    (cores >= FORWARDED_THREAD_CORES_MIN || cfg!(debug_assertions)).then(build)
}

/// Runs consensus on the caller's runtime until Raft stops. Calls `started` once, when the node may
/// serve or has failed to start.
pub fn run(
    settings: ClusterSettings,
    machine: Arc<Mutex<dyn StateMachine>>,
    started: impl FnOnce(Result<Cluster, StartError>) + Send + 'static,
) -> BoxFuture<'static, ()> {
    run_boxed(settings, machine, None, Box::new(started))
}

type OnStarted = Box<dyn FnOnce(Result<Cluster, StartError>) + Send>;

#[inline(never)]
fn run_boxed(
    mut settings: ClusterSettings,
    machine: Arc<Mutex<dyn StateMachine>>,
    forwarded: Option<Handle>,
    started: OnStarted,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let keep_entries = settings.keep_entries;
        let checkpoint_after = settings.checkpoint_after;
        let on_fatal = std::mem::replace(&mut settings.on_fatal, Box::new(|_| {}));
        let booted = boot(settings, machine, forwarded.unwrap_or_else(Handle::current)).await;
        let keep = booted.as_ref().ok().cloned();
        started(booted);
        if let Some(cluster) = keep {
            let why = tokio::select! {
                biased;
                why = supervision::core_stopped(cluster.raft()) => why,
                Err(why) = check_bodies(&cluster) => why,
                why = housekeeping::run(cluster.clone(), keep_entries, checkpoint_after) => why,
            };
            on_fatal(&why);
        }
    })
}

async fn boot(
    settings: ClusterSettings,
    machine: Arc<Mutex<dyn StateMachine>>,
    forwarded: Handle,
) -> Result<Cluster, StartError> {
    let began = clock::now();
    let listener = Listener::bind(&settings.listen)
        .await
        .map_err(|error| StartError::Listen { address: settings.listen.clone(), error })?;
    let config = raft_config(&settings);
    let mut node = StartingNode::new(settings, machine, began)?;
    let disk = node.settings.disk.clone();
    let failed = |error| OpenError::Io { what: format!("setting the log in {} aside", disk.name()), error };
    set_aside::move_log(&disk).map_err(failed)?;
    let (log, recovered) = node.open_log().await?;
    set_aside::hold_back(&*disk, &log).await.map_err(failed)?;
    let Recovered { pristine, ambiguous_tail, summarized, folded, .. } = recovered;
    if summarized + folded > 0 {
        let took_ms = clock::now().duration_since(began).as_millis() as u64;
        tracing::info!(segments = summarized, folded, took_ms, "the log was opened from summaries");
    }
    let found = FoundLog {
        pristine,
        ambiguous_tail,
        was_salvaged: recovered.kept.is_some(),
        is_summarized: summarized > 0 && recovered.doubt.is_none(),
        committed: log.committed(),
    };
    let (cluster, addresses) = node.restore(Arc::new(log), recovered).await?;
    tokio::spawn(serve(listener, cluster.clone(), forwarded));
    tokio::spawn(fetch::expire_stalled_snapshots(cluster.clone()));
    // Must follow `serve`, or two nodes that lost entries would wait for each other.
    tokio::select! {
        biased;
        joined = join(&cluster, config, addresses, found) => joined?,
        removal = cluster.removed() => return Err(removal.into()),
    }
    Ok(cluster)
}

/// The state of the log when it was opened.
struct FoundLog {
    pristine: bool,
    ambiguous_tail: bool,
    was_salvaged: bool,
    /// True if the log is large, and has no trace of a loss.
    is_summarized: bool,
    committed: Option<LogPosition>,
}

/// Runs the steps that depend on peers. A removed node could wait in them without end.
async fn join(
    cluster: &Cluster,
    config: Config,
    addresses: BTreeMap<u64, String>,
    found: FoundLog,
) -> Result<(), StartError> {
    let FoundLog { pristine, ambiguous_tail, was_salvaged, is_summarized, committed } = found;
    let inner = &cluster.inner;
    if !pristine {
        let peers = RecoveryPeers::new(inner.local.clone(), inner.startup_members.clone(), cluster.peers());
        // Before Raft starts, or two dropped nodes would form a quorum of their own.
        let membership = cluster.check_membership().map_err(StartError::Removed);
        let writes = repair::detect_lost_writes(cluster, peers, ambiguous_tail).map_err(StartError::State);
        try_join(membership, writes).await?;
    }
    let forms_cluster = match formation::state(cluster) {
        FormationState::Formed(_) => false,
        FormationState::Pristine | FormationState::Prepared => formation::negotiate(cluster).await?,
    };
    repair::repair_entry_bodies(cluster).await.map_err(StartError::State)?;
    let lost_entries = was_salvaged || inner.log.doubt().is_some();

    start_raft(cluster, config, addresses).await?;
    if forms_cluster {
        let formed = cluster.raft().initialize(inner.configured.clone()).await;
        formed.map_err(|e| StartError::State(format!("first formation: {e}")))?;
    }
    // Nothing may read the state before it has reached the last known commit.
    if let Some(committed) = committed {
        wait_until_applied(cluster, committed.index).await?;
    }
    if lost_entries {
        repair::catch_up(cluster).await;
    }
    finish_recovery(cluster, is_summarized && !lost_entries).await.map_err(StartError::State)?;
    schedule_elections(cluster);
    Ok(())
}

/// A node whose state is not restored yet. It can ask its peers but does not answer them.
struct StartingNode {
    settings: ClusterSettings,
    machine: Arc<Mutex<dyn StateMachine>>,
    began: Instant,
    local: Arc<LocalNode>,
    fence: RecoveryFence,
    /// The other members in the node file.
    peers: BTreeMap<u64, Peer>,
}

impl StartingNode {
    fn new(
        mut settings: ClusterSettings,
        machine: Arc<Mutex<dyn StateMachine>>,
        began: Instant,
    ) -> Result<StartingNode, StartError> {
        if is_marked_removed(&*settings.disk)? {
            return Err(Removal::Recorded.into());
        }
        let fence = RecoveryFence::load(&*settings.disk)?;
        if fence.is_unfinished {
            return Err(StartError::UnfinishedRecovery);
        }
        // The node file may still list them, and no repair may rely on their logs.
        settings.members.retain(|id, _| !fence.dropped.contains(id));
        let local = Arc::new(LocalNode {
            cluster: settings.cluster.clone(),
            id: settings.id,
            tls: settings.tls.clone(),
            outgoing_snapshots: Arc::default(),
            contact: Mutex::new(QuorumContact::new(began)),
            elections: Mutex::default(),
            outbound: Default::default(),
            inbound: Default::default(),
            shared_settings: settings.shared_settings.clone(),
            moves: Mutex::default(),
            file_addresses: std::mem::take(&mut settings.file_addresses),
            history: Arc::default(),
            sightings: Default::default(),
            kept_bodies: Default::default(),
            forwarders: Default::default(),
            is_routine: settings.is_routine,
        });
        let peers = peers_of(&local, &settings.members);
        Ok(StartingNode { settings, machine, began, local, fence, peers })
    }

    /// Opens the log. A damaged log is salvaged once the peers' answers show that this is safe.
    async fn open_log(&mut self) -> Result<(Log, Recovered), StartError> {
        let disk = self.settings.disk.clone();
        let options = self.settings.log.clone();
        let identity = Identity { cluster: self.local.cluster.clone(), node: self.local.id };
        let mut damage = match Log::open(disk.clone(), identity.clone(), options.clone()) {
            Err(OpenError::Lost(damage)) => damage,
            opened => return Ok(opened?),
        };
        affected_messages::name(&mut damage, &*disk, &options.keys, &*lock(&self.machine));
        if self.peers.is_empty() {
            return Err(OpenError::Lost(damage).into());
        }
        tracing::error!(%damage, "the log is damaged; this node asks the others before it takes part");
        let peers = RecoveryPeers::new(self.local.clone(), None, self.peers.clone());
        let last = damage.last.map(|at| at.term);
        let reset = tokio::select! {
            biased;
            reset = repair::reset(peers, &damage) => reset,
            removal = removal::watch(&self.local, &*disk, &self.peers, last) => return Err(removal.into()),
        };
        // A removed node keeps its log for an export, because it would never get a snapshot.
        removal::check(&self.local, &*disk, &self.peers, last).await?;
        Ok(Log::salvage(disk, identity, options, reset)?)
    }

    /// Restores the last checkpoint. Returns a handle without Raft, and the addresses of its peers.
    async fn restore(
        self,
        log: Arc<Log>,
        recovered: Recovered,
    ) -> Result<(Cluster, BTreeMap<u64, String>), StartError> {
        let StartingNode { settings, machine, began, local, fence, mut peers } = self;
        let ClusterSettings {
            id, members: configured, disk, index, reserve_bytes, election_ms, on_fork, ..
        } = settings;
        let rows = Arc::new(Rows::new(log.clone(), Some(index), reserve_bytes));
        let history = local.history.clone();
        let (state_machine, applied) = StateMachineAdapter::restore(
            machine.clone(),
            log.clone(),
            rows.clone(),
            history,
            recovered.checkpoint,
        )
        .map_err(StartError::State)?;
        // The membership in the log overrides the node file.
        let (startup_members, logged) = members_of_log(&log, &state_machine).await;
        let members = if logged.is_empty() { &configured } else { &logged };
        let mut addresses = addresses_of(members);
        if addresses != addresses_of(&configured) {
            peers = peers_of(&local, members);
        }
        addresses.remove(&id);
        let lease_duration = Duration::from_millis(election_ms.1);
        let inner = ClusterShared {
            id,
            log,
            disk,
            fence,
            dispute: Mutex::default(),
            has_given_way: AtomicBool::new(false),
            on_fork,
            has_one_voter: AtomicBool::new(false),
            rows,
            machine,
            state_machine,
            incoming_snapshot: tokio::sync::Mutex::default(),
            installing: tokio::sync::Mutex::default(),
            outgoing_snapshots: local.outgoing_snapshots.clone(),
            raft: OnceLock::new(),
            placement_waiter: OnceLock::new(),
            peers: Mutex::new(peers),
            changing: tokio::sync::Mutex::default(),
            local,
            configured,
            startup_members,
            applied,
            lease_duration,
            votes_from: lease::votes_from(began, lease_duration),
            handed_over: AtomicU64::new(0),
            prepared: Mutex::new(!recovered.pristine),
            starts: recovered.boots,
            has_recovered: AtomicBool::new(false),
            has_checked_bodies: AtomicBool::new(false),
            read_index: Mutex::default(),
            role_changes: Default::default(),
            failed_trials: Mutex::default(),
            status_extension: OnceLock::new(),
            shared_report: Mutex::default(),
            grid: clock::Grid::new(began),
            answerer: OnceLock::new(),
            reserve_bytes,
            refused_body: Mutex::default(),
            backpressure: Arc::default(),
        };
        Ok((Cluster { inner: Arc::new(inner) }, addresses))
    }
}

/// Creates a client for each of `members` except this node.
fn peers_of(local: &Arc<LocalNode>, members: &BTreeMap<u64, Member>) -> BTreeMap<u64, Peer> {
    let others = members.iter().filter(|(id, _)| **id != local.id);
    others.map(|(id, member)| (*id, Peer::new(local.clone(), *id, member.address.clone()))).collect()
}

fn addresses_of(members: &BTreeMap<u64, Member>) -> BTreeMap<u64, String> {
    members.iter().map(|(id, member)| (*id, member.address.clone())).collect()
}

/// Returns the voters and all members of the log's newest membership, committed or not, if any.
async fn members_of_log(
    log: &Arc<Log>,
    state_machine: &StateMachineAdapter,
) -> (Option<KnownMembers>, BTreeMap<u64, Member>) {
    let mut store = state_machine.log_store();
    let mut machine = state_machine.clone();
    let found = openraft::storage::StorageHelper::new(&mut store, &mut machine).get_membership().await;
    let Ok(found) = found else { return (None, state_machine.members()) }; // Repaired later.
    let known = log.committed().map(|at| at.index);
    let is_committed = found.effective().log_id().as_ref().map(|id| position(id).index) <= known;
    // The previous members count until the change is committed.
    let before = found.committed().nodes().filter(|_| !is_committed);
    let members = before.chain(found.effective().nodes()).map(|(id, member)| (*id, member.clone())).collect();
    (KnownMembers::of(found.effective()), members)
}

fn raft_config(settings: &ClusterSettings) -> Config {
    Config {
        cluster_name: settings.cluster.clone(),
        election_timeout_min: settings.election_ms.0,
        election_timeout_max: settings.election_ms.1,
        heartbeat_interval: settings.heartbeat_ms,
        install_snapshot_timeout: 600_000,
        max_payload_entries: APPEND_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::Never,
        // A follower that lost entries gets them again, and votes as if it had them (see `repair`).
        allow_log_reversion: Some(true),
        // Only `housekeeping` purges the log.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        enable_elect: false,
        ..Config::default()
    }
}

/// Starts Raft, with elections disabled, and the tasks that track placement and membership.
async fn start_raft(
    cluster: &Cluster,
    config: Config,
    addresses: BTreeMap<u64, String>,
) -> Result<(), StartError> {
    let inner = &cluster.inner;
    let config = config.validate().map_err(|e| StartError::State(format!("consensus settings: {e}")))?;
    let network = RaftTransport { local: inner.local.clone() };
    let store = inner.state_machine.log_store();
    let raft = Raft::new(inner.id, Arc::new(config), network, store, inner.state_machine.clone())
        .await
        .map_err(|e| StartError::State(format!("starting consensus: {e}")))?;
    tokio::spawn(RoleChanges::of(&raft).announce(inner.role_changes.clone()));
    drop(inner.placement_waiter.set(PlacementWaiter::new(raft.clone())));
    drop(inner.raft.set(raft.clone()));
    tokio::spawn(membership::track_peers(cluster.clone(), raft, addresses));
    tokio::spawn(membership::finish_joint_changes(cluster.clone()));
    tokio::spawn(leadership::log_isolation(cluster.clone()));
    tokio::spawn(comparison::begin_marks(cluster.clone()));
    Ok(())
}

async fn wait_until_applied(cluster: &Cluster, index: LogIndex) -> Result<(), StartError> {
    let mut applied = cluster.applied();
    tokio::time::timeout(REPLAY_TIMEOUT, applied.wait_for(|next| *next > index.0))
        .await
        .map_err(|_| StartError::State("replaying the log took too long".into()))?
        .map_err(|e| StartError::State(e.to_string()))?;
    Ok(())
}

/// Marks the node as recovered. Unless it `checks_later`, it first checks its bodies, and then waits
/// until the settled ones are erased.
async fn finish_recovery(cluster: &Cluster, checks_later: bool) -> Result<(), String> {
    let inner = &cluster.inner;
    inner.state_machine.started();
    let erased = if checks_later { 0 } else { check_bodies(cluster).await? };
    inner.has_recovered.store(true, Ordering::Relaxed);
    tokio::spawn(read_index_task::poll_leader(cluster.clone()));
    tokio::spawn(link_trials::run(cluster.clone()));
    while erased > 0 && inner.log.erase_backlog() > 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Compares the stored bodies with the state, once per start: fetches missing ones and erases
/// settled ones. Returns the number of those.
async fn check_bodies(cluster: &Cluster) -> Result<usize, String> {
    let inner = &cluster.inner;
    if inner.has_checked_bodies.load(Ordering::Relaxed) {
        return Ok(0);
    }
    let StartupBodies { erased, applied, needed } =
        inner.state_machine.erase_unneeded_bodies().await.map_err(|e| e.to_string())?;
    repair::repair_state_bodies(cluster, applied, needed).await?;
    inner.has_checked_bodies.store(true, Ordering::Relaxed);
    tokio::spawn(repair::watch(cluster.clone()));
    if erased > 0 {
        tracing::info!(bodies = erased, "erasing what settled while this node was down");
    }
    Ok(erased)
}

/// Lets this node campaign once any lease that it granted before the restart has expired.
fn schedule_elections(cluster: &Cluster) {
    let raft = cluster.raft().clone();
    let votes_from = cluster.inner.votes_from;
    tokio::spawn(async move {
        tokio::time::sleep_until(votes_from.into()).await;
        raft.runtime_config().elect(true);
    });
}
