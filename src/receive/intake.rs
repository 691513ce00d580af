//! The only place that chooses between 250, 451, 452 and hanging up after the data of a message (RFC 5321 §4.2.5, RFC 1047).
//!
//! 250 is made from a [`Receipt`] and nothing else. 451 is said only when the message is certainly not kept: no leader took it,
//! or its withdrawal was committed. When neither is known in time the connection is closed without a reply, and the client,
//! having heard nothing, tries again.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_cluster::{Cluster, Fence, ProposeError, Receipt};

use super::limits::partial_quota::PartialQuota;
use super::limits::receive_memory::ReceiveMemory;
use crate::clock;
use crate::queue::command::{Command, CommandResult, PieceRef};
use crate::queue::message::{ClusterTime, Envelope};
use crate::queue::tables::greylist::GreylistKey;
use crate::queue::{MessageId, Queue};
use crate::smtp::reply::Reply;
use crate::sync::lock;

/// Times that it is tried to give up pieces.
const ABANDON_TRIES: usize = 8;

/// A node that knows of no route for a domain, or of no such mailbox, says so for good only if it knew all of them this recently; else it
/// refuses for now.
const ROUTES_FRESH_MAX: Duration = Duration::from_secs(2);

/// A node whose state is older gives no ids: they would look as if they were from long ago (`queue::apply::WINDOW_MS`).
const LAG_MAX: Duration = Duration::from_secs(60);

/// What the client is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcceptOutcome {
    /// 250: placed as the receipt says.
    Accepted(Receipt),
    /// 451 4.3.0: certainly not kept.
    NotAccepted,
    /// 452 4.3.1: no room, certainly not kept.
    NoRoom,
    /// Nothing can be said: close without a reply.
    Unknown,
}

/// Gives ids to messages. Ids carry the cluster's time, which goes on between two committed ticks by this node's clock.
struct IdGenerator {
    node: u64,
    start: u64,
    committed: ClusterTime,
    seen: Instant,
    last: ClusterTime,
    count: u16,
}

/// Puts messages into the queue.
pub struct Intake {
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    ids: Mutex<IdGenerator>,
    /// Since when the state is too old for ids, as far as that was asked.
    behind_since: Mutex<Option<Instant>>,
    accept_timeout: Duration,
    reserve_bytes: u64,
    memory: ReceiveMemory,
    unfinished: Arc<PartialQuota>,
}

