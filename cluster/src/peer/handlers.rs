//! Checks a peer's access and answers each kind of request.

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use holdfast_storage::codec::{Vote, decode, encode};
use holdfast_storage::{LogIndex, LogPosition, ReadError, Term};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest};

use super::access::{self, PeerAccess};
use super::frame::{self, FormationState, KnownMembers, PeerRequest, PeerResponse};
use super::room::has_room_for_rows;
use crate::blocking::blocking;
use crate::cluster::Cluster;
use crate::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX, PROPOSAL_TIMEOUT_MAX};
use crate::proposal::{Fence, LocalProposal};
use crate::raft::state_machine_adapter::Raft;
use crate::raft::types::{Proposal, TypeConfig, log_id, position, raft_vote, stored_vote};
use crate::recovery::repair;
use crate::snapshot::fetch::{self, InstallError};
use crate::snapshot::parts::SnapshotPart;
use crate::sync::lock;
use crate::{clock, early_election, formation, removal};

/// An answer and the raw bytes that follow it.
type Response = (PeerResponse, Bytes);

fn plain(answer: PeerResponse) -> Response {
    (answer, Bytes::new())
}

fn failed(why: &dyn Display) -> Response {
    plain(PeerResponse::Failed(why.to_string()))
}

/// Answers one request of node `from`. Rare ones are boxed, because each proposal moves this future.
pub(super) async fn respond(cluster: &Cluster, request: PeerRequest, raw: Bytes, from: u64) -> Response {
    if !access_of(cluster, from, request.term()).allows(&request) {
        tracing::debug!(from, ?request, "refused a request of a node that is not a member");
        return plain(access::refusal(&request, from));
    }
    match (request, cluster.inner.raft.get()) {
        (PeerRequest::Past, _) => (
            PeerResponse::Past(formation::state(cluster)),
            encode(&cluster.inner.local.shared_settings).into(),
        ),
        (PeerRequest::Standing { last }, _) => {
            plain(PeerResponse::Standing(removal::answer(cluster, from, last, &raw)))
        }
        (PeerRequest::HasAll(last), Some(_)) => {
            let has_entry = cluster.inner.local.history().contains(last);
            let is_placed = has_entry && Box::pin(cluster.is_all_placed()).await;
            if is_placed {
                plain(PeerResponse::Done)
            } else {
                failed(&"the voters may lack some of that mail")
            }
        }
        // Served before Raft runs, because two starting nodes may each need the other's bodies.
        (PeerRequest::Body(index), _) => body(cluster, index, from),
        (PeerRequest::Members, _) => {
            plain(PeerResponse::Members(newest_members(cluster).unwrap_or_default()))
        }
        (PeerRequest::Prepare, _) => match formation::prepare(cluster).await {
            Ok(()) => plain(PeerResponse::Done),
            Err(why) => failed(&why),
        },
        (PeerRequest::Seen, None) if matches!(formation::state(cluster), FormationState::Formed(_)) => {
            plain(PeerResponse::Seen(repair::peer_view_before_raft(cluster)))
        }
        (_, None) => failed(&"this node is not part of the cluster yet"),
        (
            PeerRequest::PreVote(request) | PeerRequest::Vote(request) | PeerRequest::EarlyVote(request),
            Some(_),
        ) if !cluster.admits_candidate(request.last, &raw) => failed(&"the candidate has another history"),
        (PeerRequest::PreVote(request), Some(raft)) => {
            Box::pin(vote(cluster, raft, request, Ballot::Pre)).await
        }
        (PeerRequest::Vote(request), Some(raft)) => {
            Box::pin(vote(cluster, raft, request, Ballot::Ordinary)).await
        }
        (PeerRequest::EarlyVote(request), Some(raft)) => {
            Box::pin(vote(cluster, raft, request, Ballot::Early)).await
        }
        (PeerRequest::EarlyPreVote(request), Some(_)) => {
            if early_election::would_vote(cluster, &request) {
                plain(PeerResponse::Done)
            } else {
                failed(&"it would not vote early")
            }
        }
        (PeerRequest::TransferLeader { from, to, last }, Some(raft)) => {
            let request = TransferLeaderRequest::new(raft_vote(&from), to, last.map(log_id));
            Box::pin(transfer_leader(cluster, raft, request)).await
        }
        (PeerRequest::Propose { command, term, placed, left_ms }, Some(_)) => {
            let Some(proposal) = parse_proposal(raw, command as usize) else {
                return failed(&"a proposal out of bounds");
            };
            let fence = term.map_or(Fence::Any, Fence::Term);
            let left = Duration::from_millis(left_ms).min(PROPOSAL_TIMEOUT_MAX);
            let _noted = cluster.inner.local.forwarders.note(from, &proposal);
            proposal_response(cluster.propose_locally(proposal, fence, placed, left).await)
        }
        (PeerRequest::Digest(index), Some(_)) => digest(cluster, index, from),
        (PeerRequest::SnapshotPart { last, number }, Some(_)) => {
            Box::pin(snapshot_part(cluster, last, number, raw, from)).await
        }
        (PeerRequest::Snapshot { vote, last, parts }, Some(raft)) => {
            Box::pin(install_snapshot(cluster, raft, vote, last, parts, from)).await
        }
        (PeerRequest::Status, Some(_)) => (PeerResponse::Status, encode(&cluster.own_report()).into()),
        (PeerRequest::Seen, Some(raft)) => plain(PeerResponse::Seen(repair::peer_view(cluster, raft, from))),
        (PeerRequest::Question, Some(_)) => Box::pin(cluster.answer(raw)).await,
        (PeerRequest::ReadIndex, Some(raft)) => {
            let applied = cluster.applied_as_leader();
            if raw == frame::READER_WAITS {
                // The follower may not have heard of the last commits. A heartbeat tells it.
                raft.trigger().heartbeat().await.ok();
            }
            plain(PeerResponse::Applied(applied))
        }
    }
}

