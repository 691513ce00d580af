//! Walks over the rows when their counts show work: sharing, adopting, or erasing after a removal.
//!
//! A removed cluster erases only its copies of the others' mail, and only if it was drained, could
//! reach all other clusters at its removal, and keeps its leader until the erasure is done. If it
//! keeps running, the others refuse its connections. It then accepts no mail, and delivers only the
//! mail that it never copied to them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use holdfast_base::background::{IDLE_PAUSE, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::fleet::{ClusterState, Custody, Fingerprint, FleetCommand, FleetTable, Update};
use holdfast_core::queue::{Message, MessageId, Page, Queue};
use tokio::sync::Mutex;

use super::context::FleetContext;
use super::corrections::Witnesses;
use super::leader_state::{LeaderState, nonce};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Rows of one page, and so of one command at most.
const PAGE_ROWS: usize = 1000;
/// Pages that are worked on at once. Each waits for the disk, the witness and a commit, and at every
/// step behind the deliveries of earlier pages.
const PAGES_IN_FLIGHT_MAX: usize = 4;

/// Reads a page of one kind of rows.
type Pages = fn(&Queue, Option<MessageId>, usize) -> Page;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Share,
    Adopt,
    /// A cluster that was drained and removed erases its copies. Those of a lost one may be the last.
    Erase,
}

impl Work {
    fn is_due(self, queue: &Queue) -> bool {
        let (Some(fleet), holdings) = (queue.fleet(), queue.holdings()) else { return false };
        match self {
            Work::Share => fleet.shares() && holdings.unshared > 0,
            Work::Adopt => holdings.adoptable > 0,
            Work::Erase => {
                fleet.own_member().is_removed
                    && fleet.standing().state == ClusterState::Drained
                    && queue.copy_totals().messages > 0
            }
        }
    }

    fn selects(self, fleet: &FleetTable, custody: Option<&Custody>) -> bool {
        match self {
            Work::Share => custody.is_none(),
            Work::Adopt => custody.is_some_and(|it| fleet.may_adopt(it.home, it.epoch)),
            Work::Erase => true,
        }
    }

    fn command(self, rows: &[Arc<Message>]) -> FleetCommand {
        let ids = rows.iter().map(|row| row.id).collect();
        let drop = |row: &Arc<Message>| Update::Drop {
            id: row.id,
            fingerprint: Fingerprint::of(row),
            notices: Vec::new(),
        };
        match self {
            Work::Share => FleetCommand::Share { ids, nonce: nonce() },
            Work::Adopt => FleetCommand::Adopt { ids, nonce: nonce() },
            Work::Erase => FleetCommand::Update(rows.iter().map(drop).collect()),
        }
    }
}

/// Does the work that is due, for as long as the task runs.
pub(super) async fn run(context: Arc<FleetContext>, leader_state: Arc<LeaderState>) {
    // Waiting mail is not adopted behind a long quarantine.
    let walks: [(Work, Pages); 6] = [
        (Work::Adopt, Queue::waiting_copy_page),
        (Work::Adopt, Queue::page),
        (Work::Adopt, Queue::copy_page),
        (Work::Adopt, Queue::own_page),
        (Work::Share, Queue::own_page),
        (Work::Erase, Queue::copy_page),
    ];
    let mut watch = context.background.watch(&[Topic::Fleet, Topic::Custody], POLL_INTERVAL);
    loop {
        for (work, pages) in walks {
            if work != Work::Erase || context.has_proposed_removal.load(Ordering::Relaxed) {
                walk(&context, &leader_state, work, pages).await;
            }
        }
        let is_due = walks.iter().any(|(work, _)| work.is_due(&lock(&context.queue)));
        watch.rest(if is_due { POLL_INTERVAL } else { IDLE_PAUSE }).await;
    }
}

/// True while only a copy has shown a living home's new epoch. Its report may name another heir than the ring.
fn awaits_heir(context: &FleetContext) -> bool {
    context.keepers().into_iter().any(|home| {
        let known = context.view(|fleet| fleet.roster.standing(home)).unwrap_or_default();
        context.peer(home, |peer| peer.may_name_heir(home, known, clock::now()))
    })
}

/// Walks until the rows end, the work is done, or a commit fails.
async fn walk(context: &FleetContext, leader_state: &LeaderState, work: Work, pages: Pages) -> Option<()> {
    // One page at a time asks them. More could time out on a narrow link, which costs duplicates.
    let witnesses = Mutex::new(Witnesses::new(context));
    let mut under_way = FuturesUnordered::new();
    let mut after = None;
    loop {
        let page = {
            let queue = lock(&context.queue);
            work.is_due(&queue).then(|| pages(&queue, after, PAGE_ROWS))
        };
        let Some(page) = page.filter(|page| page.last.is_some()) else { break };
        after = page.last;
        under_way.push(do_page(context, leader_state, &witnesses, work, page));
        if under_way.len() == PAGES_IN_FLIGHT_MAX {
            under_way.next().await.flatten()?;
        }
    }
    under_way.all(async |done| done.is_some()).await.then_some(())
}

/// Does `work` for the rows of one page. Returns `None` if the walk must end.
async fn do_page(
    context: &FleetContext,
    leader_state: &LeaderState,
    witnesses: &Mutex<Witnesses>,
    work: Work,
    page: Page,
) -> Option<()> {
    let mut rows = holdfast_cluster::blocking(|| page.read()).await.ok()?;
    context.view(|fleet| rows.retain(|row| work.selects(fleet, row.custody())));
    if work == Work::Adopt {
        let mut witnesses = witnesses.lock().await;
        if awaits_heir(context) {
            return None;
        }
        witnesses.correct(context, leader_state, &mut rows).await.ok()?;
    }
    if !rows.is_empty() {
        context.commit(work.command(&rows), Fence::Term(leader_state.term)).await.ok()?;
    }
    Some(())
}