impl Intake {
    /// An intake; `start` is how often this node was started.
    pub fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        start: u64,
        accept_timeout: Duration,
        reserve_bytes: u64,
        memory_bytes: u64,
    ) -> Intake {
        let ids = IdGenerator {
            node: cluster.id(),
            start,
            committed: ClusterTime(0),
            seen: clock::now(),
            last: ClusterTime(0),
            count: 0,
        };
        let memory = ReceiveMemory::new(memory_bytes);
        let (ids, unfinished) = (Mutex::new(ids), Arc::default());
        let behind_since = Mutex::default();
        Intake { cluster, queue, ids, behind_since, accept_timeout, reserve_bytes, memory, unfinished }
    }

    /// A fresh id.
    pub fn new_id(&self) -> MessageId {
        let committed = lock(&self.queue).now();
        let now = clock::now();
        let mut ids = lock(&self.ids);
        if committed > ids.committed {
            (ids.committed, ids.seen) = (committed, now);
        }
        let estimate = ClusterTime(ids.committed.0 + now.duration_since(ids.seen).as_millis() as u64);
        if estimate > ids.last {
            (ids.last, ids.count) = (estimate, 0);
        } else if ids.count == u16::MAX {
            // More ids than fit into a tick: borrow from the next one.
            (ids.last, ids.count) = (ClusterTime(ids.last.0 + 1), 0);
        } else {
            ids.count += 1;
        }
        MessageId::new(ids.last, ids.node, ids.start, ids.count)
    }

    /// Memory for messages under way.
    pub(crate) fn memory(&self) -> &ReceiveMemory {
        &self.memory
    }

    /// What clients have replicated of messages under way.
    pub(crate) fn unfinished(&self) -> &Arc<PartialQuota> {
        &self.unfinished
    }

    /// The queue, for a look at its routes.
    pub(crate) fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }

    /// Returns true if free disk space is below `[storage] reserve_bytes`.
    pub(super) fn is_below_reserve(&self) -> bool {
        self.cluster.space().free_bytes < self.reserve_bytes
    }

    /// Returns the time since the last sign of a quorum.
    pub(super) fn quorum_age(&self) -> Duration {
        self.cluster.quorum_age()
    }

    /// Returns how long the state has been too old for ids, counted from the first call that saw it.
    pub(super) fn time_behind(&self) -> Duration {
        let is_behind = !self.is_current();
        let mut since = lock(&self.behind_since);
        *since = since.filter(|_| is_behind).or(is_behind.then(clock::now));
        since.map_or(Duration::ZERO, |since| clock::now().duration_since(since))
    }

    /// Whether this node's state is recent enough for ids, and for recipients of strangers.
    pub(crate) fn is_current(&self) -> bool {
        let complete = self.complete_as_of();
        complete.is_some_and(|at| clock::now().saturating_duration_since(at) < LAG_MAX)
    }

    /// Whether ids can be given, for which it is waited as long as for a message's acceptance.
    pub(crate) async fn wait_until_current(&self) -> bool {
        let deadline = clock::after(self.accept_timeout);
        while !self.is_current() {
            if clock::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        true
    }

    /// As of when there are no routes and no mailboxes but those that this node knows. One that has just started, or was cut off or stopped,
    /// may lack some.
    pub(crate) fn complete_as_of(&self) -> Option<Instant> {
        self.cluster.complete_as_of()
    }

    /// Whether who looked after that knew all of them until a moment ago.
    pub(crate) fn is_recent(complete: Option<Instant>) -> bool {
        complete.is_some_and(|at| clock::now().saturating_duration_since(at) < ROUTES_FRESH_MAX)
    }

    async fn propose(
        &self,
        command: &Command,
        body: Bytes,
        placed: bool,
        deadline: Instant,
    ) -> ProposalReply {
        let proposed =
            self.cluster.propose(command.encode().into(), body, Fence::Any, placed, deadline).await;
        match proposed {
            Ok(p) => ProposalReply::Answer(CommandResult::decode(&p.outcome), p.receipt),
            Err(ProposeError::Refused { outcome, may_be_committed: perhaps }) => {
                match CommandResult::decode(&outcome) {
                    // There is no room for it now, or a leader knows too little; an earlier one may have had it.
                    Some(CommandResult::NoRoom | CommandResult::LevelTooLow) if perhaps => {
                        ProposalReply::Unknown
                    }
                    answer => ProposalReply::Answer(answer, None),
                }
            }
            Err(ProposeError::NotTaken | ProposeError::TooLarge) => ProposalReply::NotTaken,
            Err(ProposeError::OutcomeUnknown) => ProposalReply::Unknown,
        }
    }

    /// Replicates a piece of a message that is still coming in. Its octets may leave memory once this returns.
    ///
    /// # Errors
    /// The verdict on the message if the piece was not taken.
    pub(crate) async fn piece(
        &self,
        id: MessageId,
        seq: u32,
        octets: Bytes,
    ) -> Result<PieceRef, AcceptOutcome> {
        let piece = PieceRef { bytes: octets.len() as u32, digest: crc32fast::hash(&octets) };
        let deadline = clock::after(self.accept_timeout);
        match self.propose(&Command::Piece { id, seq, piece }, octets, false, deadline).await {
            ProposalReply::Answer(Some(CommandResult::Done), _) => Ok(piece),
            ProposalReply::Answer(Some(CommandResult::NoRoom), _) => Err(AcceptOutcome::NoRoom),
            _ => Err(AcceptOutcome::NotAccepted),
        }
    }

    /// Has all nodes remember clients, as [`Command::Greylist`] says. Whether it is done.
    pub(crate) async fn commit_greylist(
        &self,
        triplets: impl Iterator<Item = GreylistKey>,
        networks: impl Iterator<Item = GreylistKey>,
    ) -> bool {
        let command = Command::Greylist { triplets: triplets.collect(), networks: networks.collect() };
        let deadline = clock::after(self.accept_timeout);
        let said = self.propose(&command, Bytes::new(), false, deadline).await;
        matches!(said, ProposalReply::Answer(Some(CommandResult::Done), _))
    }

    /// Gives up a message of which pieces were sent; it is certainly never accepted, since nobody else knows its id.
    pub(crate) async fn abandon(&self, id: MessageId) {
        // Without a leader for longer than that they wait for `ORPHAN_MS`.
        for _ in 0..ABANDON_TRIES {
            let deadline = clock::after(self.accept_timeout);
            let said = self.propose(&Command::Withdraw { id }, Bytes::new(), false, deadline).await;
            if matches!(said, ProposalReply::Answer(..)) {
                return;
            }
        }
    }

    /// Accepts a message: its octets are `body`, or the pieces sent before.
    pub async fn accept(
        &self,
        id: MessageId,
        envelope: Envelope,
        size: u64,
        body: Bytes,
        pieces: Vec<PieceRef>,
    ) -> AcceptOutcome {
        let accept = Command::Accept { id, envelope, size, pieces };
        let deadline = clock::after(self.accept_timeout);
        match self.propose(&accept, body.clone(), true, deadline).await {
            ProposalReply::NotTaken => AcceptOutcome::NotAccepted,
            ProposalReply::Answer(answer, receipt) => verdict(answer, receipt),
            ProposalReply::Unknown => {
                let deadline = clock::after(self.accept_timeout);
                match self.propose(&Command::Withdraw { id }, Bytes::new(), false, deadline).await {
                    ProposalReply::Answer(Some(CommandResult::Withdrawn), _) => AcceptOutcome::NotAccepted,
                    // It stands: proposed again, the queue knows it, and the answer comes when it is placed.
                    ProposalReply::Answer(Some(CommandResult::NotWithdrawn), _) => {
                        match self.propose(&accept, body, true, deadline).await {
                            // A leader that has not applied it yet has no room for it, and it stands.
                            ProposalReply::Answer(Some(CommandResult::NoRoom), _) => AcceptOutcome::Unknown,
                            ProposalReply::Answer(answer, receipt) => verdict(answer, receipt),
                            ProposalReply::NotTaken | ProposalReply::Unknown => AcceptOutcome::Unknown,
                        }
                    }
                    _ => AcceptOutcome::Unknown,
                }
            }
        }
    }
}

