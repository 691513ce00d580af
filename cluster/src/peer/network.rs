//! Implements openraft's network: appends as a pipelined stream, votes and snapshots as requests.
//!
//! The returned stream drives both reading and writing. It fails without progress, because a frozen
//! follower with an open connection would otherwise block purging forever.
#![expect(clippy::result_large_err, reason = "the error type is openraft's")]

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use holdfast_storage::LogPosition;
use holdfast_storage::codec::encode;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use openraft::{EntryPayload, OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::answer_timeout::AnswerTimeout;
use super::append_connection::AppendConnection;
use super::client::{LocalNode, Peer, PeerError};
use super::commit_notices::{Append, CommitNotices};
use super::frame::{self, PeerRequest, PeerResponse};
use super::heartbeat::HeartbeatSender;
use crate::clock;
use crate::limits::{
    APPEND_BYTES_MAX, APPEND_ENTRIES_MAX, APPENDS_IN_FLIGHT_MAX, REQUEST_TIMEOUT, SNAPSHOT_PART_TIMEOUT,
    VOTE_TIMEOUT,
};
use crate::placement::Member;
use crate::raft::snapshot_sync;
use crate::raft::state_machine_adapter::{Snapshot, SnapshotSource};
use crate::raft::types::{TypeConfig, Vote, log_id, position, raft_vote, stored_vote};
use crate::sync::lock;

/// Makes connections to peers.
#[derive(Clone)]
pub(crate) struct RaftTransport {
    pub(crate) local: Arc<LocalNode>,
}

/// One peer, for one purpose of openraft's.
pub(crate) struct Link {
    local: Arc<LocalNode>,
    target: u64,
    address: String,
    peer: Peer,
    /// Kept open between streams that ended well.
    spare: Option<AppendConnection>,
    timeout: AnswerTimeout,
    /// Set if this link carries heartbeats.
    heartbeats: Option<HeartbeatSender>,
}

impl RaftNetworkFactory<TypeConfig> for RaftTransport {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Member) -> Link {
        Link {
            local: self.local.clone(),
            target,
            address: node.address.clone(),
            peer: Peer::new(self.local.clone(), target, node.address.clone()),
            spare: None,
            timeout: AnswerTimeout::default(),
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Link {
        let heartbeats = HeartbeatSender::spawn(self.local.clone(), target, node.address.clone());
        Link { heartbeats: Some(heartbeats), ..self.new_client(target, node).await }
    }
}

type RpcError = RPCError<TypeConfig>;

fn unreachable(why: impl std::fmt::Display) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}

fn broken(why: impl std::fmt::Display) -> RpcError {
    RPCError::Network(NetworkError::from_string(why.to_string()))
}

/// Tells a stream that stands still: it was begun for entries that were given up since, or whose body is being mended, and asks for them again
/// and again. openraft ends such a stream only when it breaks, and hears of nothing else meanwhile; when it does break it looks afresh at what
/// the follower needs, which may be a snapshot.
#[derive(Default)]
struct StalledStream {
    /// Behind which entry there was nothing to send though more was committed.
    behind: Option<Option<LogPosition>>,
}

impl StalledStream {
    /// A request is to be sent. Whether it is the second in a row that should have entries and has none.
    fn is_stalled(
        &mut self,
        previous: Option<LogPosition>,
        commit: Option<LogPosition>,
        is_empty: bool,
    ) -> bool {
        // A heartbeat, or one that tells a follower that has everything how far the commit is, lacks nothing.
        let lacks = is_empty && commit > previous;
        let again = lacks && self.behind == Some(previous);
        self.behind = lacks.then_some(previous);
        again
    }
}

/// True if waiting for more entries would make `request` no cheaper per entry.
fn is_large(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let bytes = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.command.len() + proposal.body.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    });
    request.entries.len() as u64 >= APPEND_ENTRIES_MAX / 2 || bytes.sum::<usize>() >= APPEND_BYTES_MAX / 4
}

