//! Proposes received messages to the cluster, and decides between 250, 451, 452 and hanging up
//! (RFC 5321 §4.2.5, RFC 1047). `Intake::accept` finds the outcome; [`reply`] words it.
//!
//! | known about the message | outcome | reply |
//! | --- | --- | --- |
//! | committed and placed, proven by a [`PlacementProof`]; if shared, at a keeper too | `Accepted` | 250 |
//! | no leader took it, the queue refused it, or it was withdrawn | `NotAccepted` | 451 |
//! | certainly refused for lack of room | `NoRoom` | 452 |
//! | it would pass a limit of its customer's sending | `OverLimit` | 450 |
//! | none of these in time | `Unknown` | none; the connection closes |
//!
//! No reply is a guess. A client that gets none sends the message again.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, Fence, PlacementProof, ProposeError};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::content::digest;
use holdfast_core::queue::fleet::{Custody, FleetTable, SharedRow};
use holdfast_core::queue::ids::IdGenerator;
use holdfast_core::queue::message::Envelope;
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::queue::tables::greylist::GreylistKey;
use holdfast_core::queue::{MessageId, Queue};
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::NO_COPIES;
use holdfast_filter::model::weights::Model;
use holdfast_filter::policy::Room;
use holdfast_filter::source::Source;
use holdfast_fleet::FirstCopy;

use super::handles::Handles;
use super::limits::partial_quota::PartialQuota;
use super::limits::receive_memory::ReceiveMemory;
use super::policy::dnsbl::Dnsbl;

/// Attempts to withdraw the pieces of an abandoned message.
const ABANDON_TRIES: usize = 8;

/// Age of the route table and mailbox lists beyond which an unknown recipient is only deferred.
const ROUTES_FRESH_MAX: Duration = Duration::from_secs(2);

/// Age of the state beyond which a node issues no ids, because they would look too old for the
/// queue's `RECENT_IDS_MS`.
const STATE_AGE_MAX: Duration = Duration::from_secs(60);

/// Time for this node to get the pieces of a message that it is to scan.
const PIECES_TIMEOUT: Duration = Duration::from_secs(4);
/// Time for which a failure to sign stays in the node's status.
const SIGNING_FAILURE_SHOWN: Duration = Duration::from_secs(300);

/// The outcome of a message, which determines the reply to its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcceptOutcome {
    /// 250: placed as the proof says. In a fleet, the text is the value of `copies=`.
    Accepted(PlacementProof, Option<String>),
    /// 451 4.3.0: certainly not kept.
    NotAccepted,
    /// 452 4.3.1: no room, certainly not kept.
    NoRoom,
    /// 450 4.7.1: beyond a limit of its customer's sending, certainly not kept.
    OverLimit,
    /// No reply: the message may or may not be kept, and the connection closes.
    Unknown,
}

/// Puts messages into the queue.
pub struct Intake {
    cluster: Cluster,
    queue: Arc<Mutex<Queue>>,
    /// The parts that it shares with the rest of the node.
    pub handles: Handles,
    ids: Mutex<IdGenerator>,
    /// The time at which the state was first seen to be too old for ids.
    behind_since: Mutex<Option<Instant>>,
    accept_timeout: Duration,
    reserve_bytes: u64,
    memory: ReceiveMemory,
    partial_quota: Arc<PartialQuota>,
    /// True if the operator has said that a blank cluster is to be restored.
    expects_restore: bool,
    /// The last failure to sign a client's mail, and its time.
    signing_failure: Mutex<Option<(Instant, String)>>,
    /// The block lists that the listeners ask.
    block_lists: Mutex<Option<Arc<Dnsbl>>>,
}

