//! Shows each defect with the bare network, and its absence with the guarded one.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Unreachable;
use openraft::testing::log::StoreBuilder;
use openraft::{Config, EntryPayload};
use tokio::sync::watch;
use tokio::time::timeout;

use super::*;
use crate::contract::{Builder, at};
use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::{Entry, Proposal, SnapshotMeta, log_id, stored_vote};

const PATIENCE: Duration = Duration::from_secs(30);
const FOLLOWER: u64 = 2;

/// What a scripted follower does, and what it was asked.
#[derive(Default)]
struct Script {
    /// Fails every append that has entries.
    refuses_entries: bool,
    /// Answers a conflict to every append that names an earlier entry.
    has_lost_log: bool,
    /// Holds back the answers to snapshots and to appends with entries.
    delays_answers: bool,
    /// Number of further appends that fail.
    failures: u32,
    snapshots: u32,
}

/// The follower at the other end of a link.
#[derive(Clone)]
enum Follower {
    Real(Raft),
    Scripted(watch::Sender<Script>),
}

fn scripted(script: Script) -> (Follower, watch::Sender<Script>) {
    let script = watch::Sender::new(script);
    (Follower::Scripted(script.clone()), script)
}

async fn until(script: &watch::Sender<Script>, condition: impl FnMut(&Script) -> bool) {
    drop(timeout(PATIENCE, script.subscribe().wait_for(condition)).await.unwrap().unwrap());
}

impl RaftNetworkFactory<TypeConfig> for Follower {
    type Network = Follower;

    async fn new_client(&mut self, _target: u64, _node: &Member) -> Follower {
        self.clone()
    }
}

impl RaftNetworkV2<TypeConfig> for Follower {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let script = match self {
            Follower::Real(raft) => return Ok(raft.append_entries(request).await.unwrap()),
            Follower::Scripted(script) => script,
        };
        let has_entries = !request.entries.is_empty();
        let fails = script.borrow().failures > 0;
        script.send_modify(|script| script.failures -= u32::from(fails));
        if fails || has_entries && script.borrow().refuses_entries {
            return Err(RPCError::Unreachable(Unreachable::from_string("scripted")));
        }
        if request.prev_log_id.is_some() && script.borrow().has_lost_log {
            return Ok(AppendEntriesResponse::Conflict);
        }
        until(script, |script| !(has_entries && script.delays_answers)).await;
        Ok(AppendEntriesResponse::Success)
    }

    async fn vote(
        &mut self,
        _request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        unreachable!("a learner has no vote")
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let script = match self {
            Follower::Real(raft) => return Ok(raft.install_full_snapshot(vote, snapshot).await.unwrap()),
            Follower::Scripted(script) => script,
        };
        script.send_modify(|script| script.snapshots += 1);
        until(script, |script| !script.delays_answers).await;
        Ok(SnapshotResponse::new(vote))
    }
}

fn vote() -> Vote {
    Vote::new_committed(1, 1)
}

fn option() -> RPCOption {
    RPCOption::new(PATIENCE)
}

/// Returns an append of the committed entry `index`.
fn append(index: u64) -> AppendEntriesRequest<TypeConfig> {
    let id = |index| log_id(at(index));
    AppendEntriesRequest {
        vote: vote(),
        prev_log_id: index.checked_sub(1).map(id),
        entries: vec![Entry { log_id: id(index), payload: EntryPayload::Blank }],
        leader_commit: Some(id(index)),
    }
}

/// Sends a snapshot that ends at entry 1 and has no contents.
async fn send_snapshot(
    link: &mut impl RaftNetworkV2<TypeConfig, SnapshotData = SnapshotSource>,
) -> Result<Vote, StreamingError<TypeConfig>> {
    let meta = SnapshotMeta { last_log_id: Some(log_id(at(1))), last_membership: Default::default() };
    let snapshot = Snapshot { meta, snapshot: SnapshotSource::None };
    Ok(link.full_snapshot(vote(), snapshot, pending(), option()).await?.vote)
}

async fn guarded(follower: Follower) -> GuardedLink<Follower> {
    GuardedNetwork::new(follower).new_snapshot_client(FOLLOWER, &Member::default()).await
}

#[tokio::test]
async fn p2_a_snapshot_counts_only_once_the_follower_has_synced_its_entries() {
    let ((), store, state_machine) = Builder.build().await.unwrap();
    let (log, network) = (store.log.clone(), scripted(Script::default()).0);
    let raft = Raft::new(FOLLOWER, Arc::default(), network, store, state_machine).await.unwrap();
    assert!(raft.append_entries(append(0)).await.unwrap().is_success());

    let (stall, stalled) = std::sync::mpsc::channel();
    let (resume, resumed) = std::sync::mpsc::channel();
    let stall_writer = move |_| {
        stall.send(()).unwrap();
        resumed.recv_timeout(PATIENCE).unwrap_or_default()
    };
    log.save_vote(stored_vote(&vote()), Box::new(stall_writer));
    stalled.recv().unwrap();
    let mut unsynced = pin!(raft.append_entries(append(1)));
    assert!(unsynced.as_mut().now_or_never().is_none());
    raft.wait(Some(PATIENCE)).applied_index_at_least(Some(1), "known as committed").await.unwrap();

    let mut bare = Follower::Real(raft.clone());
    let early = timeout(PATIENCE / 2, send_snapshot(&mut bare)).await;
    assert_eq!(early.expect("openraft answers before the sync; if not, drop the guard").unwrap(), vote());

    let mut link = guarded(bare).await;
    let mut answer = pin!(send_snapshot(&mut link));
    assert!(timeout(Duration::from_millis(200), &mut answer).await.is_err(), "entry 1 is not synced");
    resume.send(()).unwrap();
    assert_eq!(timeout(PATIENCE, answer).await.unwrap().unwrap(), vote());
}