/// A stream of appends under way.
struct AppendStream<'s, S> {
    input: S,
    input_ended: bool,
    /// True if the last append was large. After a small one, entries gather until its answer.
    is_catching_up: bool,
    connection: AppendConnection,
    stall: StalledStream,
    notices: CommitNotices,
    spare: &'s mut Option<AppendConnection>,
    timeout: &'s mut AnswerTimeout,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> AppendStream<'_, S> {
    async fn next(mut self) -> Option<(Result<AppendResult<TypeConfig>, RpcError>, Option<Self>)> {
        loop {
            let in_flight = self.connection.in_flight();
            if self.input_ended && in_flight == 0 {
                *self.spare = Some(self.connection);
                return None;
            }
            let in_flight_max = if self.is_catching_up { APPENDS_IN_FLIGHT_MAX } else { 1 };
            let room = !self.input_ended && in_flight < in_flight_max;
            tokio::select! {
                biased;
                received = self.connection.receive(self.timeout.limit()), if in_flight > 0 => {
                    self.timeout.note(received.as_ref().map_or(self.connection.waited(), |(_, took)| *took));
                    let answer = received.map(|(answer, _)| answer).map_err(broken);
                    // The follower ends its stream after a rejection.
                    let goes_on = matches!(answer, Ok(Ok(_)));
                    return Some((answer, goes_on.then_some(self)));
                }
                request = self.input.next(), if room => match request {
                    None => self.input_ended = true,
                    Some(request) => {
                        let previous = request.prev_log_id.as_ref().map(position);
                        let commit = request.leader_commit.as_ref().map(position);
                        let is_empty = request.entries.is_empty();
                        if self.stall.is_stalled(previous, commit, is_empty) {
                            return Some((Err(broken("what it reads was given up, or is being mended")), None));
                        }
                        let awaited = self.connection.last_awaited(&request.entries);
                        if !self.notices.must_send(Append { previous, commit, is_empty, awaited }) {
                            continue;
                        }
                        self.is_catching_up = is_large(&request);
                        if let Err(why) = self.connection.send(request, self.timeout.limit()).await {
                            return Some((Err(broken(why)), None));
                        }
                    }
                },
            }
        }
    }
}

impl Link {
    async fn ask(
        &self,
        request: PeerRequest,
        raw: Vec<Bytes>,
        time_limit: Duration,
    ) -> Result<PeerResponse, RpcError> {
        match self.peer.ask(request, raw, time_limit).await {
            Ok((PeerResponse::Failed(why), _)) => Err(unreachable(why)),
            Ok((answer, _)) => Ok(answer),
            Err(PeerError::NotSent(why)) => Err(unreachable(why)),
            Err(PeerError::NoAnswer(why)) => Err(broken(why)),
        }
    }

    async fn ask_vote(&self, request: PeerRequest) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let lineage = encode(&self.local.history().candidacy());
        match self.ask(request, vec![lineage.into()], VOTE_TIMEOUT).await? {
            PeerResponse::Vote { vote, granted, last } => {
                if granted {
                    self.local.contact().followed(self.target, clock::now());
                }
                Ok(VoteResponse::new(raft_vote(&vote), last.map(log_id), granted))
            }
            _ => Err(broken("not an answer to a vote")),
        }
    }
}

