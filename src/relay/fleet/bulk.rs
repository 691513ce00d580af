//! Sends whole messages from the leader's log to a keeper that lacks them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use holdfast_cluster::LogIndex;
use holdfast_core::queue::fleet::{ClusterNumber, SharedRow, Verdict};
use holdfast_core::queue::pieces::PieceRef;
use holdfast_core::queue::{Message, MessageId};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::context::{CALL_TIMEOUT, FleetContext};
use super::link::Service;
use super::tenure::Tenure;
use super::wire::{Answer, Request};
use crate::background::{IDLE_PAUSE, Topic};
use crate::clock;
use crate::mail_event::MailEvent;
use crate::sync::lock;

/// Messages on their way to one keeper, and their KiB.
const MESSAGES_MAX: usize = 256;
const KIB_MAX: usize = 8 << 10;
/// Pieces of one message on their way.
const PIECES_IN_FLIGHT: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before a message that the keeper did not take is sent again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The same if only its DSNs must go first.
pub(super) const NOTICE_PAUSE: Duration = Duration::from_millis(200);

/// Pays the debts that need content, for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, tenure: Arc<Tenure>, keeper: ClusterNumber) {
    let (mut sends, memory) = (JoinSet::new(), Arc::new(Semaphore::new(KIB_MAX)));
    let background = &context.background;
    let mut watch = background.watch(&[Topic::Debts], POLL_INTERVAL);
    loop {
        while tenure.debts(keeper, |debts| debts.len()) == 0 {
            watch.rest(IDLE_PAUSE).await;
        }
        while sends.try_join_next().is_some() {}
        let now = clock::now();
        let room =
            if context.peer(keeper, |peer| peer.takes_copies(now)) { MESSAGES_MAX - sends.len() } else { 0 };
        for (id, _) in tenure.debts(keeper, |debts| debts.take(true, room, now)) {
            let (context, tenure, memory) = (context.clone(), tenure.clone(), memory.clone());
            let send = async move { pay(&context, &tenure, keeper, id, &memory).await };
            sends.spawn(background.guard("fleet_bulk", Box::pin(send)));
        }
        let half_done = async {
            while sends.len() > MESSAGES_MAX / 2 {
                sends.join_next().await;
                if sends.len() == MESSAGES_MAX / 2 {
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
    tenure: &Tenure,
    keeper: ClusterNumber,
    id: MessageId,
    memory: &Semaphore,
) {
    let placed = context.placed(tenure.term);
    let found = {
        let mut queue = lock(&context.queue);
        let message = queue.release_row(id, placed);
        message.map(|message| (SharedRow::of(&message, queue.now()), queue.waiting_notices(id), message))
    };
    let Some((row, notices, message)) = found else {
        return tenure.debts(keeper, |debts| debts.put_off(id, clock::after(NOTICE_PAUSE), false));
    };
    let kib = (message.size as usize).min(PIECES_IN_FLIGHT * holdfast_cluster::BODY_BYTES_MAX).div_ceil(1024);
    let _memory = memory.acquire_many(kib as u32).await;
    let verdict = send(context, keeper, &message, row, notices.clone()).await;
    if verdict == Some(Verdict::Done) {
        context.log.write(0, &MailEvent::Copied { id, to: &context.name_of(keeper) });
    }
    tenure.debts(keeper, |debts| match verdict {
        Some(Verdict::Done) => debts.paid(id),
        Some(Verdict::LacksNotices) => {
            notices.iter().for_each(|notice| debts.owe_content(*notice, clock::now()));
            debts.put_off(id, clock::after(NOTICE_PAUSE), false);
        }
        None | Some(Verdict::LacksContent) => debts.put_off(id, clock::after(RETRY_PAUSE), true),
        Some(_) => debts.put_off(id, clock::after(5 * RETRY_PAUSE), true),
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
    let (mut pieces, mut body) = (Vec::new(), Bytes::new());
    if let [only] = message.bodies[..] {
        body = read(context, only).await?;
    } else {
        let numbered = stream::iter((0..).zip(message.bodies.clone()));
        let id = message.id;
        let mut sent = numbered
            .map(|(seq, index)| send_piece(context, keeper, id, seq, index))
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
    id: MessageId,
    seq: u32,
    index: LogIndex,
) -> Option<(Verdict, PieceRef)> {
    let bytes = read(context, index).await?;
    let piece = PieceRef { bytes: bytes.len() as u32, digest: crc32fast::hash(&bytes) };
    Some((ask(context, keeper, Request::Piece { id, seq }.encode(&bytes)).await?, piece))
}

async fn read(context: &FleetContext, index: LogIndex) -> Option<Bytes> {
    let cluster = context.cluster.clone();
    holdfast_cluster::blocking(move || cluster.body(index)).await.ok()?.ok()
}

async fn ask(context: &FleetContext, keeper: ClusterNumber, request: Bytes) -> Option<Verdict> {
    match context.ask((keeper, 0), Service::Bulk, request, 3 * CALL_TIMEOUT).await {
        Ok(Answer::Verdict(verdict)) => Some(verdict),
        _ => None,
    }
}
