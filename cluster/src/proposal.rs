//! Proposes a command from any node: locally on the leader, otherwise by forwarding, with retries
//! after a leader change.
//!
//! A retried proposal may be committed twice, also after openraft's `LogEntryDiscarded`. The state
//! machine recognises the id in the command, so it takes effect once.

use std::time::Instant;

use bytes::Bytes;
use holdfast_storage::{LogPosition, Term};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::task::JoinHandle;

use crate::clock;
use crate::cluster::Cluster;
use crate::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX, DISK_FULL_PAUSE, RETRY_PAUSE};
use crate::peer::client::PeerError;
use crate::peer::frame::{PeerRequest, PeerResponse};
use crate::placement::proof::PlacementProof;
use crate::placement::wait::LeadershipLost;
use crate::raft::types::{Proposal, position};
use crate::sync::lock;

/// Whether another leader may propose it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// Any leader may, and it is tried until the deadline.
    Any,
    /// Only the leader of this term (openraft's `with_leader`). It is tried once.
    Term(Term),
}

/// A proposal that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Where it stands in the log. If it was proposed twice, the later place.
    pub at: LogPosition,
    /// The machine's answer.
    pub outcome: Vec<u8>,
    /// Present if placement was asked for.
    pub proof: Option<PlacementProof>,
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader ever took it: it will certainly not come to pass.
    #[error("no leader took the proposal")]
    NotTaken,
    /// It may or may not come to pass.
    #[error("the outcome of the proposal is unknown")]
    OutcomeUnknown,
    /// It is longer than an entry may be. It was not proposed.
    #[error("the proposal is longer than an entry may be")]
    TooLarge,
    /// The machine refused it on the leader, before it was proposed.
    #[error("refused")]
    Refused {
        /// What the machine says to that.
        outcome: Vec<u8>,
        /// Whether an earlier leader took it, so that it may come to pass all the same.
        may_be_committed: bool,
    },
}

/// One attempt at one leader.
enum ProposalAttempt {
    Done(Proposed),
    Refused(Vec<u8>),
    /// Certainly not proposed.
    NotTaken,
    /// Perhaps proposed.
    Unknown,
}

impl Cluster {
    /// Proposes a command and waits until it is applied, and placed if `placed`, or until `deadline`.
    ///
    /// # Errors
    /// [`ProposeError`] says whether the command can still come to pass.
    pub async fn propose(
        &self,
        command: Bytes,
        body: Bytes,
        fence: Fence,
        placed: bool,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        if command.len() > COMMAND_BYTES_MAX || body.len() > BODY_BYTES_MAX {
            return Err(ProposeError::TooLarge);
        }
        let proposal = Proposal::new(command, body);
        let mut may_be_committed = false;
        loop {
            let now = clock::now();
            let Some(left) = deadline.checked_duration_since(now).filter(|d| !d.is_zero()) else {
                return Err(if may_be_committed {
                    ProposeError::OutcomeUnknown
                } else {
                    ProposeError::NotTaken
                });
            };
            let attempt = match self.leader() {
                Some(leader) => {
                    tokio::select! {
                        attempt = self.attempt(leader, &proposal, fence, placed, left) => attempt,
                        // A leader that hangs holds nobody up once another one leads.
                        () = self.other_leader_than(leader) => ProposalAttempt::Unknown,
                        () = tokio::time::sleep(left) => ProposalAttempt::Unknown,
                    }
                }
                None => ProposalAttempt::NotTaken,
            };
            match attempt {
                ProposalAttempt::Done(proposed) => return Ok(proposed),
                ProposalAttempt::Refused(outcome) => {
                    return Err(ProposeError::Refused { outcome, may_be_committed });
                }
                ProposalAttempt::NotTaken => {}
                ProposalAttempt::Unknown => may_be_committed = true,
            }
            if fence != Fence::Any {
                return Err(if may_be_committed {
                    ProposeError::OutcomeUnknown
                } else {
                    ProposeError::NotTaken
                });
            }
            tokio::time::sleep(RETRY_PAUSE.min(left)).await;
        }
    }

    async fn attempt(
        &self,
        leader: u64,
        proposal: &Proposal,
        fence: Fence,
        placed: bool,
        left: std::time::Duration,
    ) -> ProposalAttempt {
        if leader == self.id() {
            let local = self.spawn_proposal(proposal.clone(), fence, placed, left);
            return local.await.map_or(ProposalAttempt::Unknown, Into::into);
        }
        let Some(peer) = self.peer(leader) else { return ProposalAttempt::NotTaken };
        let term = match fence {
            Fence::Any => None,
            Fence::Term(term) => Some(term),
        };
        let left_ms = left.as_millis() as u64;
        let request = PeerRequest::Propose { command: proposal.command.len() as u32, term, placed, left_ms };
        let _kept = self.inner.local.kept_bodies.keep(proposal);
        match peer.ask(request, vec![proposal.command.clone(), proposal.body.clone()], left).await {
            Ok((PeerResponse::Proposed { at, nodes }, outcome)) => {
                let members = || self.raft().server_metrics().borrow_watched().membership_config.clone();
                let proof = placed.then(|| PlacementProof::new(at.index, nodes, members()));
                ProposalAttempt::Done(Proposed { at, outcome: outcome.to_vec(), proof })
            }
            Ok((PeerResponse::Refused, outcome)) => ProposalAttempt::Refused(outcome.to_vec()),
            Ok((PeerResponse::NotLeader(_), _)) | Err(PeerError::NotSent(_)) => ProposalAttempt::NotTaken,
            Ok(_) | Err(PeerError::NoAnswer(_)) => ProposalAttempt::Unknown,
        }
    }

