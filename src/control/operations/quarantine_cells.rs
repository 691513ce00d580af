//! Reads the quarantine of other cells for the primary, and answers its questions in those cells.
//!
//! Each cluster has all rows of its cell, so one is asked. Only the primary checks rights.
//!
//! The order across cells is accurate to a few seconds. The panel names a silent cell above the
//! list, the API names it in `missing_cells`, and `holdfast quarantine` names it and fails. Its
//! mail is in the first digest after its return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::fleet::{Cell, ClusterNumber, ClusterState, FleetTable};
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::quarantine::{Class, Entry, ItemId, Position, QuarantineOwner, Usage};
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_filter::reading::Heading;
use holdfast_storage::codec;
use holdfast_tenancy::View;
use holdfast_tenancy::filter::decision::Decision;

use super::context::Operations;
use super::error::OperationError;
use super::fleet_call::{Parcel, Topic};
use super::waiting::is_readable;

/// Time for an answer, while somebody waits for a page.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Most entries in one answer.
const ENTRIES_MAX: usize = 500;
/// Pause between two questions for the sizes.
const SIZES_PAUSE: Duration = Duration::from_secs(1);
/// Least pause for each size in the answers, so that many owners cause no more traffic than few.
const PAUSE_PER_SIZE: Duration = Duration::from_millis(1);

/// The cluster that answers for another cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) cell: Cell,
    pub(crate) cluster: ClusterNumber,
}

/// The part of an index that is asked for.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Scope {
    pub(super) owners: Vec<QuarantineOwner>,
    /// The names of the only addresses; empty for all.
    pub(super) names: Vec<String>,
    pub(super) age_ms_min: u64,
}

/// Some entries, newest first.
pub(super) struct Entries {
    pub(super) entries: Vec<Entry>,
    /// The place below which there may be more.
    pub(super) rest: Option<Position>,
    /// The time of the cluster that has listed them.
    pub(super) now_ms: u64,
}

/// A question. The order of variants and fields is part of the link's format, as are the answers' types.
#[derive(Encode, Decode)]
enum Question {
    /// Asks for each owner with its items and bytes.
    Sizes,
    /// Asks for the number of applied log entries.
    Applied,
    /// Asks for [`Listed`] entries below a position.
    Entries(Scope, (u64, ItemId)),
    /// Asks for the age and the row of those of the messages that are there.
    Rows(Vec<MessageId>),
    /// Asks which of the items are still quarantined.
    Quarantined(Vec<ItemId>),
    /// Asks for each message's header; an empty one if it cannot be read.
    Headers(Vec<MessageId>),
    /// Asks for one of a message's bodies, if it can be read.
    Body(MessageId, u32),
}

type Sizes = Vec<(QuarantineOwner, u64, u64)>;
/// The cluster's time, and each entry's time of birth, item, class and log index.
type Listed = (u64, Vec<(u64, ItemId, Class, u64)>);

impl Scope {
    /// Lists up to `max` entries of `queue` below `before`.
    pub(super) fn entries(&self, queue: &Queue, before: Position, max: usize) -> Entries {
        let young = Position { born_ms: queue.now().0.saturating_sub(self.age_ms_min), ..Position::OLDEST };
        let before = if self.age_ms_min > 0 { before.min(young) } else { before };
        let names = self.names.iter().map(|name| Some(&**name)).chain(self.names.is_empty().then_some(None));
        let mut entries =
            Vec::from_iter(names.flat_map(|name| queue.newest_quarantined(&self.owners, name, before, max)));
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.position));
        entries.dedup_by_key(|entry| entry.position);
        entries.truncate(max);
        Entries { rest: entries.get(max - 1).map(|last| last.position), entries, now_ms: queue.now().0 }
    }
}

