//! Tests that a leader counts only copies that a follower has synced and has not reported lost. The
//! commit index and [placement](crate::placement) both rest on that count.

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::testing::log::StoreBuilder;
use openraft::{Config, EntryPayload, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::watch;
use tokio::time::timeout;

use super::snapshot_sync::{CONFIRM_ATTEMPTS_MAX, confirm};
use crate::contract::{Builder, at};
use crate::placement::Member;
use crate::raft::state_machine_adapter::{Raft, Snapshot, SnapshotSource};
use crate::raft::types::{Entry, Proposal, SnapshotMeta, TypeConfig, Vote, log_id, stored_vote};

const PATIENCE: Duration = Duration::from_secs(30);
const FOLLOWER: u64 = 2;

/// What a scripted follower does, and what it was asked.
#[derive(Default)]
struct Script {
    /// Fails every append that has entries.
    refuses_entries: bool,
    /// Answers a conflict to every append that names an earlier entry.
    has_lost_log: bool,
    /// Holds back the answer to each copy that arrives after this many.
    answers_max: Option<u32>,
    /// Number of further appends that fail.
    failures: u32,
    /// Snapshots and appends with entries that have arrived.
    copies: u32,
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

/// Counts a copy, and waits until the script lets it be answered.
async fn hold_answer(script: &watch::Sender<Script>) {
    script.send_modify(|script| script.copies += 1);
    let number = script.borrow().copies;
    until(script, |script| script.answers_max.is_none_or(|max| number <= max)).await;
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
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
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
        if let Some(log_id) = request.prev_log_id
            && script.borrow().has_lost_log
        {
            return Ok(Err(AppendError::Conflict { log_id, hint: None }));
        }
        if has_entries {
            hold_answer(script).await;
        }
        Ok(Ok(request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)))
    }

    async fn vote(
        &mut self,
        _request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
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
        hold_answer(script).await;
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

async fn confirm_snapshot(mut follower: Follower) -> Option<Vote> {
    confirm(&mut follower, vote(), Some(log_id(at(1))), option()).await.ok()
}

#[tokio::test]
async fn p2_a_snapshot_counts_only_once_the_follower_has_synced_its_entries() {
    let ((), store, state_machine) = Builder.build().await.unwrap();
    let log = store.log.clone();
    let network = scripted(Script::default()).0;
    let raft = Raft::new(FOLLOWER, Arc::default(), network, store, state_machine).await.unwrap();
    assert!(raft.append_entries(append(0)).await.unwrap().is_ok());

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

    let mut follower = Follower::Real(raft.clone());
    let mut confirmed = pin!(confirm_snapshot(follower.clone()));
    let mut answer = pin!(send_snapshot(&mut follower));
    assert!(timeout(Duration::from_millis(200), &mut answer).await.is_err(), "entry 1 is not synced");
    assert!(timeout(Duration::from_millis(200), &mut confirmed).await.is_err(), "entry 1 is not synced");
    resume.send(()).unwrap();
    assert_eq!(timeout(PATIENCE, answer).await.unwrap().unwrap(), vote());
    assert_eq!(timeout(PATIENCE, confirmed).await.unwrap(), Some(vote()));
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

/// Sends entry 3, whose answer arrives after a heartbeat has found the follower's log empty.
async fn check_late_answer(is_snapshot: bool) {
    let (network, script) = scripted(Script::default());
    let ((), store, state_machine) = Builder.build().await.unwrap();
    let config = Config { enable_heartbeat: false, allow_log_reversion: Some(true), ..Config::default() };
    let leader = Raft::new(1, Arc::new(config), network, store, state_machine).await.unwrap();
    leader.initialize(BTreeMap::from([(1, Member::default())])).await.unwrap();
    leader.wait(Some(PATIENCE)).applied_index_at_least(Some(1), "the first entry").await.unwrap();
    leader.add_learner(FOLLOWER, Member::default(), false).await.unwrap();
    until_matched(&leader, Some(2), "the follower catches up").await;

    let before = script.borrow().copies;
    script.send_modify(|script| (script.refuses_entries, script.answers_max) = (is_snapshot, Some(before)));
    leader.client_write(Proposal::new("next".into(), "".into())).await.unwrap();
    if is_snapshot {
        leader.trigger().snapshot().await.unwrap();
        leader.wait(Some(PATIENCE)).snapshot(log_id(at(3)), "a checkpoint").await.unwrap();
        leader.trigger().purge_log(3).await.unwrap();
    }
    until(&script, |script| script.copies > before).await;

    script.send_modify(|script| script.has_lost_log = true);
    leader.trigger().heartbeat().await.unwrap();
    until_matched(&leader, None, "a heartbeat finds the loss").await;
    script.send_modify(|script| script.answers_max = Some(before + 1));
    let counted = timeout(Duration::from_millis(300), until_matched(&leader, Some(3), "never")).await;
    assert!(counted.is_err(), "the late answer counts");
    until(&script, |script| script.copies > before + 1).await;
    assert_eq!(matched(&leader), None);
    script.send_modify(|script| (script.has_lost_log, script.answers_max) = (false, None));
    until_matched(&leader, Some(3), "a later copy counts").await;
}

#[tokio::test]
async fn p2_a_snapshot_that_the_follower_has_lost_does_not_count() {
    check_late_answer(true).await;
    assert_eq!(confirm_snapshot(scripted(Script { has_lost_log: true, ..Script::default() }).0).await, None);
}

#[tokio::test]
async fn p2_an_answer_from_before_a_loss_does_not_count() {
    check_late_answer(false).await;
}

#[tokio::test]
async fn a_snapshot_outlasts_a_few_broken_connections() {
    for (failures, counts) in [(CONFIRM_ATTEMPTS_MAX - 1, true), (CONFIRM_ATTEMPTS_MAX, false)] {
        let (follower, _) = scripted(Script { failures, ..Script::default() });
        assert_eq!(confirm_snapshot(follower).await.is_some(), counts, "{failures} failures");
    }
}