/// Classifies node `from`. Runs for every frame, so a removal also affects open connections.
pub(super) fn access_of(cluster: &Cluster, from: u64, term: Option<Term>) -> PeerAccess {
    let fence = &cluster.inner.fence;
    // The term also catches nodes that joined the abandoned cluster without this node's knowledge.
    if fence.dropped.contains(&from) || term.is_some_and(|term| term < fence.term) {
        return PeerAccess::Fenced;
    }
    if is_member(cluster, from) {
        return PeerAccess::Member;
    }
    let complete = cluster.inner.raft.get().and_then(|_| cluster.complete_as_of());
    PeerAccess::of_non_member(complete.map(|at| clock::now().saturating_duration_since(at)))
}

/// True from when the entry that adds node `id` is appended here until its removal is applied here.
fn is_member(cluster: &Cluster, id: u64) -> bool {
    let in_newest = cluster.inner.raft.get().and_then(|raft| {
        let metrics = raft.server_metrics();
        let newest = &metrics.borrow_watched().membership_config;
        newest.log_id().is_some().then(|| newest.get_node(&id).is_some())
    });
    match in_newest {
        Some(true) => true,
        // An uncommitted removal can still be truncated, even by the node that it removes.
        Some(false) => cluster.inner.state_machine.members().contains_key(&id),
        // Until Raft has a membership, the peers are those found in the log, else the node file's.
        None => cluster.peer(id).is_some(),
    }
}

/// Copies a proposal out of `raw`, so that waiting for the disk does not pin the read buffer.
fn parse_proposal(raw: Bytes, command_bytes: usize) -> Option<Proposal> {
    if command_bytes > COMMAND_BYTES_MAX.min(raw.len()) || raw.len() - command_bytes > BODY_BYTES_MAX {
        return None;
    }
    let (command, body) = raw.split_at(command_bytes);
    Some(Proposal::new(Bytes::copy_from_slice(command), Bytes::copy_from_slice(body)))
}

fn proposal_response(result: LocalProposal) -> Response {
    match result {
        LocalProposal::Done(proposed) => {
            let nodes = proposed.proof.iter().flat_map(|r| r.nodes()).map(|(id, _)| id).collect();
            (PeerResponse::Proposed { at: proposed.at, nodes }, proposed.outcome.into())
        }
        LocalProposal::Refused(outcome) => (PeerResponse::Refused, outcome.into()),
        LocalProposal::NotLeader(leader) => plain(PeerResponse::NotLeader(leader)),
        LocalProposal::Unknown => plain(PeerResponse::Unknown),
    }
}

async fn transfer_leader(
    cluster: &Cluster,
    raft: &Raft,
    request: TransferLeaderRequest<TypeConfig>,
) -> Response {
    if !cluster.inner.has_recovered.load(Ordering::Relaxed) {
        return failed(&"it lacks entries that it may have acknowledged");
    }
    match raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => plain(PeerResponse::Done),
        Ok(Err(e)) => failed(&e),
        Err(e) => failed(&e),
    }
}

async fn snapshot_part(
    cluster: &Cluster,
    last: Option<LogPosition>,
    number: u32,
    raw: Bytes,
    from: u64,
) -> Response {
    let inner = &cluster.inner;
    if inner.installing.try_lock().is_err() {
        return plain(PeerResponse::Installing);
    }
    if !has_room_for_rows(inner, raw.len() as u64) {
        return failed(&"no room for the rows of a snapshot");
    }
    let part = match blocking(move || decode::<SnapshotPart>("snapshot part", &raw)).await {
        Ok(Ok(part)) => part,
        Ok(Err(e)) => return failed(&e),
        Err(e) => return failed(&e),
    };
    let mut snapshot = inner.incoming_snapshot.lock().await;
    match snapshot.add_part(&inner.state_machine, (from, last), number, part).await {
        Ok(()) => plain(PeerResponse::Done),
        Err(why) => failed(&why),
    }
}

