//! Sends a client's message to the keepers from the node that receives it. The first answer counts.
//!
//! Most mail is delivered before a second copy could matter. So a message goes to the keeper that
//! is usually faster, and to the other only if that one fails or takes twice its time. The leader
//! sends the second copy of mail that still waits.
//!
//! Both keepers get a message at once while the time of either is unknown. They also get one of
//! several pieces, which could not change its keeper halfway. The faster one paces the client, and
//! the slower one is served while that costs little memory.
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

/// Shortest head start of the faster keeper. Between close datacenters, a sync alone can double a copy's time.
const HEAD_START_MIN: Duration = Duration::from_millis(25);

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

/// One request, and what its lanes know of each other.
#[derive(Default)]
struct Race {
    request: Bytes,
    /// The message, if it is accepted. The request is withdrawn if that is settled first.
    accepted: Option<MessageId>,
    /// True if the request has a whole message. Only such requests tell the usual time of a copy.
    is_whole: bool,
    is_answered: AtomicBool,
    /// True once a keeper has answered or failed, which ends the head start.
    has_news: watch::Sender<bool>,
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
        let race = Race { request: Request::Piece { id, seq }.encode(bytes), ..Race::default() };
        self.run(race, lanes, deadline).await.is_some()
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
        let accepted = Some(row.id);
        let is_whole = pieces.is_empty();
        let request = Request::Copy { row: Box::new(row), notices: Vec::new(), pieces }.encode(body);
        let mut lanes = self.lanes.clone();
        // The leader may share a message before this node has applied the first keeper's arrival.
        while lanes.is_empty() && clock::now() < deadline {
            tokio::time::sleep(RETRY_PAUSE).await;
            lanes = FirstCopy::new(self.context.clone()).lanes;
        }
        let lanes = lanes.iter().map(|lane| (lane.clone(), None)).collect();
        let race = Race { request, accepted, is_whole, ..Race::default() };
        Some(match self.run(race, lanes, deadline).await? {
            Covered::By(keeper) => self.context.name_of(keeper),
            Covered::Settled => COPIES_NOT_NEEDED.into(),
        })
    }

    /// Runs `race` on `lanes`, in a task that outlives the first answer.
    async fn run(
        &self,
        race: Race,
        lanes: Vec<(Lane, Option<PieceUnderWay>)>,
        deadline: Instant,
    ) -> Option<Covered> {
        let (tell, told) = oneshot::channel();
        let context = self.context.clone();
        tokio::spawn(async move {
            let faster =
                faster_keeper(&context, lanes.iter().map(|(lane, _)| lane.keeper)).filter(|_| race.is_whole);
            let send = |(lane, piece): (Lane, _)| {
                let delay =
                    faster.filter(|(keeper, _)| *keeper != lane.keeper).map(|(_, head_start)| head_start);
                send(&context, &race, lane, piece, delay)
            };
            let mut sends: FuturesUnordered<_> = lanes.into_iter().map(send).collect();
            let first = async {
                loop {
                    if let Some(covered) = sends.next().await? {
                        return Some(covered);
                    }
                }
            };
            let began = clock::now();
            let number = lock(&context.copy_backlog).begin(race.request.len() as u64, began);
            let covered = tokio::select! {
                covered = first => covered,
                () = settled(&context, race.accepted) => Some(Covered::Settled),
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
            race.is_answered.store(true, Ordering::Relaxed);
            race.has_news.send_replace(true);
            if let Ok(_memory) =
                context.straggler_kib.try_acquire_many(race.request.len().div_ceil(1024) as u32 + 4)
            {
                tokio::time::timeout(CALL_TIMEOUT, sends.count()).await.ok();
            }
        });
        told.await.ok()
    }
}

/// Returns the keeper that is usually faster, with its head start. `None` unless the time of each is known.
fn faster_keeper(
    context: &FleetContext,
    keepers: impl Iterator<Item = ClusterNumber>,
) -> Option<(ClusterNumber, Duration)> {
    let now = clock::now();
    // An unknown time sorts first.
    let (usual, keeper) =
        keepers.map(|keeper| (context.peer(keeper, |peer| peer.copy_time(now)), keeper)).min()?;
    Some((keeper, (2 * usual?).max(HEAD_START_MIN)))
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

/// Repeats a request until it is stored, refused, or answered by the other keeper, whose head start is `delay`.
async fn send(
    context: &FleetContext,
    race: &Race,
    lane: Lane,
    piece: Option<PieceUnderWay>,
    delay: Option<Duration>,
) -> Option<Covered> {
    let request = &race.request;
    if let Some(delay) = delay {
        tokio::time::timeout(delay, race.has_news.subscribe().wait_for(|has_news| *has_news)).await.ok();
        if race.is_answered.load(Ordering::Relaxed) {
            return None;
        }
    }
    if piece.is_none() {
        drop(lane.state.subscribe().wait_for(|state| state.pieces_under_way == 0).await);
    }
    for attempt in 0.. {
        let began = clock::now();
        let answer = context.ask((lane.keeper, attempt), Service::Copy, request.clone(), CALL_TIMEOUT).await;
        let is_stored = answer == Ok(Answer::Verdict(Verdict::Done));
        if race.is_whole {
            let now = clock::now();
            context.peer(lane.keeper, |peer| peer.note_copy(is_stored.then(|| now - began), now));
        }
        if is_stored {
            break;
        }
        race.has_news.send_replace(true);
        match answer {
            _ if race.is_answered.load(Ordering::Relaxed) => return None,
            Ok(Answer::Verdict(Verdict::LacksContent)) => {
                if needs_no_copy(context, (lane.keeper, attempt), request).await {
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
