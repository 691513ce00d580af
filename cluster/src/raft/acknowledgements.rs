//! Wraps openraft's network, so that a leader counts only copies that a follower has synced and has
//! not reported lost. The commit index and [placement](crate::placement) both rest on that count.
//!
//! | openraft 0.10.0-alpha.37 alone | with this wrapper |
//! | --- | --- |
//! | A follower answers a snapshot at once if it knows those entries as committed, even unsynced. | An empty append follows each snapshot; its answer waits for the sync. |
//! | A leader believes a late answer, even after a heartbeat showed that the follower's log shrank. | Such a heartbeat voids the acknowledgements of all streams that are open. |
//!
//! Both guards run on the leader and use plain appends, so they hold for followers of any version.
//! openraft 0.10.2 needs neither. The tests show each defect, and fail once the library mends it.
#![expect(clippy::result_large_err, reason = "the error type is openraft's")]

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::state_machine_adapter::{Snapshot, SnapshotSource};
use super::types::{LogId, TypeConfig, Vote};
use crate::placement::Member;

/// Attempts to reach a follower after its snapshot. After the last, openraft sends the snapshot again.
const CONFIRM_ATTEMPTS_MAX: u32 = 3;

type RpcError = RPCError<TypeConfig>;
type Answers<'s> = BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>;

/// Creates the links of `network`, each wrapped in a [`GuardedLink`].
pub(crate) struct GuardedNetwork<F> {
    network: F,
    /// Heartbeats that found entries missing, by follower. Node ids bound the map to 255 keys.
    reversions: BTreeMap<u64, Arc<AtomicU64>>,
}

impl<F> GuardedNetwork<F> {
    pub(crate) fn new(network: F) -> GuardedNetwork<F> {
        GuardedNetwork { network, reversions: BTreeMap::new() }
    }

    fn guard<L>(&mut self, target: u64, link: L, carries_heartbeats: bool) -> GuardedLink<L> {
        let reversions = self.reversions.entry(target).or_default().clone();
        GuardedLink { link, reversions, carries_heartbeats }
    }
}

impl<F> RaftNetworkFactory<TypeConfig> for GuardedNetwork<F>
where
    F: RaftNetworkFactory<TypeConfig>,
    F::Network: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotSource>,
{
    type Network = GuardedLink<F::Network>;

    async fn new_client(&mut self, target: u64, node: &Member) -> Self::Network {
        let link = self.network.new_client(target, node).await;
        self.guard(target, link, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Self::Network {
        let link = self.network.new_heartbeat_client(target, node).await;
        self.guard(target, link, true)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> Self::Network {
        let link = self.network.new_snapshot_client(target, node).await;
        self.guard(target, link, false)
    }
}

/// A link to one follower. All links to that follower share `reversions`.
pub(crate) struct GuardedLink<L> {
    link: L,
    reversions: Arc<AtomicU64>,
    carries_heartbeats: bool,
}

fn broken(why: &str) -> RpcError {
    RPCError::Network(NetworkError::from_string(why))
}

impl<L: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotSource>> GuardedLink<L> {
    /// Waits until the follower has synced its log up to `last`, the end of a snapshot. Returns the
    /// follower's vote.
    async fn confirm(
        &mut self,
        vote: Vote,
        last: Option<LogId>,
        option: RPCOption,
    ) -> Result<Vote, RpcError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let request =
                AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
            match self.append_entries(request, option.clone()).await {
                Ok(AppendEntriesResponse::Success) => return Ok(vote),
                Ok(AppendEntriesResponse::HigherVote(higher)) => return Ok(higher),
                Ok(AppendEntriesResponse::Conflict | AppendEntriesResponse::PartialSuccess(_)) => {
                    return Err(broken("the follower has lost the snapshot"));
                }
                Err(error) if attempts == CONFIRM_ATTEMPTS_MAX => return Err(error),
                Err(_) => {}
            }
        }
    }
}

impl<L: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotSource>> RaftNetworkV2<TypeConfig>
    for GuardedLink<L>
{
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let mut answers = self.stream_append(futures_util::stream::iter([request]), option).await?;
        answers.next().await.unwrap_or_else(|| Err(broken("no answer"))).map(Into::into)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Answers<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let (reversions, carries_heartbeats) = (&self.reversions, self.carries_heartbeats);
        let at_start = reversions.load(Ordering::SeqCst);
        let check = move |answer| match answer {
            // A heartbeat names the last acknowledged entry, so its conflict proves a loss.
            Ok(Err(StreamAppendError::Conflict(_))) if carries_heartbeats => {
                reversions.fetch_add(1, Ordering::SeqCst);
                answer
            }
            Ok(Ok(_)) if reversions.load(Ordering::SeqCst) != at_start => {
                Err(broken("the follower has lost entries since this stream began"))
            }
            _ => answer,
        };
        let answers = self.link.stream_append(input, option);
        Box::pin(async move { Ok(answers.await?.map(check).boxed()) })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        let answer = self.link.full_snapshot(vote, snapshot, cancel, option.clone()).await?;
        if answer.vote > vote {
            return Ok(answer);
        }
        Ok(SnapshotResponse::new(self.confirm(vote, last, option).await?))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link.vote(request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.link.pre_vote(request, option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        self.link.transfer_leader(request, option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        self.link.backoff()
    }
}