async fn install_snapshot(
    cluster: &Cluster,
    raft: &Raft,
    vote: Vote,
    last: Option<LogPosition>,
    parts: u32,
    from: u64,
) -> Response {
    match fetch::receive(cluster, raft, last, parts, from).await {
        Ok((snapshot, _guard)) => match raft.install_full_snapshot(raft_vote(&vote), snapshot).await {
            Ok(response) => plain(PeerResponse::Snapshot(stored_vote(&response.vote))),
            Err(e) => failed(&e),
        },
        Err(InstallError::Busy) => plain(PeerResponse::Installing),
        Err(InstallError::Failed(why)) => failed(&why),
    }
}

fn body(cluster: &Cluster, index: LogIndex, from: u64) -> Response {
    cluster.inner.outgoing_snapshots.still_fetching(from);
    match cluster.body(index) {
        Ok(body) => (PeerResponse::Body, body),
        Err(ReadError::Absent(_)) => plain(PeerResponse::BodyGone),
        Err(ReadError::Damaged { .. }) => plain(PeerResponse::BodyDamaged),
        Err(e) => failed(&e),
    }
}

fn digest(cluster: &Cluster, index: LogIndex, from: u64) -> Response {
    cluster.inner.outgoing_snapshots.still_fetching(from);
    match cluster.inner.log.digest(index) {
        _ if !has_applied(cluster, index) => failed(&"it is not here yet"),
        Ok((bytes, crc)) => plain(PeerResponse::Digest(bytes, crc)),
        Err(ReadError::Absent(_)) => plain(PeerResponse::BodyGone),
        Err(e) => failed(&e),
    }
}

/// True if this node knows whether the body of committed entry `index` is still needed.
fn has_applied(cluster: &Cluster, index: LogIndex) -> bool {
    cluster.inner.has_checked_bodies.load(Ordering::Relaxed) && *cluster.inner.applied.borrow() > index.0
}

/// The kind of a request for a vote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ballot {
    Pre,
    Ordinary,
    Early,
}

async fn vote(cluster: &Cluster, raft: &Raft, r: frame::VoteRequest, ballot: Ballot) -> Response {
    let is_early = ballot == Ballot::Early && cluster.inner.local.contact().has_leader_hung_up();
    if ballot != Ballot::Early && cluster.earlier_lease_end().is_some_and(|end| clock::now() < end) {
        return failed(&"it has voted early, and an earlier leader may still have its lease");
    }
    if clock::now() < cluster.inner.votes_from {
        return (
            PeerResponse::Failed("just started: it has forgotten what it promised".into()),
            Bytes::new(),
        );
    }
    if let Some(doubt) = cluster.inner.log.doubt()
        && r.last < Some(doubt)
    {
        // The entries to compare with are lost; `doubt` stands in for the end of the log.
        let why = format!("it may have acknowledged entries up to {doubt}, and the candidate has fewer");
        return (PeerResponse::Failed(why), Bytes::new());
    }
    let mut request = VoteRequest::new(raft_vote(&r.vote), r.last.map(log_id));
    if is_early {
        cluster.inner.local.contact().break_promise(clock::now());
    }
    // A transfer is the one way to have openraft vote in spite of its promise.
    let r = frame::VoteRequest { transfer: r.transfer || is_early, ..r };
    if r.transfer
        && let Ok(own) = raft.with_raft_state(|state| stored_vote(state.vote_ref())).await
    {
        request.leadership_transfer_from = r.is_hand_over_from(own).then(|| raft_vote(&own));
    }
    let response =
        if ballot == Ballot::Pre { raft.pre_vote(request).await } else { raft.vote(request).await };
    if is_early {
        // The old leader may have been answered until the vote was cast.
        cluster.inner.local.contact().break_promise(clock::now());
    }
    if ballot != Ballot::Pre && response.as_ref().is_ok_and(|it| it.vote_granted) {
        lock(&cluster.inner.local.elections).voted(r.vote.term, clock::now());
    }
    let answer = match response {
        Ok(v) => PeerResponse::Vote {
            vote: stored_vote(&v.vote),
            granted: v.vote_granted,
            last: v.last_log_id.as_ref().map(position),
        },
        Err(e) => PeerResponse::Failed(e.to_string()),
    };
    (answer, Bytes::new())
}

/// Returns the newest membership: Raft's, or before Raft runs the one found in the log.
fn newest_members(cluster: &Cluster) -> Option<KnownMembers> {
    let Some(raft) = cluster.inner.raft.get() else { return cluster.inner.startup_members.clone() };
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    KnownMembers::of(&metrics.membership_config)
}