    /// Proposes in a task that outlives the caller, so an admitted command is applied or cancelled.
    #[inline(never)]
    fn spawn_proposal(
        &self,
        proposal: Proposal,
        fence: Fence,
        placed: bool,
        left: std::time::Duration,
    ) -> JoinHandle<LocalProposal> {
        let this = self.clone();
        tokio::spawn(async move { this.propose_locally(proposal, fence, placed, left).await })
    }

    /// Proposes on this node, for itself or for a peer.
    pub(crate) async fn propose_locally(
        &self,
        proposal: Proposal,
        fence: Fence,
        placed: bool,
        left: std::time::Duration,
    ) -> LocalProposal {
        // Only a leader with all earlier commits may refuse. Another node's state can be old or empty.
        let may_refuse = self.leading().is_some_and(|term| self.applied_term() == Some(term));
        match self.admit(&proposal.command) {
            Ok(()) => {}
            Err(refusal) if may_refuse => return LocalProposal::Refused(refusal.outcome),
            Err(_) => return LocalProposal::NotLeader(None),
        }
        let frees_space = self.frees_space(&proposal.command);
        let began = clock::now();
        let mut permit = None;
        if !frees_space {
            let bytes = (proposal.command.len() + proposal.body.len()) as u64;
            let leads = || self.leading().is_some();
            permit = self.inner.backpressure.acquire(&self.inner.log, bytes, left, leads).await;
            if permit.is_none() {
                self.cancel_admitted(&proposal.command);
                return LocalProposal::NotLeader(None);
            }
        }
        let left = left.saturating_sub(clock::now() - began);
        // `admit` learns of a full disk only once a second. By the next try it refuses, or another node leads.
        let bytes = proposal.body.len() as u64;
        if bytes > 0 && !frees_space && !self.inner.has_room_for(bytes, 0) {
            self.cancel_admitted(&proposal.command);
            tokio::time::sleep(DISK_FULL_PAUSE.min(left)).await;
            return LocalProposal::NotLeader(None);
        }
        let (responder, response) = ProgressResponder::complete_only();
        let command = proposal.command.clone();
        let mut write = self.raft().write(proposal).responder(responder);
        if let Fence::Term(term) = fence {
            write = write.with_leader(term.0);
        }
        if write.await.is_err() {
            self.cancel_admitted(&command);
            return LocalProposal::NotLeader(None);
        }
        let response = response.await;
        drop(permit);
        let written = match response {
            Ok(Ok(written)) => written,
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => {
                self.cancel_admitted(&command);
                return LocalProposal::NotLeader(to.leader_id);
            }
            Ok(Err(_)) | Err(_) => return LocalProposal::Unknown,
        };
        let at = position(&written.log_id);
        let mut proof = None;
        // A majority may share one power feed, so the commit alone does not allow a 250 (P2).
        if placed {
            match tokio::time::timeout(left, self.placement_waiter().placed(at)).await {
                Ok(Ok(placed)) => proof = Some(placed),
                Ok(Err(LeadershipLost)) | Err(_) => return LocalProposal::Unknown,
            }
        }
        LocalProposal::Done(Proposed { at, outcome: written.data.0, proof })
    }

    /// Whether a command brings nothing into the queue: whatever ends what is here is always taken.
    fn frees_space(&self, command: &[u8]) -> bool {
        lock(&self.inner.machine).frees_space(command)
    }

    async fn other_leader_than(&self, leader: u64) {
        let mut role = self.role_watch();
        while self.leader().is_none_or(|now| now == leader) {
            role.changed().await;
        }
    }
}

/// What came of proposing on this node.
pub(crate) enum LocalProposal {
    Done(Proposed),
    Refused(Vec<u8>),
    NotLeader(Option<u64>),
    Unknown,
}

impl From<LocalProposal> for ProposalAttempt {
    fn from(local: LocalProposal) -> ProposalAttempt {
        match local {
            LocalProposal::Done(proposed) => ProposalAttempt::Done(proposed),
            LocalProposal::Refused(outcome) => ProposalAttempt::Refused(outcome),
            LocalProposal::NotLeader(_) => ProposalAttempt::NotTaken,
            LocalProposal::Unknown => ProposalAttempt::Unknown,
        }
    }
}