/// Returns a row if the panel may show it: in the quarantine's lists, or as waiting mail.
fn shown_row(queue: &Queue, id: MessageId) -> Option<Arc<Message>> {
    let row = queue.row(id)?;
    let is_shown = row.listed().next().is_some() || row.pending().any(|n| is_readable(queue, &row, n));
    is_shown.then_some(row)
}

fn is_silent(cell: Cell) -> OperationError {
    OperationError::Unreadable(format!(
        "this mail is kept in cell {cell} of our service, which does not answer now; try again shortly"
    ))
}

impl Operations {
    /// Returns a cluster for each other cell that may have mail, and the cells of which none answers.
    ///
    /// It chooses one of `preferred`, or else that in this datacenter.
    pub(crate) fn sources(&self, preferred: &[ClusterNumber]) -> (Vec<Source>, BTreeSet<Cell>) {
        let candidates = |fleet: &FleetTable| {
            let roster = &fleet.roster;
            let mut all = fleet.others();
            // One that has only joined may still lack copies.
            all.retain(|it| !fleet.is_in_cell(*it) && roster.standing(*it).state != ClusterState::Joined);
            all.sort_by_key(|it| {
                (!preferred.contains(it), roster.datacenter_of(*it) != roster.datacenter_of(fleet.own))
            });
            let is_lost = |it| roster.standing(it).state == ClusterState::Lost;
            Vec::from_iter(
                all.into_iter().map(|it| (Source { cell: roster.cell_of(it), cluster: it }, is_lost(it))),
            )
        };
        let candidates = lock(&self.queue).fleet().map(candidates).unwrap_or_default();
        let heard = self.fleet().heard();
        let mut sources = Vec::<Source>::new();
        let mut missing = BTreeSet::new();
        for (source, is_lost) in candidates {
            let leads = heard.get(&source.cluster).is_some_and(|it| it.report.leader.is_some());
            if is_lost || !leads || self.fleet().why_silent(source.cluster).is_some() {
                missing.insert(source.cell);
            } else if sources.iter().all(|it| it.cell != source.cell) {
                sources.push(source);
            }
        }
        missing.retain(|cell| sources.iter().all(|it| it.cell != *cell));
        (sources, missing)
    }

    async fn ask_cell<T: Decode<()>>(&self, source: Source, question: Question) -> Result<T, OperationError> {
        let call = Parcel::new(&(), codec::encode(&question).into());
        let answer = self.call_cluster(source.cluster, Topic::Quarantine, &call, TIMEOUT).await;
        let answer = answer.map_err(|why| why.to_string());
        answer.and_then(|it| codec::decode_large("answer", &it.body).map_err(|why| why.to_string())).map_err(
            |why| {
                tracing::debug!("the quarantine of cell {} cannot be read: {why}", source.cell);
                is_silent(source.cell)
            },
        )
    }

    pub(super) async fn entries_at(
        &self,
        source: Source,
        scope: &Scope,
        before: Position,
    ) -> Option<Entries> {
        let question = Question::Entries(scope.clone(), (before.born_ms, before.item));
        let (now_ms, listed): Listed = self.ask_cell(source, question).await.ok()?;
        let entry = |(born_ms, item, class, index)| Entry {
            position: Position { born_ms, item },
            class,
            stored_at: LogIndex(index),
            days_min: Days(0),
        };
        let entries = Vec::from_iter(listed.into_iter().map(entry));
        Some(Entries { rest: entries.get(ENTRIES_MAX - 1).map(|last| last.position), entries, now_ms })
    }

    /// Returns those of the messages `ids` that are at `source`, each with its age.
    pub(super) async fn rows_at(
        &self,
        source: Source,
        ids: BTreeSet<MessageId>,
    ) -> Result<BTreeMap<MessageId, (Arc<Message>, u64)>, OperationError> {
        let rows: Vec<(u64, Vec<u8>)> =
            self.ask_cell(source, Question::Rows(ids.into_iter().collect())).await?;
        let read =
            |(age_ms, row): (u64, Vec<u8>)| Message::from_row(&row).map(|it| (it.id, (Arc::new(it), age_ms)));
        rows.into_iter().map(read).collect::<Result<_, _>>().map_err(OperationError::Unreadable)
    }

