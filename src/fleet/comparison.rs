//! Compares all rows with one keeper, page by page, while the batches go on.
//!
//! A comparison follows a new term at either end, a gap in a feed, a closing, and each day. It also
//! offers the stranded copies to their heir.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Listed};
use holdfast_core::queue::{Message, MessageId, Page};

use super::context::{CALL_TIMEOUT, FleetContext};
use super::findings;
use super::keeper::LIST_PAGE;
use super::leader_state::LeaderState;
use super::link::Service;
use super::pending_updates::PendingUpdates;
use super::wire::{Answer, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after a comparison that did not end.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The same if the keeper has no room for what it lacks.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(10);
const REPEAT_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Debts from which a comparison waits for them to be paid.
const DEBTS_AHEAD_MAX: usize = 100_000;

/// The open epoch and heir of each cluster of the cell, which decide who is owed a stranded row.
fn succession(fleet: &FleetTable) -> Vec<(u32, Option<ClusterNumber>)> {
    let closed =
        fleet.roster.members.iter().filter(|(_, it)| it.standing.epoch > 0 && it.cell == fleet.cell());
    closed.map(|(home, member)| (member.standing.epoch, fleet.roster.heir_of(*home))).collect()
}

/// Compares whenever that is due, for as long as the task runs.
pub(super) async fn run(
    context: Arc<FleetContext>,
    leader_state: Arc<LeaderState>,
    keeper: ClusterNumber,
    job: BackgroundJob,
) {
    // Round 0 lasts until the keeper's feed is known. No copy that comes later is missed then.
    let mut done = 0;
    let mut known = context.view(succession);
    let mut repeat_at = clock::after(REPEAT_AFTER);
    if job.is_restarted() {
        // The succession may have changed meanwhile.
        repeat_at = clock::now();
    }
    let mut watch = context.background.watch(&[Topic::Fleet, Topic::PendingUpdates], POLL_INTERVAL);
    loop {
        let is_done = leader_state.pending_updates(keeper, |pending_updates| pending_updates.round()) == done;
        watch.rest(if is_done { IDLE_PAUSE } else { POLL_INTERVAL }).await;
        let current = context.view(succession);
        if leader_state.pending_updates(keeper, |pending_updates| pending_updates.round()) == 0 {
            known = current;
            continue;
        }
        if current != known || clock::now() >= repeat_at {
            known = current;
            repeat_at = clock::after(REPEAT_AFTER);
            leader_state.pending_updates(keeper, PendingUpdates::compare_again);
        }
        let round = leader_state.pending_updates(keeper, |pending_updates| pending_updates.round());
        if round == done {
            continue;
        }
        let mut comparison =
            Comparison { context: &context, leader_state: &leader_state, keeper, round, is_partial: false };
        match comparison.run().await {
            Some(_) if comparison.is_partial => tokio::time::sleep(NO_ROOM_PAUSE).await,
            Some(copies) => {
                done = round;
                leader_state.pending_updates(keeper, |pending_updates| pending_updates.compared(round));
                tracing::info!(keeper = %context.name_of(keeper), copies, "fleet: compared");
            }
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

struct Comparison<'a> {
    context: &'a FleetContext,
    leader_state: &'a LeaderState,
    keeper: ClusterNumber,
    round: u64,
    /// True if missing rows were passed over, because the keeper takes none.
    is_partial: bool,
}

impl Comparison<'_> {
    /// Returns the number of listed copies; `None` if the comparison must begin again.
    async fn run(&mut self) -> Option<usize> {
        let mut after = None;
        let mut count = 0;
        loop {
            let (through, copies) = self.compare_page(after).await?;
            after = through;
            count += copies;
            if after.is_none() {
                break;
            }
        }
        self.context.peer(self.keeper, |peer| peer.is_compared = true);
        self.offer_stranded_copies().await?;
        Some(count)
    }

    async fn compare_page(&mut self, after: Option<MessageId>) -> Option<(Option<MessageId>, usize)> {
        let Comparison { context, leader_state, keeper, .. } = *self;
        let mut ids = lock(&context.queue).own_ids(after, LIST_PAGE);
        let until = ids.last().copied().filter(|_| ids.len() == LIST_PAGE);
        let request = Request::List { after, until }.encode(&[]);
        let answer = context.ask((keeper, 0), Service::Sync, request, 3 * CALL_TIMEOUT).await;
        let Ok(Answer::Listed { copies, through }) = answer else { return None };
        if through.is_some() && through <= after {
            return None;
        }
        ids.retain(|id| through.is_none_or(|through| *id <= through));
        let page = lock(&context.queue).page_of(&ids);
        let own = read(page).await?.into_iter().filter_map(|message| Listed::of(&message));
        let mut unlisted: BTreeMap<MessageId, Listed> = own.map(|it| (it.id, it)).collect();
        let key = |it: &Listed| (it.fingerprint, it.custody.stamp, it.custody.revision());
        let mut differing = copies.clone();
        differing.retain(|theirs| {
            let is_same = unlisted.get(&theirs.id).is_some_and(|ours| key(ours) == key(theirs));
            !is_same || unlisted.remove(&theirs.id).is_none()
        });
        findings::check(context, leader_state, keeper, &differing).await.ok()?;
        self.owe(unlisted.into_keys().collect()).await?;
        Some((through, copies.len()))
    }

    async fn offer_stranded_copies(&mut self) -> Option<()> {
        let context = self.context;
        let mut after = None;
        loop {
            let (page, fleet) = {
                let queue = lock(&context.queue);
                let fleet = queue.fleet()?;
                let is_heir = |home: &ClusterNumber| fleet.roster.heir_of(*home) == Some(self.keeper);
                if !queue.holdings().stranded.keys().any(is_heir) {
                    return Some(());
                }
                (queue.copy_page(after, LIST_PAGE), fleet.clone())
            };
            after = page.last;
            if after.is_none() {
                return Some(());
            }
            let is_stranded = |copy: &Arc<Message>| copy.custody().is_some_and(|it| fleet.is_stranded(it));
            self.owe(read(page).await?.into_iter().filter(is_stranded).map(|copy| copy.id).collect()).await?;
        }
    }

    /// Notes pending updates once there is room for them. Returns `None` if a new round has begun.
    async fn owe(&mut self, ids: Vec<MessageId>) -> Option<()> {
        let Comparison { context, leader_state, keeper, round, .. } = *self;
        while leader_state.pending_updates(keeper, |pending_updates| {
            (pending_updates.round() == round).then(|| pending_updates.len())
        })? >= DEBTS_AHEAD_MAX
        {
            // A full keeper must still get its drops, which later pages may find.
            if !context.peer(keeper, |peer| peer.takes_copies(clock::now())) {
                self.is_partial |= !ids.is_empty();
                return Some(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let now = clock::now();
        leader_state.pending_updates(keeper, |pending_updates| {
            ids.into_iter().for_each(|id| pending_updates.owe(id, None, now))
        });
        Some(())
    }
}

async fn read(page: Page) -> Option<Vec<Arc<Message>>> {
    holdfast_cluster::blocking(|| page.read()).await.ok()
}