fn vote_request(rpc: &VoteRequest<TypeConfig>) -> frame::VoteRequest {
    frame::VoteRequest {
        vote: stored_vote(&rpc.vote),
        last: rpc.last_log_id.as_ref().map(position),
        transfer: rpc.leadership_transfer_from.is_some(),
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let mut answers = self.stream_append(futures_util::stream::iter([rpc]), option).await?;
        answers.next().await.unwrap_or_else(|| Err(broken("no answer")))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if let Some(heartbeats) = &self.heartbeats {
                let time_limit = option.hard_ttl();
                let answers = input.then(move |request| heartbeats.send(request, time_limit));
                let stream: BoxStream<'s, _> = Box::pin(answers.map(|answer| answer.map_err(unreachable)));
                return Ok(stream);
            }
            let connection = match self.spare.take() {
                Some(connection) => connection,
                None => AppendConnection::open(&self.local, self.target, &self.address)
                    .await
                    .map_err(unreachable)?,
            };
            let stall = StalledStream::default();
            let appends = AppendStream {
                input,
                input_ended: false,
                is_catching_up: false,
                connection,
                stall,
                notices: CommitNotices::default(),
                spare: &mut self.spare,
                timeout: &mut self.timeout,
            };
            let stream =
                futures_util::stream::unfold(Some(appends), |state| async move { state?.next().await });
            let stream: BoxStream<'s, _> = Box::pin(stream);
            Ok(stream)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = vote_request(&rpc);
        lock(&self.local.elections).voted(request.vote.term, clock::now());
        if !self.local.contact().campaigns_early(request.vote.term) {
            return self.ask_vote(PeerRequest::Vote(request)).await;
        }
        let response = self.ask_vote(PeerRequest::EarlyVote(request)).await?;
        if response.vote_granted {
            self.local.contact().break_promise(clock::now());
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if !lock(&self.local.elections).may_campaign(clock::now()) {
            return Err(unreachable("the last election may still succeed"));
        }
        self.ask_vote(PeerRequest::PreVote(vote_request(&rpc))).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotSource::Local(state_machine) = snapshot.snapshot else {
            let why = Unreachable::from_string("the node is starting and has no snapshot yet");
            return Err(StreamingError::Unreachable(why));
        };
        let ask = async {
            // The state is read only for a node that is there.
            self.ask(PeerRequest::Status, Vec::new(), REQUEST_TIMEOUT).await?;
            let compared =
                AppendConnection::compare(&self.local, self.target, &self.address, stored_vote(&vote));
            compared.await.map_err(unreachable)?;
            // Purging does not overtake what is being read and sent.
            let outgoing_snapshots = &self.local.outgoing_snapshots;
            outgoing_snapshots.begin(self.target, state_machine.position());
            let (last, mut sending) = state_machine.snapshot().await;
            let mut parts = 0;
            outgoing_snapshots.still_fetching(self.target);
            while let Some(part) = sending.next().await.map_err(unreachable)? {
                let raw = vec![encode(&part).into()];
                match self
                    .ask(PeerRequest::SnapshotPart { last, number: parts }, raw, SNAPSHOT_PART_TIMEOUT)
                    .await?
                {
                    PeerResponse::Done => outgoing_snapshots.still_fetching(self.target),
                    other => return Ok(other),
                }
                parts += 1;
            }
            // The bodies may take their time: checkpoints go on.
            drop(sending);
            let request = PeerRequest::Snapshot { vote: stored_vote(&vote), last, parts };
            match self.peer.ask(request, Vec::new(), option.hard_ttl()).await {
                Ok((PeerResponse::Failed(why), _)) => {
                    outgoing_snapshots.end(self.target);
                    Err(unreachable(why))
                }
                Ok((answer, _)) => {
                    outgoing_snapshots.still_fetching(self.target);
                    Ok(answer)
                }
                // It may still be at it.
                Err(why) => Err(broken(why)),
            }
        };
        let answer = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = ask => answer.map_err(unreachable)?,
        };
        let theirs = match answer {
            PeerResponse::Snapshot(theirs) if raft_vote(&theirs) > vote => raft_vote(&theirs),
            PeerResponse::Snapshot(_) => {
                snapshot_sync::confirm(self, vote, snapshot.meta.last_log_id, option).await?
            }
            _ => return Err(broken("not an answer to a snapshot").into()),
        };
        Ok(SnapshotResponse::new(theirs))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = PeerRequest::TransferLeader {
            from: stored_vote(req.from_leader()),
            to: *req.to_node_id(),
            last: req.last_log_id().map(position),
        };
        match self.ask(request, Vec::new(), option.soft_ttl()).await? {
            PeerResponse::Done => Ok(Ok(())),
            _ => Err(broken("the hand-over was refused")),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;

    /// P1: a stream whose entries were given up ends, so that the follower gets a snapshot. One that has nothing to send goes on.
    #[test]
    fn p1_a_stream_that_stands_still_ends() {
        let at = |index| Some(LogPosition { term: Term(2), index: LogIndex(index) });
        let mut stream = StalledStream::default();
        assert!(
            !stream.is_stalled(at(5), at(9), true),
            "the first may come from a probe, which is one request"
        );
        assert!(stream.is_stalled(at(5), at(9), true));
        let mut stream = StalledStream::default();
        for (previous, commit, is_empty) in [
            (5, 9, true),
            (5, 9, false),
            (9, 9, true),
            (9, 9, true),
            (9, 8, true),
            (9, 12, true),
            (11, 12, true),
        ] {
            assert!(!stream.is_stalled(at(previous), at(commit), is_empty), "{previous} {commit} {is_empty}");
        }
        assert!(!StalledStream::default().is_stalled(None, None, true));
    }
}