/// Returns the last index that `leader` counts for the follower.
fn matched(leader: &Raft) -> Option<u64> {
    let metrics = leader.metrics();
    let metrics = metrics.borrow_watched();
    metrics.replication.as_ref()?.get(&FOLLOWER)?.map(|id| id.index())
}

async fn until_matched(leader: &Raft, index: Option<u64>, why: &str) {
    let mut metrics = leader.metrics();
    while matched(leader) != index {
        timeout(PATIENCE, metrics.changed()).await.expect(why).unwrap();
    }
}

/// Sends a snapshot up to entry 3, whose answer arrives after a heartbeat has found the log empty.
async fn late_answer_to_a_snapshot<F>(network: F, script: &watch::Sender<Script>) -> Raft
where
    F: RaftNetworkFactory<TypeConfig>,
    F::Network: openraft::network::NetSnapshot<TypeConfig, SnapshotData = SnapshotSource>,
{
    let ((), store, state_machine) = Builder.build().await.unwrap();
    let config = Config { enable_heartbeat: false, allow_log_reversion: Some(true), ..Config::default() };
    let leader = Raft::new(1, Arc::new(config), network, store, state_machine).await.unwrap();
    leader.initialize(BTreeMap::from([(1, Member::default())])).await.unwrap();
    leader.wait(Some(PATIENCE)).applied_index_at_least(Some(1), "the first entry").await.unwrap();
    leader.add_learner(FOLLOWER, Member::default(), false).await.unwrap();
    until_matched(&leader, Some(2), "the follower catches up").await;

    script.send_modify(|script| (script.refuses_entries, script.delays_answers) = (true, true));
    leader.client_write(Proposal { command: "next".into(), body: "".into() }).await.unwrap();
    leader.trigger().snapshot().await.unwrap();
    leader.wait(Some(PATIENCE)).snapshot(log_id(at(3)), "a checkpoint").await.unwrap();
    leader.trigger().purge_log(3).await.unwrap();
    until(script, |script| script.snapshots == 1).await;

    script.send_modify(|script| script.has_lost_log = true);
    leader.trigger().heartbeat().await.unwrap();
    until_matched(&leader, None, "a heartbeat finds the loss").await;
    script.send_modify(|script| script.delays_answers = false);
    leader
}

#[tokio::test]
async fn p2_a_snapshot_that_the_follower_has_lost_does_not_count() {
    let (follower, script) = scripted(Script::default());
    let leader = late_answer_to_a_snapshot(follower, &script).await;
    until_matched(&leader, Some(3), "openraft believes the late answer; if not, drop the guard").await;

    let (follower, script) = scripted(Script::default());
    let leader = late_answer_to_a_snapshot(GuardedNetwork::new(follower), &script).await;
    until(&script, |script| script.snapshots > 1).await;
    assert_eq!(matched(&leader), None);
    script.send_modify(|script| script.has_lost_log = false);
    until_matched(&leader, Some(3), "a later snapshot counts").await;
}

#[tokio::test]
async fn p2_an_answer_from_before_a_loss_does_not_count() {
    // Only a heartbeat's conflict proves a loss, and only for its own follower.
    for (target, is_heartbeat, counts) in [(FOLLOWER, true, false), (FOLLOWER, false, true), (3, true, true)]
    {
        let (follower, script) = scripted(Script { delays_answers: true, ..Script::default() });
        let (mut network, member) = (GuardedNetwork::new(follower), Member::default());
        let mut appends = network.new_client(FOLLOWER, &member).await;
        let mut other = match is_heartbeat {
            true => network.new_heartbeat_client(target, &member).await,
            false => network.new_client(target, &member).await,
        };
        let mut late = Box::pin(appends.append_entries(append(1), option()));
        assert!(late.as_mut().now_or_never().is_none());
        script.send_modify(|script| script.has_lost_log = true);
        let empty = AppendEntriesRequest { entries: Vec::new(), ..append(1) };
        assert!(other.append_entries(empty, option()).await.unwrap().is_conflict());
        script.send_modify(|script| script.delays_answers = false);
        assert_eq!(late.await.is_ok(), counts, "node {target}, heartbeat: {is_heartbeat}");
        assert!(appends.append_entries(append(0), option()).await.unwrap().is_success(), "a new stream");
    }
}

#[tokio::test]
async fn a_snapshot_outlasts_a_few_broken_connections() {
    for (failures, counts) in [(CONFIRM_ATTEMPTS_MAX - 1, true), (CONFIRM_ATTEMPTS_MAX, false)] {
        let (follower, script) = scripted(Script { failures, ..Script::default() });
        assert_eq!(send_snapshot(&mut guarded(follower).await).await.is_ok(), counts, "{failures} failures");
        assert_eq!(script.borrow().snapshots, 1);
    }
}
