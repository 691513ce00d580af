//! Pure. Decides what a peer may ask. Its certificate proves its id; the log gives it its rights.
//!
//! | request | member | unconfirmed | outsider | fenced |
//! | --- | --- | --- | --- | --- |
//! | `Propose`, `Body`, `Digest`, `ReadIndex`, `Question` | yes | no | no | no |
//! | appends, votes, snapshots, `TransferLeader`, `Prepare` | yes | yes | no | no |
//! | `Past`, `Members`, `Seen`, `Status`, `HasAll` | yes | yes | yes | no |
//! | `Standing` | yes | yes | yes | yes |
//!
//! The second row lets a lagging node elect and follow a leader that joined meanwhile (Raft §6).
//! The third row changes nothing and reveals no mail; joining and recovering nodes need it.
//! A fenced node must not even learn the term, because it could then hold an election above it.
//!
//! Removal does not revoke a certificate. Whoever has a removed node's key could pose as the leader
//! to a node that is starting, lagging or without a quorum.
//!
//! Each node judges by its own log, or by `peers` while that has no members. It answers a removed
//! node until it has applied the removal. It sends a new member no body, even for a repair, until
//! it has the entry that adds it. If only those two run, the repair waits for a third node, and
//! nothing is discarded.

use std::time::Duration;

use super::frame::{PeerRequest, PeerResponse};

/// Time for which a node trusts its membership after its state was last known to be complete.
/// A lagging node therefore refuses a new member's Raft messages for at most this long.
const MEMBERSHIP_FRESH_MAX: Duration = Duration::from_secs(2);

/// A peer's relation to the membership, as this node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerAccess {
    /// A voter or learner.
    Member,
    /// No member by this node's log, which may be out of date.
    Unconfirmed,
    /// No member by an up-to-date log: removed, or never added.
    Outsider,
    /// Part of a cluster that a forced recovery abandoned.
    Fenced,
}

impl PeerAccess {
    /// Classifies a non-member. `state_age` is the time since this node last had every commit.
    pub(crate) fn of_non_member(state_age: Option<Duration>) -> PeerAccess {
        match state_age {
            Some(age) if age < MEMBERSHIP_FRESH_MAX => PeerAccess::Outsider,
            _ => PeerAccess::Unconfirmed,
        }
    }

    /// True if the peer may act as a candidate or leader, which includes sending appends.
    pub(crate) fn may_lead(self) -> bool {
        matches!(self, PeerAccess::Member | PeerAccess::Unconfirmed)
    }

    /// True if `request` is to be served.
    pub(crate) fn allows(self, request: &PeerRequest) -> bool {
        match request {
            PeerRequest::Propose { .. }
            | PeerRequest::Body(_)
            | PeerRequest::Digest(_)
            | PeerRequest::Question
            | PeerRequest::ReadIndex => self == PeerAccess::Member,
            PeerRequest::PreVote(_)
            | PeerRequest::Vote(_)
            | PeerRequest::EarlyPreVote(_)
            | PeerRequest::EarlyVote(_)
            | PeerRequest::SnapshotPart { .. }
            | PeerRequest::Snapshot { .. }
            | PeerRequest::TransferLeader { .. }
            | PeerRequest::Prepare => self.may_lead(),
            PeerRequest::Past
            | PeerRequest::Members
            | PeerRequest::Seen
            | PeerRequest::Status
            | PeerRequest::HasAll(_) => self != PeerAccess::Fenced,
            PeerRequest::Standing { .. } => true,
        }
    }
}

/// Returns the answer to a request that node `from` may not make.
pub(crate) fn refusal(request: &PeerRequest, from: u64) -> PeerResponse {
    match request {
        // Speaks of this attempt only: the proposer remembers earlier attempts of unknown outcome.
        PeerRequest::Propose { .. } => PeerResponse::NotLeader(None),
        PeerRequest::ReadIndex => PeerResponse::Applied(None),
        // Never `BodyGone` or `BodyDamaged`, on which a recovering node would give the body up.
        _ => PeerResponse::Failed(not_a_member(from)),
    }
}

/// Returns the reason for refusing node `from`.
pub(crate) fn not_a_member(from: u64) -> String {
    format!("node {from} is not a member")
}

#[cfg(test)]
mod tests {
    use holdfast_storage::LogIndex;
    use holdfast_storage::codec::Vote;

    use super::PeerAccess::{Fenced, Member, Outsider, Unconfirmed};
    use super::*;
    use crate::peer::frame::VoteRequest;

    const PROPOSE: PeerRequest = PeerRequest::Propose { command: 1, term: None, placed: true, left_ms: 1 };

    #[test]
    fn membership_decides_each_kind_of_request() {
        let peers = [Member, Unconfirmed, Outsider, Fenced];
        let members = [true, false, false, false];
        let leaders = [true, true, false, false];
        let unfenced = [true, true, true, false];
        let vote = Vote::default();
        let candidacy = VoteRequest { vote, last: None, transfer: false };
        for (request, expected) in [
            (PROPOSE, members),
            (PeerRequest::Body(LogIndex(7)), members),
            (PeerRequest::Digest(LogIndex(7)), members),
            (PeerRequest::ReadIndex, members),
            (PeerRequest::Question, members),
            (PeerRequest::PreVote(candidacy.clone()), leaders),
            (PeerRequest::Vote(candidacy), leaders),
            (PeerRequest::SnapshotPart { last: None, number: 0 }, leaders),
            (PeerRequest::Snapshot { vote, last: None, parts: 1 }, leaders),
            (PeerRequest::TransferLeader { from: vote, to: 2, last: None }, leaders),
            (PeerRequest::Prepare, leaders),
            (PeerRequest::Past, unfenced),
            (PeerRequest::Members, unfenced),
            (PeerRequest::Seen, unfenced),
            (PeerRequest::Status, unfenced),
            (PeerRequest::Standing { last: None }, [true; 4]),
        ] {
            assert_eq!(peers.map(|peer| peer.allows(&request)), expected, "{request:?}");
        }
        assert_eq!(peers.map(PeerAccess::may_lead), leaders, "appends");
    }

    #[test]
    fn only_an_up_to_date_node_rules_out_an_unknown_leader() {
        assert_eq!(PeerAccess::of_non_member(Some(MEMBERSHIP_FRESH_MAX / 2)), Outsider);
        assert_eq!(PeerAccess::of_non_member(Some(MEMBERSHIP_FRESH_MAX)), Unconfirmed);
        assert_eq!(PeerAccess::of_non_member(None), Unconfirmed, "just started");
    }

    #[test]
    fn a_refusal_says_nothing_about_a_body_or_an_earlier_proposal() {
        assert_eq!(refusal(&PROPOSE, 4), PeerResponse::NotLeader(None));
        for request in [PeerRequest::Body(LogIndex(7)), PeerRequest::Digest(LogIndex(7))] {
            assert_eq!(refusal(&request, 4), PeerResponse::Failed("node 4 is not a member".into()));
        }
    }
}
