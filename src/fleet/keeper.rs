//! Answers the other clusters' requests of custody. Any node takes copies and batches of the
//! greylist; the rest needs a leader.
//!
//! Copies are never tried and never expire, but they count toward `[queue] messages_max`. A keeper
//! refuses them once its free space is below twice `reserve_bytes`, which is before it refuses its
//! own mail.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, PlacementProof, ProposeError};
use holdfast_core::queue::MessageId;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, FleetCommand, Listed, SharedRow, Update, Verdict};
use holdfast_core::queue::pieces::PieceRef;
use holdfast_events::mail_event::MailEvent;
use holdfast_storage::codec;

use super::closing::{NO_FLEET, close_if_quiet};
use super::context::FleetContext;
use super::leader_state::LeaderState;
use super::link::{Caller, Service};
use super::reports::{report_for, why_no_room};
use super::wire::{Answer, FeedPosition, Request};
use super::{corrections, greylist, loans, updates};

/// Rows that are read for one page of a comparison.
pub(super) const LIST_PAGE: usize = 10_000;
/// Most unfinished messages in one answer.
const UNFINISHED_MAX: usize = 5000;

/// Answers the services of custody from now on.
pub(super) fn serve(context: &Arc<FleetContext>) {
    for service in [Service::Report, Service::Copy, Service::Sync, Service::Bulk] {
        // The context owns the link, which owns this handler.
        let weak = Arc::downgrade(context);
        let handler =
            move |caller: Caller, request: Bytes| -> futures_util::future::BoxFuture<'static, Bytes> {
                let context = weak.upgrade();
                Box::pin(async move {
                    let answer = match context {
                        Some(context) => answer(&context, caller.cluster, &request).await,
                        None => Err("the node is stopping".into()),
                    };
                    codec::encode(&answer.unwrap_or_else(Answer::Failed)).into()
                })
            };
        context.link.serve(service, Arc::new(handler));
    }
}

async fn answer(context: &FleetContext, caller: ClusterNumber, request: &Bytes) -> Result<Answer, String> {
    let (request, content) = Request::decode(request).ok_or("the request is of an unknown kind")?;
    lock(&context.peers).entry(caller).and_modify(|peer| peer.called_at = Some(clock::now()));
    let leading = || context.leading().ok_or("this node does not lead");
    if request.is_of_custody() && context.view(|fleet| fleet.is_in_cell(caller)) == Some(false) {
        return Err("custody never leaves a cell".into());
    }
    Ok(match request {
        Request::Report => Answer::Report(report_for(context, Some(caller)).ok_or(NO_FLEET)?.into()),
        Request::News(known) => {
            Answer::News(known.news_in(report_for(context, Some(caller)).ok_or(NO_FLEET)?).into())
        }
        Request::Lend { account, limits, loans } => {
            Answer::Lent(loans::lend(context, account, limits, loans).await?)
        }
        Request::Lease { epoch } => {
            let leader_state = leading()?;
            let committed = context.view(|fleet| fleet.roster.standing(caller).epoch).unwrap_or(u32::MAX);
            let is_granted = lock(&leader_state.grants).grant(caller, epoch, committed, clock::now());
            // The permit may have ended before the grant, and a new leader may be counting already.
            if is_granted && leading()?.term == leader_state.term { Answer::Granted } else { Answer::Denied }
        }
        Request::Close { home, epoch } => {
            let leader_state = leading()?;
            let is_third = home != caller && context.keepers().contains(&home);
            let is_closed = is_third && close_if_quiet(context, &leader_state, home, epoch).await?;
            context.roster().filter(|_| is_closed).map_or(Answer::Denied, |it| Answer::Closed(it.into()))
        }
        Request::Piece { id, seq } => {
            let piece = PieceRef { bytes: content.len() as u32, digest: crc32fast::hash(&content) };
            Answer::Verdict(store(context, FleetCommand::Piece { id, seq, piece }, content).await?.0)
        }
        Request::Copy { row, notices, pieces } => {
            Answer::Verdict(store_copy(context, row, notices, pieces, content).await?)
        }
        Request::Sync { updates, seen } => sync(context, &*leading()?, caller, updates, seen).await?,
        Request::List { after, until } => {
            leading()?;
            list(context, caller, after, until).await?
        }
        Request::Watermarks { feed, watermarks } => {
            let leader_state = leading()?;
            if leader_state.stored(caller, |it| it.name()) != feed {
                return Ok(Answer::Denied);
            }
            context.commit(FleetCommand::Watermarks(watermarks), Fence::Term(leader_state.term)).await?;
            Answer::Verdict(Verdict::Done)
        }
        Request::Corrections(rows) => corrections::answer(context, &rows).await,
        Request::Greylist { triplets, networks } => {
            greylist::learn(context, triplets, networks).await?;
            Answer::Verdict(Verdict::Done)
        }
    })
}

