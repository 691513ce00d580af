//! Tells one keeper what has changed, in batches, and checks the copies that it has stored.
//!
//! Ten times a second, the home tells what was delivered, bounced, held or removed. A home that is
//! destroyed therefore leaves its heir to repeat the deliveries of its last 0.2 s plus one round
//! trip, and those of mail that was copied but got no 250.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::{ClusterNumber, Owed, Update, Verdict};
use holdfast_storage::codec;

use super::bulk::NOTICE_PAUSE;
use super::context::{CALL_TIMEOUT, FleetContext};
use super::dispatch::note_unconfirmed;
use super::findings;
use super::leader_state::LeaderState;
use super::link::Service;
use super::pending_updates::PendingUpdates;
use super::stored::ANSWER_MAX;
use super::wire::{Answer, FeedPosition, Request};

const INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a batch without an answer.
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Pause before an update that the keeper refuses is sent again.
const REFUSAL_PAUSE: Duration = Duration::from_secs(30);
/// Most updates of a batch, and their bytes. A larger update goes alone.
const UPDATES_MAX: usize = 1000;
const BYTES_MAX: usize = 512 << 10;
/// The limit of a batch after several have failed.
const UPDATES_MIN: usize = 16;

/// Sends batches for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, leader_state: Arc<LeaderState>, keeper: ClusterNumber) {
    let mut seen = None;
    let mut has_failed = false;
    let mut limit = UPDATES_MAX;
    let mut leftovers = Vec::new();
    loop {
        let next = context.background.deadline(INTERVAL);
        if context.leading().is_none() {
            // A deposed leader would disturb its successor's reading of the keeper's feed.
            context.background.rest(INTERVAL).await;
            continue;
        }
        // An empty batch finds out cheaply whether a silent keeper is back.
        let (mut updates, is_full) =
            if has_failed { (Vec::new(), true) } else { gather(&context, &leader_state, keeper, limit) };
        updates.extend(leftovers.drain(..).map(|id| Update::DropPieces { id }));
        let exchanged = exchange(&context, &leader_state, keeper, updates, (&mut seen, &mut leftovers)).await;
        note_unconfirmed(&context, &leader_state);
        // A keeper that is short of time must still finish some batch.
        limit = match (exchanged.is_err(), has_failed) {
            (_, true) => limit,
            (true, false) => (limit / 4).max(UPDATES_MIN),
            (false, false) => (limit * 2).min(UPDATES_MAX),
        };
        has_failed = exchanged.is_err();
        match exchanged {
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            Ok(has_more) if has_more || is_full => tokio::task::yield_now().await,
            Ok(_) => tokio::time::sleep_until(next.into()).await,
        }
    }
}

/// Takes the next updates. The flag is true if more may be due.
fn gather(
    context: &FleetContext,
    leader_state: &LeaderState,
    keeper: ClusterNumber,
    limit: usize,
) -> (Vec<Update>, bool) {
    let now = clock::now();
    let placed = context.placed(leader_state.term);
    let next_round = context.background.deadline(INTERVAL);
    let due = leader_state.pending_updates(keeper, |pending_updates| pending_updates.take(false, limit, now));
    let mut updates = Vec::new();
    let mut bytes = 0;
    let is_full = due.len() == limit;
    for (id, update) in due {
        if bytes > BYTES_MAX {
            leader_state.pending_updates(keeper, |pending_updates| pending_updates.put_off(id, now, false));
            continue;
        }
        let owed = lock(&context.queue).owed_to(keeper, id, update.settled, placed);
        match owed {
            Owed::Nothing => leader_state.pending_updates(keeper, |pending_updates| pending_updates.paid(id)),
            Owed::Later => leader_state
                .pending_updates(keeper, |pending_updates| pending_updates.put_off(id, next_round, false)),
            Owed::Update(update) => {
                bytes += codec::encode(&update).len();
                if bytes <= BYTES_MAX || updates.is_empty() {
                    updates.push(update)
                } else {
                    leader_state
                        .pending_updates(keeper, |pending_updates| pending_updates.put_off(id, now, false))
                }
            }
        }
    }
    (updates, is_full || bytes > BYTES_MAX)
}

/// Sends a batch and takes in the answer. Returns true if the keeper has more to list.
///
/// `leftovers` gets the messages that have left this cluster, and of which the keeper still has pieces.
async fn exchange(
    context: &FleetContext,
    leader_state: &LeaderState,
    keeper: ClusterNumber,
    updates: Vec<Update>,
    (seen, leftovers): (&mut Option<FeedPosition>, &mut Vec<MessageId>),
) -> Result<bool, String> {
    let request = Request::Sync { updates: updates.clone(), seen: *seen }.encode(&[]);
    let count = updates.len();
    let mut updates = updates;
    // Leftovers come last, and end no pending update.
    updates.retain(|update| !matches!(update, Update::DropPieces { .. }));
    let (stored, position) = match context.ask((keeper, 0), Service::Sync, request, CALL_TIMEOUT).await {
        Ok(Answer::Synced { verdicts, stored, seen, unfinished }) if verdicts.len() == count => {
            if !unfinished.is_empty() {
                let queue = lock(&context.queue);
                leftovers
                    .extend(unfinished.into_iter().filter(|id| queue.has_left(*id) && !queue.has_row(*id)));
            }
            leader_state.pending_updates(keeper, |pending_updates| {
                updates.iter().zip(verdicts).for_each(|it| settle(pending_updates, it))
            });
            (stored, seen)
        }
        failure => {
            let now = clock::now();
            leader_state.pending_updates(keeper, |pending_updates| {
                updates.iter().for_each(|it| pending_updates.put_off(it.id(), now, false))
            });
            return Err(failure.err().unwrap_or_default());
        }
    };
    leader_state.pending_updates(keeper, |pending_updates| pending_updates.follow_feed(position.feed));
    findings::check(context, leader_state, keeper, &stored).await?;
    *seen = Some(position);
    Ok(stored.len() == ANSWER_MAX)
}

fn settle(pending_updates: &mut PendingUpdates, (update, verdict): (&Update, Verdict)) {
    let id = update.id();
    let now = clock::now();
    pending_updates.answered(id);
    match verdict {
        Verdict::Done => pending_updates.paid(id),
        Verdict::LacksContent => pending_updates.put_off(id, now, true),
        Verdict::LacksNotices => {
            update.notices().iter().for_each(|notice| pending_updates.owe_content(*notice, now));
            pending_updates.put_off(id, now + NOTICE_PAUSE, false);
        }
        Verdict::Clash | Verdict::NoRoom | Verdict::Refused => {
            tracing::warn!(%id, ?verdict, "fleet: a keeper refuses a message");
            pending_updates.put_off(id, now + REFUSAL_PAUSE, false);
        }
    }
}