impl Intake {
    /// Creates the intake.
    pub fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        handles: Handles,
        accept_timeout: Duration,
        reserve_bytes: u64,
        memory_bytes: u64,
    ) -> Intake {
        let ids = IdGenerator::new(cluster.id(), cluster.starts(), clock::now());
        Intake {
            cluster,
            queue,
            handles,
            ids: Mutex::new(ids),
            behind_since: Mutex::default(),
            accept_timeout,
            reserve_bytes,
            memory: ReceiveMemory::new(memory_bytes),
            partial_quota: Arc::default(),
            expects_restore: false,
            signing_failure: Mutex::default(),
            block_lists: Mutex::default(),
        }
    }

    /// Sets whether all mail is deferred while the cluster is blank.
    pub fn expecting_restore(self, expects_restore: bool) -> Intake {
        Intake { expects_restore, ..self }
    }

    /// True if mail must wait for a restore to begin or to end.
    pub fn awaits_restore(&self) -> bool {
        let queue = self.queue();
        queue.is_restoring() || self.expects_restore && queue.is_blank()
    }

    /// Returns the model that counts now.
    pub(super) async fn current_model(&self) -> Option<Arc<Model>> {
        self.handles.model.get(&self.cluster, &self.queue).await
    }

    /// Begins the copies of a message's pieces; `None` while mail is not shared.
    pub(crate) fn first_copy(&self) -> Option<FirstCopy> {
        let shares = self.queue().fleet().is_some_and(FleetTable::shares);
        shares.then(|| self.handles.fleet.first_copy())
    }

    /// Notes why a client's mail cannot be signed.
    pub fn note_signing_failure(&self, why: String) {
        *lock(&self.signing_failure) = Some((clock::now(), why));
    }

    /// Sets the block lists whose problems it reports.
    pub fn follow_block_lists(&self, lists: Option<Arc<Dnsbl>>) {
        *lock(&self.block_lists) = lists;
    }

    /// Words the fault of each block list that blocks nobody.
    pub fn block_list_problems(&self) -> Vec<String> {
        lock(&self.block_lists).iter().flat_map(|it| it.problems()).collect()
    }

    /// Forgets the last failure to sign, because the keys have been read again.
    pub fn forget_signing_failure(&self) {
        *lock(&self.signing_failure) = None;
    }

    /// Returns why a client's mail could not be signed in the last minutes.
    pub fn signing_failure(&self) -> Option<String> {
        let (at, why) = lock(&self.signing_failure).clone()?;
        (clock::now() < at + SIGNING_FAILURE_SHOWN).then_some(why)
    }

    /// Returns the bounds on the quarantine, given `[quarantine] max_bytes`.
    pub fn quarantine_room(&self, max_bytes: u64) -> Room {
        Room {
            max_bytes,
            spare_bytes: self.cluster.free_bytes().saturating_sub(self.reserve_bytes.saturating_mul(2)),
        }
    }

    /// Returns an unfinished message of `count` pieces and `size` bytes, once this node has them all.
    pub(super) async fn stored_pieces(&self, id: MessageId, count: usize, size: u64) -> Option<Source> {
        self.cluster.read_barrier(PIECES_TIMEOUT).await;
        let pieces = self.queue().piece_bodies(id);
        (pieces.len() == count).then(|| Source::Pieces(self.cluster.clone(), pieces, size))
    }

    /// Waits until this node has applied all that its leader had, or for `timeout`.
    pub(super) async fn read_barrier(&self, timeout: Duration) {
        self.cluster.read_barrier(timeout).await;
    }

    /// Returns a fresh message id. The node must have caught up since its start.
    pub fn new_id(&self) -> MessageId {
        let queue = self.queue();
        let (cluster, now) = (queue.fleet().map(|fleet| fleet.own), clock::now());
        let mut ids = lock(&self.ids);
        loop {
            // A restored disk repeats the number of a start. Each round passes one of finitely many ids.
            let id = ids.next_id(queue.now(), cluster, now);
            if !queue.knows_id(id) {
                return id;
            }
        }
    }

    /// Returns the part of the receive memory that is in use, and the whole, in one unit.
    pub fn memory_in_use(&self) -> (usize, usize) {
        self.memory.in_use()
    }

    /// Returns the memory budget of messages being received.
    pub(crate) fn memory(&self) -> &ReceiveMemory {
        &self.memory
    }

    /// Returns the quota for replicated pieces of unfinished messages.
    pub(crate) fn partial_quota(&self) -> &Arc<PartialQuota> {
        &self.partial_quota
    }

    /// Locks the queue.
    pub fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }

    /// Returns true if free disk space is below `[storage] reserve_bytes`.
    pub(super) fn is_below_reserve(&self) -> bool {
        self.cluster.free_bytes() < self.reserve_bytes
    }

    /// True if this node leads.
    pub(super) fn leads(&self) -> bool {
        self.cluster.leading().is_some()
    }

    /// True if the cluster has no second voter to store a copy.
    pub(super) fn has_one_voter(&self) -> bool {
        self.cluster.has_one_voter()
    }

    /// Returns the time since the last sign of a quorum.
    pub(super) fn quorum_age(&self) -> Duration {
        self.cluster.quorum_age()
    }

    /// See [`Cluster::is_cut_off`].
    pub(super) fn is_cut_off(&self) -> bool {
        self.cluster.is_cut_off()
    }

    /// Returns how long the state has been too old for ids, since the first call that saw it.
    pub(super) fn time_behind(&self) -> Duration {
        let is_behind = !self.is_current();
        let mut since = lock(&self.behind_since);
        *since = since.filter(|_| is_behind).or(is_behind.then(clock::now));
        since.map_or(Duration::ZERO, |since| clock::now().duration_since(since))
    }

    /// Returns true if the state is recent enough for ids and for untrusted clients' recipients.
    pub fn is_current(&self) -> bool {
        let complete = self.complete_as_of();
        complete.is_some_and(|at| clock::now().saturating_duration_since(at) < STATE_AGE_MAX)
    }

    /// Waits up to `accept_timeout` until ids can be issued. Returns false on timeout.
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

    /// Returns the latest time at which this node knew all routes and mailboxes. A node that just
    /// started, or was cut off or paused, may lack some.
    pub(crate) fn complete_as_of(&self) -> Option<Instant> {
        self.cluster.complete_as_of()
    }

    /// Returns true if `complete`, read before a look-up, is within the last `ROUTES_FRESH_MAX`.
    pub(crate) fn is_recent(complete: Option<Instant>) -> bool {
        complete.is_some_and(|at| clock::now().saturating_duration_since(at) < ROUTES_FRESH_MAX)
    }

    /// Proposes `command`, and keeps "certainly not kept" apart from "unknown".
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
            Ok(p) => ProposalReply::Answer(CommandResult::decode(&p.outcome), p.proof),
            Err(ProposeError::Refused { outcome, may_be_committed }) => {
                match CommandResult::decode(&outcome) {
                    // This leader refuses, but an earlier leader may have committed the proposal.
                    Some(CommandResult::NoRoom | CommandResult::LevelTooLow) if may_be_committed => {
                        ProposalReply::Unknown
                    }
                    result => ProposalReply::Answer(result, None),
                }
            }
            Err(ProposeError::NotTaken | ProposeError::TooLarge) => ProposalReply::NotTaken,
            Err(ProposeError::OutcomeUnknown) => ProposalReply::Unknown,
        }
    }

    /// Replicates a piece of a message still being received. Its bytes may then leave memory.
    ///
    /// # Errors
    /// The message's outcome, if the piece was not taken.
    pub(crate) async fn replicate_piece(
        &self,
        id: MessageId,
        seq: u32,
        bytes: Bytes,
        copy: Option<FirstCopy>,
    ) -> Result<PieceRef, AcceptOutcome> {
        let piece = PieceRef { bytes: bytes.len() as u32, digest: digest(&bytes) };
        let deadline = clock::after(self.accept_timeout);
        let command = Command::Piece { id, seq, piece };
        let is_copied = async {
            let Some(copy) = &copy else { return true };
            copy.send_piece(id, seq, &bytes, deadline).await
        };
        // A failed piece gets a certain 4yz: without an `Accept`, pieces never become a message.
        match tokio::join!(self.propose(&command, bytes.clone(), false, deadline), is_copied) {
            (ProposalReply::Answer(Some(CommandResult::Done), _), true) => Ok(piece),
            (ProposalReply::Answer(Some(CommandResult::NoRoom), _), _) => Err(AcceptOutcome::NoRoom),
            _ => Err(AcceptOutcome::NotAccepted),
        }
    }

    /// Commits a [`Command::Greylist`]. Returns true on success.
    pub(crate) async fn commit_greylist(
        &self,
        triplets: impl Iterator<Item = GreylistKey>,
        networks: impl Iterator<Item = GreylistKey>,
    ) -> bool {
        self.commit(&Command::Greylist { triplets: triplets.collect(), networks: networks.collect() }).await
    }

    /// Commits a command without a body. Returns true on success.
    pub(crate) async fn commit(&self, command: &Command) -> bool {
        let deadline = clock::after(self.accept_timeout);
        let reply = self.propose(command, Bytes::new(), false, deadline).await;
        matches!(reply, ProposalReply::Answer(Some(CommandResult::Done), _))
    }

    /// Withdraws a message's pieces. The message is never accepted: only its session knows the id.
    pub(crate) async fn abandon(&self, id: MessageId) {
        let withdrawal = self.queue().withdrawal(id, None);
        // If all attempts fail, the pieces expire after `ORPHAN_MS`.
        for _ in 0..ABANDON_TRIES {
            let deadline = clock::after(self.accept_timeout);
            let reply = self.propose(&withdrawal, Bytes::new(), false, deadline).await;
            if matches!(reply, ProposalReply::Answer(..)) {
                return;
            }
        }
    }

    /// Accepts a message of one piece without a session.
    #[cfg(feature = "sim")]
    pub async fn accept_whole(&self, envelope: Envelope, body: Bytes) -> AcceptOutcome {
        self.accept(self.new_id(), envelope, body.len() as u64, body, (Vec::new(), None)).await
    }

    /// Proposes a message and waits for its placement, and for a keeper's if it is shared.
    ///
    /// The content is `body` or the `pieces`, which `copy` has sent to the keepers.
    pub(crate) async fn accept(
        &self,
        id: MessageId,
        mut envelope: Envelope,
        size: u64,
        body: Bytes,
        (pieces, copy): (Vec<PieceRef>, Option<FirstCopy>),
    ) -> AcceptOutcome {
        assert!(pieces.is_empty() || body.is_empty(), "a message is one body, or pieces");
        assert_eq!(size, body.len() as u64 + pieces.iter().map(|it| u64::from(it.bytes)).sum::<u64>());
        // The link may have filled since MAIL, and after the proposal no 451 is certain.
        if pieces.is_empty()
            && self.handles.fleet.has_slow_copies()
            && self.queue().fleet().is_some_and(FleetTable::shares)
        {
            return AcceptOutcome::NotAccepted;
        }
        let digests =
            if pieces.is_empty() { vec![digest(&body)] } else { pieces.iter().map(|it| it.digest).collect() };
        {
            let queue = self.queue();
            queue.note_owners(&mut envelope);
            queue.bind_content(&mut envelope, digests);
        }
        let accept = Command::Accept { id, envelope, size, pieces };
        let deadline = clock::after(self.accept_timeout);
        let reply = match self.propose(&accept, body.clone(), true, deadline).await {
            // Boxed, so that the rare paths do not enlarge every session's future.
            ProposalReply::Unknown => Box::pin(self.resolve_unknown(id, &accept, body.clone())).await,
            reply => reply,
        };
        match reply {
            ProposalReply::NotTaken => AcceptOutcome::NotAccepted,
            ProposalReply::Unknown => AcceptOutcome::Unknown,
            ProposalReply::Answer(Some(CommandResult::Shared(custody)), Some(proof)) => {
                // The copy follows the commit, because it carries the custody that the commit has fixed.
                let copy = copy.unwrap_or_else(|| self.handles.fleet.first_copy());
                let keeper = Box::pin(self.copy_to_keepers(&copy, accept, custody, &body)).await;
                keeper.map_or(AcceptOutcome::Unknown, |keeper| AcceptOutcome::Accepted(proof, Some(keeper)))
            }
            ProposalReply::Answer(result, proof) => {
                let expects_copies = self.queue().fleet().is_some_and(FleetTable::has_had_keepers);
                let outcome = accept_outcome(result, proof, expects_copies);
                if let AcceptOutcome::Accepted(proof, Some(_)) = &outcome
                    && !Box::pin(self.may_go_without_copies(proof)).await
                {
                    return AcceptOutcome::Unknown;
                }
                outcome
            }
        }
    }

    /// True if a message that the leader has not shared may get its 250.
    ///
    /// A removed cluster shares nothing either, but its disks are about to be wiped. It can learn
    /// of its removal between MAIL and the commit.
    async fn may_go_without_copies(&self, proof: &PlacementProof) -> bool {
        // While this node still shares, it has not applied the leader's reason for not doing so.
        if self.queue().fleet().is_some_and(FleetTable::shares) {
            let mut applied = self.cluster.applied();
            let caught_up = applied.wait_for(|entries| *entries > proof.index().0);
            if !matches!(tokio::time::timeout(self.accept_timeout, caught_up).await, Ok(Ok(_))) {
                return false;
            }
        }
        self.queue().fleet().is_some_and(|fleet| !fleet.own_member().is_removed)
    }

    /// Returns the first keeper that has placed the message. Without one it stays, so no 451 is certain.
    async fn copy_to_keepers(
        &self,
        copy: &FirstCopy,
        accept: Command,
        custody: Custody,
        body: &[u8],
    ) -> Option<String> {
        let Command::Accept { id, envelope, size, pieces } = accept else { return None };
        let row = SharedRow::accepted(id, envelope, size, custody);
        copy.finish(row, body, pieces, clock::after(self.accept_timeout)).await
    }

    /// Seeks certainty about an `accept` that may have been committed, by withdrawing the message.
    async fn resolve_unknown(&self, id: MessageId, accept: &Command, body: Bytes) -> ProposalReply {
        // Either order in the log gives certainty: a withdrawal that comes first blocks the id.
        let deadline = clock::after(self.accept_timeout);
        let withdrawal = self.queue().withdrawal(id, Some(accept));
        match self.propose(&withdrawal, Bytes::new(), false, deadline).await {
            withdrawn @ ProposalReply::Answer(Some(CommandResult::Withdrawn), _) => return withdrawn,
            ProposalReply::Answer(Some(CommandResult::NotWithdrawn), _) => {}
            _ => return ProposalReply::Unknown,
        }
        // The message stays. The queue recognizes the repeated proposal, which yields the proof.
        match self.propose(accept, body, true, deadline).await {
            // A leader that has not applied the message yet may refuse it, although it stays.
            ProposalReply::Answer(Some(CommandResult::NoRoom), _) | ProposalReply::NotTaken => {
                ProposalReply::Unknown
            }
            reply => reply,
        }
    }
}