/// Commits a piece or a copy. A copy's verdict comes with the proof of its placement.
async fn store(
    context: &FleetContext,
    command: FleetCommand,
    content: Bytes,
) -> Result<(Verdict, Option<PlacementProof>), String> {
    let is_known = command.body_owner().is_some_and(|id| lock(&context.queue).has_row(id));
    if !is_known && why_no_room(context).is_some() {
        return Ok((Verdict::NoRoom, None));
    }
    match context.propose(command, content, Fence::Any).await {
        Ok(proposed) => match CommandResult::decode(&proposed.outcome) {
            Some(CommandResult::Kept(verdicts)) if verdicts.len() == 1 => Ok((verdicts[0], proposed.proof)),
            _ => Ok((Verdict::Refused, None)),
        },
        Err(ProposeError::Refused { outcome, .. }) if outcome == CommandResult::NoRoom.encode() => {
            Ok((Verdict::NoRoom, None))
        }
        Err(error) => Err(error.to_string()),
    }
}

async fn store_copy(
    context: &FleetContext,
    row: Box<SharedRow>,
    notices: Vec<MessageId>,
    pieces: Vec<PieceRef>,
    content: Bytes,
) -> Result<Verdict, String> {
    let expected_bytes = if pieces.is_empty() { row.size } else { 0 };
    let Some(custody) = row.custody().filter(|_| row.size > 0 && content.len() as u64 == expected_bytes)
    else {
        return Ok(Verdict::Refused);
    };
    let id = row.id;
    let is_new = !lock(&context.queue).has_row(row.id);
    let command = FleetCommand::Copy { row: row.clone(), notices, pieces };
    let (verdict, proof) = store(context, command, content).await?;
    if let Some(proof) = proof.filter(|_| is_new && verdict == Verdict::Done) {
        let from = context.name_of(custody.home);
        let nodes = proof.nodes().map(|(node, _)| node).collect();
        let mut batch = context.log.batch(0);
        batch.sent_by(row.envelope.outgoing());
        batch.add(&MailEvent::CopyKept { id, from: &from, nodes });
        batch.describe(id, &row.envelope, row.size);
        batch.write();
    }
    Ok(verdict)
}

async fn sync(
    context: &FleetContext,
    leader_state: &LeaderState,
    caller: ClusterNumber,
    updates: Vec<Update>,
    seen: Option<FeedPosition>,
) -> Result<Answer, String> {
    let verdicts = updates::apply(context, leader_state, caller, updates).await?;
    let (stored, seen) = leader_state.stored(caller, |feed| feed.after(seen));
    let unfinished = lock(&context.queue).unfinished().take(UNFINISHED_MAX).collect();
    Ok(Answer::Synced { verdicts, stored, seen, unfinished })
}

/// Lists a page of the copies whose home is `home`.
async fn list(
    context: &FleetContext,
    home: ClusterNumber,
    after: Option<MessageId>,
    until: Option<MessageId>,
) -> Result<Answer, String> {
    let page = lock(&context.queue).copy_page(after, LIST_PAGE);
    let through = page.last.into_iter().chain(until).min();
    let read = move || {
        let listed = page.read().into_iter().filter_map(|copy| Listed::of(&copy));
        listed.filter(|it| it.custody.home == home && Some(it.id) <= through).collect()
    };
    let copies = holdfast_cluster::blocking(read).await.map_err(|_| "the copies cannot be read")?;
    Ok(Answer::Listed { copies, through })
}
