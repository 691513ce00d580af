//! Tests behaviour of openraft that we rely on and that its interface does not promise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::testing::log::StoreBuilder;
use openraft::{Config, RaftLogReader, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::watch;
use tokio::time::timeout;

use super::log_store::LogStore;
use super::state_machine_adapter::{Raft, Snapshot, SnapshotSource};
use super::types::{Proposal, TypeConfig, Vote};
use crate::contract::{Builder, at};
use crate::placement::Member;
use crate::supervision::core_stopped;

const PATIENCE: Duration = Duration::from_secs(30);

/// A learner with an empty log. It counts the requests that start at entry 0 and carry nothing.
#[derive(Clone, Default)]
struct EmptyLearner(watch::Sender<u32>);

impl RaftNetworkFactory<TypeConfig> for EmptyLearner {
    type Network = EmptyLearner;

    async fn new_client(&mut self, _target: u64, _node: &Member) -> EmptyLearner {
        self.clone()
    }
}

impl RaftNetworkV2<TypeConfig> for EmptyLearner {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if let Some(log_id) = request.prev_log_id {
            return Ok(Err(AppendError::Conflict { log_id, hint: None }));
        }
        self.0.send_modify(|count| *count += u32::from(request.entries.is_empty()));
        Ok(Ok(request.entries.last().map(|entry| entry.log_id)))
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
        _vote: Vote,
        _snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!("openraft has purged nothing")
    }
}

/// Starts a sole voter that sends no heartbeats, and waits until it has applied its first entry.
async fn leader(learner: EmptyLearner) -> (Raft, LogStore) {
    let ((), store, state_machine) = Builder.build().await.unwrap();
    let config = Arc::new(Config { enable_heartbeat: false, ..Config::default() });
    let raft = Raft::new(1, config, learner, store.clone(), state_machine).await.unwrap();
    raft.initialize(BTreeMap::from([(1, Member::default())])).await.unwrap();
    raft.wait(Some(PATIENCE)).applied_index_at_least(Some(1), "the first entry").await.unwrap();
    (raft, store)
}

/// The log store returns no entries while a body is repaired, or just after a purge. openraft calls
/// that a breach of contract, but retries.
#[tokio::test]
async fn p9_openraft_tolerates_an_empty_read_for_replication() {
    let learner = EmptyLearner::default();
    let mut empty_requests = learner.0.subscribe();
    let (raft, mut store) = leader(learner).await;
    store.log.purge(at(1));
    raft.add_learner(2, Member::default(), false).await.unwrap();
    assert!(store.limited_get_log_entries(0, 3).await.unwrap().is_empty());
    let retries = timeout(PATIENCE, empty_requests.wait_for(|count| *count >= 10)).await;
    drop(retries.expect("openraft retries an empty read").unwrap());
    let proposal = Proposal::new("next".into(), "".into());
    raft.client_write(proposal).await.expect("Raft still runs");
}

#[tokio::test]
async fn a_panic_in_the_raft_core_is_noticed() {
    let (raft, _store) = leader(EmptyLearner::default()).await;
    assert!(timeout(Duration::from_millis(50), core_stopped(&raft)).await.is_err(), "Raft still runs");
    raft.external_request(|_| panic!("in the core")).await.unwrap();
    assert_eq!(timeout(PATIENCE, core_stopped(&raft)).await.unwrap(), "consensus has stopped: panicked");
}
