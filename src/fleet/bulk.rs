//! Sends whole messages from the leader's log to a keeper that lacks them.
//!
//! These messages share the link with the copies for which clients wait, and include each of those
//! that is late. So only a few are under way until they arrive quickly, as in TCP's slow start.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use holdfast_base::background::{IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, SharedRow, Verdict};
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::queue::{Message, MessageId};
use holdfast_events::mail_event::MailEvent;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::context::{CALL_TIMEOUT, FleetContext};
use super::leader_state::LeaderState;
use super::link::Service;
use super::wire::{Answer, Request};

/// Messages on their way to one keeper, and their KiB.
const MESSAGES_MAX: usize = 256;
const KIB_MAX: usize = 8 << 10;
/// Messages on their way after a pause, and over a link that is full.
const MESSAGES_MIN: usize = 2;
/// Time from which a message counts as slow.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// Pieces of one message on their way.
const PIECES_IN_FLIGHT: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before a message that the keeper did not take is sent again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The same if only its DSNs must go first.
pub(super) const NOTICE_PAUSE: Duration = Duration::from_millis(200);

/// The number of messages that may be on their way.
struct Window(usize);

impl Window {
    /// Adapts to a message that was answered after `took`, or not at all.
    fn adapt(&mut self, took: Option<Duration>) {
        let wanted = if took.is_some_and(|took| took < SLOW_AFTER) { self.0 + 1 } else { self.0 / 2 };
        self.0 = wanted.clamp(MESSAGES_MIN, MESSAGES_MAX);
    }
}

/// Sends the pending updates that need content, for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, leader_state: Arc<LeaderState>, keeper: ClusterNumber) {
    let mut sends = JoinSet::new();
    let memory = Arc::new(Semaphore::new(KIB_MAX));
    let window = Arc::new(Mutex::new(Window(MESSAGES_MIN)));
    let background = &context.background;
    let mut watch = background.watch(&[Topic::PendingUpdates], POLL_INTERVAL);
    loop {
        while leader_state.pending_updates(keeper, |pending_updates| pending_updates.len()) == 0 {
            watch.rest(IDLE_PAUSE).await;
        }
        while sends.try_join_next().is_some() {}
        let now = clock::now();
        let limit = lock(&window).0;
        let takes_copies = context.peer(keeper, |peer| peer.takes_copies(now));
        let room = if takes_copies { limit.saturating_sub(sends.len()) } else { 0 };
        let due =
            leader_state.pending_updates(keeper, |pending_updates| pending_updates.take(true, room, now));
        if due.is_empty() && sends.is_empty() {
            *lock(&window) = Window(MESSAGES_MIN);
        }
        for (id, _) in due {
            let context = context.clone();
            let leader_state = leader_state.clone();
            let memory = memory.clone();
            let window = window.clone();
            let send = async move { pay(&context, &leader_state, keeper, id, &memory, &window).await };
            sends.spawn(background.guard("fleet_bulk", Box::pin(send)));
        }
        let half_done = async {
            while sends.len() > limit / 2 {
                sends.join_next().await;
                if sends.len() == limit / 2 {
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::time::timeout_at(background.deadline(POLL_INTERVAL).into(), half_done).await.ok();
    }
}

async fn pay(
    context: &FleetContext,
    leader_state: &LeaderState,
    keeper: ClusterNumber,
    id: MessageId,
    memory: &Semaphore,
    window: &Mutex<Window>,
) {
    let placed = context.placed(leader_state.term);
    let found = {
        let mut queue = lock(&context.queue);
        let message = queue.release_row(id, placed);
        message.map(|message| (SharedRow::of(&message, queue.now()), queue.waiting_notices(id), message))
    };
    let Some((row, notices, message)) = found else {
        return leader_state.pending_updates(keeper, |pending_updates| {
            pending_updates.put_off(id, clock::after(NOTICE_PAUSE), false)
        });
    };
    let kib = (message.size as usize).min(PIECES_IN_FLIGHT * holdfast_cluster::BODY_BYTES_MAX).div_ceil(1024);
    let _memory = memory.acquire_many(kib as u32).await;
    let began = clock::now();
    let verdict = send(context, keeper, &message, row, notices.clone()).await;
    lock(window).adapt(verdict.map(|_| clock::now() - began));
    if verdict == Some(Verdict::Done) {
        context.log.write(0, &MailEvent::Copied { id, to: &context.name_of(keeper) });
    }
    leader_state.pending_updates(keeper, |pending_updates| match verdict {
        Some(Verdict::Done) => pending_updates.paid(id),
        Some(Verdict::LacksNotices) => {
            notices.iter().for_each(|notice| pending_updates.owe_content(*notice, clock::now()));
            pending_updates.put_off(id, clock::after(NOTICE_PAUSE), false);
        }
        None | Some(Verdict::LacksContent) => pending_updates.put_off(id, clock::after(RETRY_PAUSE), true),
        Some(_) => pending_updates.put_off(id, clock::after(5 * RETRY_PAUSE), true),
    });
}

/// Sends the content and the row. Returns `None` without an answer, or if the content is erased.
async fn send(
    context: &FleetContext,
    keeper: ClusterNumber,
    message: &Message,
    row: SharedRow,
    notices: Vec<MessageId>,
) -> Option<Verdict> {
    let mut pieces = Vec::new();
    let mut body = Bytes::new();
    if message.bodies.len() == 1 {
        body = read(context, message, 0).await?;
    } else {
        let mut sent = stream::iter(0..message.bodies.len() as u32)
            .map(|seq| send_piece(context, keeper, message, seq))
            .buffered(PIECES_IN_FLIGHT);
        while let Some(piece) = sent.next().await {
            match piece? {
                (Verdict::Done, piece) => pieces.push(piece),
                (refusal, _) => return Some(refusal),
            }
        }
    }
    ask(context, keeper, Request::Copy { row: Box::new(row), notices, pieces }.encode(&body)).await
}

async fn send_piece(
    context: &FleetContext,
    keeper: ClusterNumber,
    message: &Message,
    seq: u32,
) -> Option<(Verdict, PieceRef)> {
    let id = message.id;
    let bytes = read(context, message, seq as usize).await?;
    let piece = PieceRef { bytes: bytes.len() as u32, digest: crc32fast::hash(&bytes) };
    Some((ask(context, keeper, Request::Piece { id, seq }.encode(&bytes)).await?, piece))
}

async fn read(context: &FleetContext, message: &Message, number: usize) -> Option<Bytes> {
    let cluster = context.cluster.clone();
    let index = message.bodies[number];
    let body = holdfast_cluster::blocking(move || cluster.body(index)).await.ok()?;
    message.read_body(number, |_| body).ok()
}

async fn ask(context: &FleetContext, keeper: ClusterNumber, request: Bytes) -> Option<Verdict> {
    match context.ask((keeper, 0), Service::Bulk, request, 3 * CALL_TIMEOUT).await {
        Ok(Answer::Verdict(verdict)) => Some(verdict),
        _ => None,
    }
}

#[test]
fn the_window_grows_only_while_messages_arrive_quickly() {
    let mut window = Window(MESSAGES_MIN);
    (0..1000).for_each(|_| window.adapt(Some(SLOW_AFTER / 2)));
    assert_eq!(window.0, MESSAGES_MAX);
    window.adapt(None);
    assert_eq!(window.0, MESSAGES_MAX / 2);
    (0..10).for_each(|_| window.adapt(Some(SLOW_AFTER)));
    assert_eq!(window.0, MESSAGES_MIN);
}
