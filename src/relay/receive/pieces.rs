//! The pieces of a long message, which are replicated while the rest still arrives.
//!
//! Pieces take room on every node. They are withdrawn when [`Pieces`] is dropped, however the
//! session ends, unless the queue has taken them over.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::pieces::PieceRef;
use holdfast_fleet::FirstCopy;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use super::intake::{AcceptOutcome, Intake};
use super::limits::partial_quota::PartialShare;

/// The task that replicates a piece. It keeps running, and holds its memory, if the client leaves.
pub(super) type PieceInFlight = JoinHandle<(Result<PieceRef, AcceptOutcome>, Vec<OwnedSemaphorePermit>)>;

pub(super) struct Pieces {
    intake: Arc<Intake>,
    id: MessageId,
    /// The pieces that were proposed, and must be withdrawn. stored.len() <= proposed
    proposed: u32,
    /// Those that are committed, in their order.
    stored: Vec<PieceRef>,
    /// Set if the pieces also go to the keepers of a fleet.
    copy: Option<FirstCopy>,
    quota: PartialShare,
}

impl Pieces {
    /// Begins the pieces of message `id`. Those of an `untrusted` client count against its quota.
    pub(super) fn new(intake: &Arc<Intake>, id: MessageId, untrusted: Option<IpAddr>) -> Pieces {
        Pieces {
            intake: intake.clone(),
            id,
            proposed: 0,
            stored: Vec::new(),
            copy: intake.first_copy(),
            quota: intake.partial_quota().begin(untrusted),
        }
    }

    /// Counts `bytes` against the client's quota. Returns false if that is used up.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        self.quota.try_reserve(bytes as u64)
    }

    /// Starts replicating `bytes` as the next piece, which holds the permits for its memory meanwhile.
    pub(super) fn replicate(&mut self, bytes: Vec<u8>, held: Vec<OwnedSemaphorePermit>) -> PieceInFlight {
        let intake = self.intake.clone();
        let id = self.id;
        let seq = self.proposed;
        let copy = self.copy.clone();
        self.proposed += 1;
        tokio::spawn(async move { (intake.replicate_piece(id, seq, bytes.into(), copy).await, held) })
    }

    /// Notes that the next piece is committed.
    pub(super) fn note_stored(&mut self, piece: PieceRef) {
        self.stored.push(piece);
    }

    /// Counts the committed pieces.
    pub(super) fn count(&self) -> usize {
        self.stored.len()
    }

    /// Takes out the pieces for the message's proposal, with their way to the keepers.
    pub(super) fn take(&mut self) -> (Vec<PieceRef>, Option<FirstCopy>) {
        assert_eq!(self.stored.len(), self.proposed as usize, "a message would be accepted with a gap");
        (std::mem::take(&mut self.stored), self.copy.take())
    }

    /// Leaves the pieces to the queue, which may have accepted their message.
    pub(super) fn leave_to_queue(mut self) {
        self.proposed = 0;
    }
}

impl Drop for Pieces {
    fn drop(&mut self) {
        if self.proposed > 0 {
            let intake = self.intake.clone();
            let id = self.id;
            tokio::spawn(async move { intake.abandon(id).await });
        }
    }
}
