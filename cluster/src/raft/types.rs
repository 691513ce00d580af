//! openraft's type parameters: standard Raft (one leader per term), our proposal and our member.

use std::fmt;

use holdfast_storage::{Bytes, LogIndex, LogPosition, Term, codec::Vote as StoredVote};
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::leader_id_std::CommittedLeaderId;

use crate::history::lineage::Mark;
use crate::placement::Member;

/// A command for the state machine, and an opaque body that may be empty.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    pub(crate) body: Bytes,
    /// Set instead of a command, in an entry that begins a leadership.
    pub(crate) mark: Option<Mark>,
}

impl Proposal {
    pub(crate) fn new(command: Bytes, body: Bytes) -> Proposal {
        Proposal { command, body, mark: None }
    }

    pub(crate) fn of_mark(mark: Mark) -> Proposal {
        Proposal { command: Bytes::new(), body: Bytes::new(), mark: Some(mark) }
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} + {} bytes)", self.command.len(), self.body.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's result for one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EncodedResult(pub(crate) Vec<u8>);

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = Proposal,
        R = EncodedResult,
        NodeId = u64,
        Node = Member,
        LeaderId = LeaderId<u64, u64>,
);

pub(crate) type LogId = openraft::LogId<CommittedLeaderId<u64>>;
pub(crate) type Vote = openraft::impls::Vote<LeaderId<u64, u64>>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId<u64>, Membership>;
pub(crate) type SnapshotMeta = openraft::storage::SnapshotMeta<CommittedLeaderId<u64>, Membership>;

pub(crate) fn log_id(at: LogPosition) -> LogId {
    LogId::new(CommittedLeaderId::new(at.term.0), at.index.0)
}

pub(crate) fn position(id: &LogId) -> LogPosition {
    LogPosition { term: Term(id.committed_leader_id().term), index: LogIndex(id.index()) }
}

pub(crate) fn stored_vote(vote: &Vote) -> StoredVote {
    let leader = vote.leader_id();
    StoredVote { term: Term(leader.term), node: leader.voted_for, committed: vote.is_committed() }
}

pub(crate) fn raft_vote(vote: &StoredVote) -> Vote {
    if vote.committed {
        Vote::new_committed(vote.term.0, vote.node)
    } else {
        Vote::new(vote.term.0, vote.node)
    }
}
