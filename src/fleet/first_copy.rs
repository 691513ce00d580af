//! Sends a client's message to the keepers from the node that receives it. The first answer counts.
//!
//! The faster keeper paces the client. The slower one is served while that costs little memory,
//! and otherwise gets the message from the leader later.
//!
//! Delivery does not wait for the copy. A message that is settled meanwhile needs none, once a
//! keeper has its waiting DSNs. That happens on a narrow link, and when the message's drop erases
//! its pieces before its row arrives.
//!
//! Such a message is logged with `copies=not-needed`. One that is neither copied nor settled within
//! `accept_timeout` gets no reply: the connection closes, the message stays queued, and the
//! sender's retry is a duplicate. The pieces of a message that was never fully received stay at the
//! keepers as long as at its home, which is ten minutes if the receiving node dies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::{ClusterNumber, SharedRow, Verdict};
use holdfast_core::queue::pieces::PieceRef;
use holdfast_events::mail_event::COPIES_NOT_NEEDED;
use tokio::sync::{oneshot, watch};

use super::context::{CALL_TIMEOUT, FleetContext};
use super::link::Service;
use super::wire::{Answer, Request};

/// Pieces by which a keeper may fall behind: 4 MiB.
const PIECES_BEHIND_MAX: usize = 16;
/// Pause before a failed request goes to the keeper's next node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Time for a copy, after which a settled message no longer waits for it, and the link is tried.
const SETTLED_PATIENCE: Duration = Duration::from_secs(1);

/// The way of one message to one keeper.
#[derive(Clone, Copy, Default)]
struct LaneState {
    pieces_under_way: usize,
    /// True once a piece is missing.
    has_gap: bool,
}

#[derive(Clone)]
struct Lane {
    keeper: ClusterNumber,
    state: watch::Sender<LaneState>,
}

/// A piece on its lane. Unless it has arrived, dropping it leaves a gap.
struct PieceUnderWay {
    lane: Lane,
    has_arrived: bool,
}

impl Drop for PieceUnderWay {
    fn drop(&mut self) {
        self.lane.state.send_modify(|state| {
            state.pieces_under_way -= 1;
            state.has_gap |= !self.has_arrived;
        });
    }
}

/// The reason why a client need not wait longer.
#[derive(Clone, Copy)]
enum Covered {
    /// This keeper has stored what was sent.
    By(ClusterNumber),
    /// The message is settled, and a keeper has its waiting DSNs.
    Settled,
}

/// The first copies of one message. Clones share them.
#[derive(Clone)]
pub struct FirstCopy {
    context: Arc<FleetContext>,
    lanes: Arc<[Lane]>,
}

impl FirstCopy {
    /// Chooses the keepers that take copies, or else all.
    pub(super) fn new(context: Arc<FleetContext>) -> FirstCopy {
        let all = context.keepers();
        let now = clock::now();
        let takes = |keeper: &ClusterNumber| context.peer(*keeper, |peer| peer.takes_copies(now));
        let takes_any = all.iter().any(takes);
        let keepers = all.into_iter().filter(|keeper| !takes_any || takes(keeper));
        let lanes = keepers.map(|keeper| Lane { keeper, state: watch::Sender::default() }).collect();
        FirstCopy { context, lanes }
    }

    /// Sends a piece. Returns true once a keeper has stored it, which has all earlier pieces too.
    pub async fn send_piece(&self, id: MessageId, seq: u32, bytes: &[u8], deadline: Instant) -> bool {
        let begin = |lane: &Lane| {
            lane.state.send_modify(|state| {
                state.has_gap |= state.pieces_under_way >= PIECES_BEHIND_MAX;
                state.pieces_under_way += 1;
            });
            let piece = PieceUnderWay { lane: lane.clone(), has_arrived: false };
            let has_gap = lane.state.borrow().has_gap;
            (!has_gap).then(|| (lane.clone(), Some(piece)))
        };
        let lanes = self.lanes.iter().filter_map(begin).collect();
        self.race(lanes, Request::Piece { id, seq }.encode(bytes), None, deadline).await.is_some()
    }

    /// Sends the placed message. Returns the name of the first keeper that has placed it too, or
    /// [`COPIES_NOT_NEEDED`].
    pub async fn finish(
        &self,
        row: SharedRow,
        body: &[u8],
        pieces: Vec<PieceRef>,
        deadline: Instant,
    ) -> Option<String> {
        let id = row.id;
        let request = Request::Copy { row: Box::new(row), notices: Vec::new(), pieces }.encode(body);
        let mut lanes = self.lanes.clone();
        // The leader may share a message before this node has applied the first keeper's arrival.
        while lanes.is_empty() && clock::now() < deadline {
            tokio::time::sleep(RETRY_PAUSE).await;
            lanes = FirstCopy::new(self.context.clone()).lanes;
        }
        let lanes = lanes.iter().map(|lane| (lane.clone(), None)).collect();
        Some(match self.race(lanes, request, Some(id), deadline).await? {
            Covered::By(keeper) => self.context.name_of(keeper),
            Covered::Settled => COPIES_NOT_NEEDED.into(),
        })
    }