enum ProposalReply {
    Answer(Option<CommandResult>, Option<Receipt>),
    NotTaken,
    Unknown,
}

fn verdict(answer: Option<CommandResult>, receipt: Option<Receipt>) -> AcceptOutcome {
    match (answer, receipt) {
        (Some(CommandResult::Accepted), Some(receipt)) => AcceptOutcome::Accepted(receipt),
        (Some(CommandResult::Withdrawn | CommandResult::PiecesMissing | CommandResult::LevelTooLow), _) => {
            AcceptOutcome::NotAccepted
        }
        (Some(CommandResult::NoRoom), _) => AcceptOutcome::NoRoom,
        _ => AcceptOutcome::Unknown,
    }
}

/// The reply to a message's data. There is none for [`AcceptOutcome::Unknown`].
pub fn reply(verdict: &AcceptOutcome, id: MessageId) -> Option<Reply> {
    match verdict {
        AcceptOutcome::Accepted(_) => Some(Reply::new(250, "2.0.0", &format!("Ok: queued as {id}"))),
        AcceptOutcome::NotAccepted => {
            Some(Reply::new(451, "4.3.0", "Error: not replicated, nothing was kept, try again later"))
        }
        AcceptOutcome::NoRoom => Some(Reply::new(452, "4.3.1", "Error: no room, try again later")),
        AcceptOutcome::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P6: whatever the queue answers, 250 needs a receipt, and 451 needs certainty.
    #[test]
    fn p6_no_reply_is_a_guess() {
        for answer in [
            Some(CommandResult::Accepted),
            Some(CommandResult::Done),
            Some(CommandResult::NotWithdrawn),
            Some(CommandResult::TooOld),
            Some(CommandResult::Malformed),
            None,
        ] {
            assert_eq!(verdict(answer.clone(), None), AcceptOutcome::Unknown, "{answer:?} without a receipt");
        }
        assert_eq!(verdict(Some(CommandResult::Withdrawn), None), AcceptOutcome::NotAccepted);
        assert!(reply(&AcceptOutcome::Unknown, MessageId(0)).is_none());
    }
}