/// The cluster's reply to a proposal.
enum ProposalReply {
    /// The queue's result, if it can be decoded, and the proof if placement was awaited.
    Answer(Option<CommandResult>, Option<PlacementProof>),
    /// The proposal is certainly in no log.
    NotTaken,
    /// The proposal may have been committed, or may still be.
    Unknown,
}

/// Maps the queue's result for an accept to its outcome: 250 needs a proof, 4xx needs certainty.
fn accept_outcome(
    result: Option<CommandResult>,
    proof: Option<PlacementProof>,
    expects_copies: bool,
) -> AcceptOutcome {
    match (result, proof) {
        (Some(CommandResult::Accepted), Some(proof)) => {
            AcceptOutcome::Accepted(proof, expects_copies.then(|| NO_COPIES.into()))
        }
        (Some(CommandResult::Withdrawn | CommandResult::PiecesMissing | CommandResult::LevelTooLow), _) => {
            AcceptOutcome::NotAccepted
        }
        (Some(CommandResult::NoRoom), _) => AcceptOutcome::NoRoom,
        (Some(CommandResult::OverLimit), _) => AcceptOutcome::OverLimit,
        _ => AcceptOutcome::Unknown,
    }
}

/// Returns the reply to a message's data; `None` means hanging up.
pub fn reply(outcome: &AcceptOutcome, id: MessageId) -> Option<Reply> {
    match outcome {
        AcceptOutcome::Accepted(..) => Some(Reply::new(250, "2.0.0", &format!("Ok: queued as {id}"))),
        // Cause: Too few nodes stored the message within `[queue] accept_timeout`. Remedy: Run
        // `holdfast status`, and look up its reason in reasons.md.
        AcceptOutcome::NotAccepted => {
            Some(Reply::new(451, "4.3.0", "Error: not replicated, nothing was kept, try again later"))
        }
        AcceptOutcome::NoRoom => Some(Reply::new(452, "4.3.1", "Error: no room, try again later")),
        AcceptOutcome::OverLimit => {
            // Cause: A customer's outgoing mail reached a limit while it arrived. Remedy: Wait, or
            // raise the limit (smarthost.md).
            Some(Reply::new(450, "4.7.1", "A limit on sending is reached, try again later"))
        }
        AcceptOutcome::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P6: whatever the queue answers, 250 needs a proof, and 451 needs certainty.
    #[test]
    fn p6_no_reply_is_a_guess() {
        for result in [
            Some(CommandResult::Accepted),
            Some(CommandResult::Shared(Custody::default())),
            Some(CommandResult::Done),
            Some(CommandResult::NotWithdrawn),
            Some(CommandResult::TooOld),
            Some(CommandResult::Malformed),
            None,
        ] {
            assert_eq!(
                accept_outcome(result.clone(), None, false),
                AcceptOutcome::Unknown,
                "{result:?} without a receipt"
            );
        }
        assert_eq!(accept_outcome(Some(CommandResult::Withdrawn), None, false), AcceptOutcome::NotAccepted);
        assert!(reply(&AcceptOutcome::Unknown, MessageId(0)).is_none());
    }
}