    /// Sends `request` on all `lanes`, in a task that outlives the first answer. It is withdrawn if
    /// the message `accepted` is settled first.
    async fn race(
        &self,
        lanes: Vec<(Lane, Option<PieceUnderWay>)>,
        request: Bytes,
        accepted: Option<MessageId>,
        deadline: Instant,
    ) -> Option<Covered> {
        let (tell, told) = oneshot::channel();
        let context = self.context.clone();
        tokio::spawn(async move {
            let is_answered = AtomicBool::new(false);
            let send = |(lane, piece)| send(&context, lane, piece, request.clone(), &is_answered);
            let mut sends: FuturesUnordered<_> = lanes.into_iter().map(send).collect();
            let first = async {
                loop {
                    if let Some(covered) = sends.next().await? {
                        return Some(covered);
                    }
                }
            };
            let began = clock::now();
            let number = lock(&context.copy_backlog).begin(request.len() as u64, began);
            let covered = tokio::select! {
                covered = first => covered,
                () = settled(&context, accepted) => Some(Covered::Settled),
                () = tokio::time::sleep_until(deadline.into()) => None,
            };
            let is_copied = matches!(covered, Some(Covered::By(_)));
            lock(&context.copy_backlog).end(number, is_copied, clock::now());
            if clock::now() >= began + SETTLED_PATIENCE {
                lock(&context.link_doubted_since).get_or_insert_with(clock::now);
            }
            let Some(covered) = covered else { return };
            tell.send(covered).ok();
            if !is_copied {
                return;
            }
            is_answered.store(true, Ordering::Relaxed);
            if let Ok(_memory) =
                context.straggler_kib.try_acquire_many(request.len().div_ceil(1024) as u32 + 4)
            {
                tokio::time::timeout(CALL_TIMEOUT, sends.count()).await.ok();
            }
        });
        told.await.ok()
    }
}

/// Returns once the message has waited for [`SETTLED_PATIENCE`], and neither it nor a DSN about it is left.
async fn settled(context: &FleetContext, id: Option<MessageId>) {
    let Some(id) = id else { return std::future::pending().await };
    let is_settled = || {
        let queue = lock(&context.queue);
        queue.has_left(id) && !queue.has_row(id) && queue.waiting_notices(id).is_empty()
    };
    let mut pause = SETTLED_PATIENCE;
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, RETRY_PAUSE)).await;
        if is_settled() {
            return;
        }
    }
}

/// Repeats a request until it is stored, refused, or answered by the other keeper.
async fn send(
    context: &FleetContext,
    lane: Lane,
    piece: Option<PieceUnderWay>,
    request: Bytes,
    is_answered: &AtomicBool,
) -> Option<Covered> {
    if piece.is_none() {
        drop(lane.state.subscribe().wait_for(|state| state.pieces_under_way == 0).await);
    }
    for attempt in 0.. {
        match context.ask((lane.keeper, attempt), Service::Copy, request.clone(), CALL_TIMEOUT).await {
            Ok(Answer::Verdict(Verdict::Done)) => break,
            _ if is_answered.load(Ordering::Relaxed) => return None,
            Ok(Answer::Verdict(Verdict::LacksContent)) => {
                if needs_no_copy(context, (lane.keeper, attempt), &request).await {
                    return Some(Covered::Settled);
                }
                // The leader sends a copy that stays missing, and then this request succeeds.
                tokio::time::sleep(5 * RETRY_PAUSE).await;
            }
            // The message is queued, so giving up would leave its sender without a reply, to send it
            // again. Soon it is delivered, or the keeper has a leader with room.
            Ok(Answer::Verdict(Verdict::NoRoom)) if piece.is_none() => {
                tokio::time::sleep(5 * RETRY_PAUSE).await
            }
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            Ok(_) => return None,
        }
    }
    // A stored copy counts as a good report, which a busy node may get late.
    context.peer(lane.keeper, |peer| peer.usable_at = clock::now());
    let is_in_vain = piece.is_some() && lane.state.borrow().has_gap;
    piece.into_iter().for_each(|mut piece| piece.has_arrived = true);
    (!is_in_vain).then_some(Covered::By(lane.keeper))
}

/// True if the message of `request` is settled, and `keeper` has each of its DSNs that still waits.
async fn needs_no_copy(context: &FleetContext, keeper: (ClusterNumber, usize), request: &Bytes) -> bool {
    let Some((Request::Copy { row, pieces, .. }, _)) = Request::decode(request) else { return false };
    let notices = {
        let queue = lock(&context.queue);
        if !queue.has_left(row.id) || queue.has_row(row.id) {
            return false;
        }
        queue.waiting_notices(row.id)
    };
    if notices.is_empty() {
        return true;
    }
    // A keeper answers `LacksNotices` before it looks for the content.
    let request = Request::Copy { row, notices, pieces }.encode(&[]);
    let answer = context.ask(keeper, Service::Copy, request, CALL_TIMEOUT).await;
    matches!(answer, Ok(Answer::Verdict(Verdict::LacksContent)))
}