    pub(super) async fn headings_at(
        &self,
        source: Source,
        ids: Vec<MessageId>,
    ) -> Result<Vec<(MessageId, Heading)>, OperationError> {
        let headers: Vec<Vec<u8>> = self.ask_cell(source, Question::Headers(ids.clone())).await?;
        Ok(ids.into_iter().zip(headers.iter().map(|it| Heading::of(it))).collect())
    }

    pub(super) async fn body_at(
        &self,
        source: Source,
        id: MessageId,
        number: usize,
    ) -> Result<Option<Bytes>, OperationError> {
        let body: Option<Vec<u8>> = self.ask_cell(source, Question::Body(id, number as u32)).await?;
        Ok(body.map(Bytes::from))
    }

    /// Returns the number of log entries that each source has applied, if it answers.
    pub(crate) async fn applied_elsewhere(&self) -> Vec<(Source, u64)> {
        let ask =
            |source| async move { Some((source, self.ask_cell(source, Question::Applied).await.ok()?)) };
        join_all(self.sources(&[]).0.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Sorts those of `items` that belong to other cells by their source.
    ///
    /// # Errors
    /// If one of those cells is silent.
    pub(super) fn by_source(&self, items: &[ItemId]) -> Result<Vec<(Source, Vec<ItemId>)>, OperationError> {
        let mut by_cell = BTreeMap::<Cell, Vec<ItemId>>::new();
        for item in items {
            if let Some(cell) = lock(&self.queue).other_cell_of(item.message) {
                by_cell.entry(cell).or_default().push(*item);
            }
        }
        if by_cell.is_empty() {
            return Ok(Vec::new());
        }
        let (sources, missing) = self.sources(&[]);
        match by_cell.keys().find(|cell| missing.contains(cell)) {
            Some(cell) => Err(is_silent(*cell)),
            None => Ok(sources.into_iter().filter_map(|it| Some((it, by_cell.remove(&it.cell)?))).collect()),
        }
    }

    /// Returns a customer's decided items that have left other cells, if new decisions may need their place.
    pub(crate) async fn carried_out_elsewhere(&self, customer: &str) -> BTreeSet<ItemId> {
        let decided = Some(lock(&self.queue)).filter(|queue| queue.has_other_cells());
        let decided =
            decided.map(|queue| Decision::elsewhere_if_crowded(&View::new(&queue, clock::wall()), customer));
        let Some(decided) = decided.filter(|it| !it.is_empty()) else { return BTreeSet::new() };
        let ask = |source: Source| {
            let is_there = |it: &&ItemId| lock(&self.queue).other_cell_of(it.message) == Some(source.cell);
            let items = Vec::from_iter(decided.iter().filter(is_there).copied());
            async move {
                let left: Vec<ItemId> =
                    self.ask_cell(source, Question::Quarantined(items.clone())).await.ok()?;
                Some(&BTreeSet::from_iter(items) - &BTreeSet::from_iter(left))
            }
        };
        join_all(Vec::from_iter(self.sources(&[]).0.into_iter().map(ask)))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Lists the owners that have anything in other cells now.
    pub(crate) async fn owners_elsewhere(&self) -> Result<Vec<QuarantineOwner>, OperationError> {
        let asked = self.sources(&[]).0.into_iter().map(|it| self.ask_cell::<Sizes>(it, Question::Sizes));
        Ok(try_join_all(Vec::from_iter(asked)).await?.into_iter().flatten().map(|it| it.0).collect())
    }

    /// Keeps the sizes of the other cells' quarantines current on each node of the primary. Never ends.
    pub(super) async fn follow_quarantine_sizes(self: Arc<Self>, job: BackgroundJob) {
        // A silent cell keeps its last sizes.
        let mut by_cell = BTreeMap::<Cell, Sizes>::new();
        loop {
            job.rest(SIZES_PAUSE.max(PAUSE_PER_SIZE * by_cell.values().map(Vec::len).sum::<usize>() as u32))
                .await;
            let is_primary = lock(&self.queue).fleet().is_some_and(FleetTable::is_primary);
            let (sources, missing) = if is_primary { self.sources(&[]) } else { Default::default() };
            if sources.is_empty() && by_cell.is_empty() {
                continue;
            }
            by_cell.retain(|cell, _| missing.contains(cell) || sources.iter().any(|it| it.cell == *cell));
            let answers =
                join_all(Vec::from_iter(sources.iter().map(|it| self.ask_cell(*it, Question::Sizes)))).await;
            by_cell.extend(
                sources.iter().zip(answers).filter_map(|(source, sizes)| Some((source.cell, sizes.ok()?))),
            );
            let mut sums = BTreeMap::<QuarantineOwner, Usage>::new();
            for (owner, items, bytes) in by_cell.values().flatten() {
                let sum = sums.entry(owner.clone()).or_default();
                *sum = *sum + Usage { items: *items, bytes: *bytes };
            }
            lock(&self.queue).note_quarantine_elsewhere(sums);
        }
    }

    /// Answers the primary's question about this cell's quarantine.
    ///
    /// # Errors
    /// If the question is of a later version, or this node may lack some of its cluster's mail.
    pub async fn answer_about_quarantine(&self, call: Parcel) -> Result<Parcel, String> {
        let question = codec::decode("question", &call.body).map_err(|why| why.to_string())?;
        self.catch_up(clock::after(TIMEOUT)).await.map_err(|why| why.to_string())?;
        let queue = self.queue.clone();
        let cluster = self.cluster.clone();
        // One lock for each owner or row, because Raft waits for the queue.
        let answer = move || {
            let body = |id, number: usize| {
                let row = shown_row(&lock(&queue), id)?;
                row.read_body(number, |index| cluster.body(index)).ok()
            };
            match question {
                Question::Sizes => {
                    let next = |after: &QuarantineOwner| lock(&queue).next_owner(after);
                    let size = |owner: QuarantineOwner| {
                        let Usage { items, bytes } = lock(&queue).quarantine_usage(Some(&owner));
                        (owner, items, bytes)
                    };
                    codec::encode(&Sizes::from_iter(
                        std::iter::successors(next(&QuarantineOwner::default()), next).map(size),
                    ))
                }
                Question::Applied => codec::encode(&*cluster.applied().borrow()),
                Question::Entries(scope, (born_ms, item)) => {
                    let found = scope.entries(&lock(&queue), Position { born_ms, item }, ENTRIES_MAX);
                    let entry =
                        |it: &Entry| (it.position.born_ms, it.position.item, it.class, it.stored_at.0);
                    let listed: Listed = (found.now_ms, found.entries.iter().map(entry).collect());
                    codec::encode(&listed)
                }
                Question::Rows(ids) => {
                    let row = |id| {
                        let queue = lock(&queue);
                        let row = shown_row(&queue, id)?;
                        Some((queue.now().0.saturating_sub(row.born().0), row.row()))
                    };
                    codec::encode(&Vec::from_iter(ids.into_iter().filter_map(row)))
                }
                Question::Quarantined(mut items) => {
                    items.retain(|item| lock(&queue).quarantined_row(*item).is_some());
                    codec::encode(&items)
                }
                Question::Headers(ids) => {
                    let header = |id| Heading::source_in(&body(id, 0).unwrap_or_default()).to_vec();
                    codec::encode(&Vec::from_iter(ids.into_iter().map(header)))
                }
                Question::Body(id, number) => codec::encode(&body(id, number as usize).as_deref()),
            }
        };
        Ok(Parcel::new(&(), holdfast_cluster::blocking(answer).await.map_err(|why| why.to_string())?.into()))
    }
}
