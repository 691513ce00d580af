//! A walk over some owners' quarantined items in all cells, newest first.
//!
//! Each cluster has its own time, so the walk keeps a place in each cell, and merges by age.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use futures_util::future::join_all;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{Cell, ClusterNumber};
use holdfast_core::queue::quarantine::{Entry, ItemId, Position, QuarantineOwner};

use super::context::Operations;
use super::error::{OperationError, read_interrupted};
use super::quarantine::Item;
use super::quarantine_cells::{Entries, Scope, Source};

/// Entries of the index that are looked at under one lock of the queue.
const ENTRIES_PER_LOCK: usize = 2000;

/// The position below which a walk goes on, here (`None`) and at other clusters. Without one it begins anew.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place(BTreeMap<Option<ClusterNumber>, Position>);

impl Place {
    /// Reads what [`fmt::Display`] has written.
    pub(crate) fn parse(text: &str) -> Option<Place> {
        let part = |text: &str| {
            let (cluster, position) =
                text.split_once('=').map_or((None, text), |(it, rest)| (Some(it), rest));
            let (born_ms, item) = position.split_once('/')?;
            let position = Position { born_ms: born_ms.parse().ok()?, item: ItemId::parse(item)? };
            Some((cluster.map(str::parse).transpose().ok()?, position))
        };
        text.split(',').map(part).collect::<Option<_>>().map(Place)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |(cluster, Position { born_ms, item }): (&Option<ClusterNumber>, &Position)| {
            format!("{}{born_ms}/{item}", cluster.map(|it| format!("{it}=")).unwrap_or_default())
        };
        f.write_str(&Vec::from_iter(self.0.iter().map(part)).join(","))
    }
}

/// The walk in one cell.
struct Lane {
    /// `None` for this cluster.
    source: Option<Source>,
    /// Entries that were fetched, and not returned yet.
    buffer: VecDeque<Entry>,
    /// The place below which more may be fetched.
    rest: Option<Position>,
    /// Its time at the first fetch.
    now_ms: Option<u64>,
}

impl Lane {
    fn key(&self) -> Option<ClusterNumber> {
        self.source.map(|it| it.cluster)
    }

    fn needs_entries(&self) -> bool {
        self.buffer.is_empty() && self.rest.is_some()
    }
}

/// A walk.
pub(crate) struct Walk {
    scope: Scope,
    lanes: Vec<Lane>,
    place: Place,
    start: Place,
    /// The place after each item of the last step.
    places: BTreeMap<ItemId, Place>,
    /// The cells that it lacks, because they did not answer.
    pub(crate) missing: BTreeSet<Cell>,
}

impl Walk {
    /// Returns the place at which it goes on; `None` once it is over.
    pub(crate) fn rest(&self) -> Option<&Place> {
        self.lanes.iter().any(|it| it.rest.is_some() || !it.buffer.is_empty()).then_some(&self.place)
    }

    /// Lists the clusters that it reads; `None` is this one.
    pub(crate) fn sources(&self) -> impl Iterator<Item = Option<Source>> {
        self.lanes.iter().map(|lane| lane.source)
    }

    /// Returns the place after an item of the last step.
    pub(crate) fn place_after(&self, item: &Item) -> Place {
        self.places.get(&item.id).unwrap_or(&self.place).clone()
    }

    /// After its first step, returns the place at which the same items begin again, without any that came since.
    pub(crate) fn start(&self) -> &Place {
        &self.start
    }

    fn take_in(
        &mut self,
        at: usize,
        fetched: Option<Entries>,
        keep: &dyn Fn(Option<Source>, &Entry) -> bool,
    ) {
        let lane = &mut self.lanes[at];
        let Some(Entries { entries, rest, now_ms }) = fetched else {
            self.start.0.entry(lane.key()).or_insert(Position::OLDEST);
            return self.give_up(at);
        };
        let above = |it: &Entry| Position { born_ms: it.position.born_ms + 1, ..Position::OLDEST };
        self.start.0.entry(lane.key()).or_insert(entries.first().map_or(Position::OLDEST, above));
        lane.buffer = entries.into_iter().filter(|it| keep(lane.source, it)).collect();
        lane.rest = rest;
        lane.now_ms = lane.now_ms.or(Some(now_ms));
        if lane.buffer.is_empty() {
            self.place.0.insert(lane.key(), rest.unwrap_or(Position::OLDEST));
        }
    }

    fn give_up(&mut self, at: usize) {
        let lane = &mut self.lanes[at];
        (lane.rest, lane.buffer) = Default::default();
        self.missing.extend(lane.source.map(|it| it.cell));
    }

    /// Takes the youngest entry with the number of its lane, unless a lane may have a younger one to fetch.
    fn next_entry(&mut self) -> Option<(usize, Entry)> {
        if self.lanes.iter().any(Lane::needs_entries) {
            return None;
        }
        let age_ms =
            |lane: &Lane| Some(i128::from(lane.now_ms?) - i128::from(lane.buffer.front()?.position.born_ms));
        let (_, at) = self.lanes.iter().zip(0..).filter_map(|(lane, at)| Some((age_ms(lane)?, at))).min()?;
        let lane: &mut Lane = &mut self.lanes[at];
        let entry = lane.buffer.pop_front()?;
        self.place.0.insert(lane.key(), entry.position);
        self.places.insert(entry.position.item, self.place.clone());
        Some((at, entry))
    }
}

impl Operations {
    /// Begins a walk below `place`, over the items of `owners` that have the given age, and one of `names` if there are any.
    pub(crate) fn walk(
        &self,
        owners: Vec<QuarantineOwner>,
        names: Vec<String>,
        age_ms_min: u64,
        place: Place,
    ) -> Walk {
        let (sources, missing) = self.sources(&Vec::from_iter(place.0.keys().flatten().copied()));
        let lane = |source: Option<Source>| {
            let rest = place.0.get(&source.map(|it| it.cluster)).copied().unwrap_or(Position::NEWEST);
            Lane {
                source,
                buffer: VecDeque::new(),
                rest: Some(rest).filter(|it| *it != Position::OLDEST),
                now_ms: None,
            }
        };
        let lanes = [None].into_iter().chain(sources.into_iter().map(Some)).map(lane).collect();
        let start = Place(
            place.0.iter().filter(|it| *it.1 == Position::OLDEST).map(|(key, it)| (*key, *it)).collect(),
        );
        Walk {
            scope: Scope { owners, names, age_ms_min },
            lanes,
            place,
            start,
            places: BTreeMap::new(),
            missing,
        }
    }

    /// Takes a step of `walk`, and returns up to `max` items whose entries `keep` accepts.
    pub(crate) async fn next_items(
        &self,
        walk: &mut Walk,
        max: usize,
        keep: &(dyn Fn(Option<Source>, &Entry) -> bool + Sync),
    ) -> Result<Vec<Item>, OperationError> {
        let due = walk.lanes.iter().enumerate().filter(|(_, lane)| lane.needs_entries());
        let due = Vec::from_iter(due.filter_map(|(at, lane)| Some((at, lane.source, lane.rest?))));
        let fetches =
            Vec::from_iter(due.iter().map(|(_, source, before)| self.entries(*source, &walk.scope, *before)));
        for ((at, ..), fetched) in due.iter().zip(join_all(fetches).await) {
            walk.take_in(*at, fetched, keep);
        }
        walk.places.clear();
        let chosen = Vec::from_iter(std::iter::from_fn(|| walk.next_entry()).take(max));
        let of_lane = |at: usize| Vec::from_iter(chosen.iter().filter(|it| it.0 == at).map(|it| it.1));
        let reads = Vec::from_iter(
            walk.lanes.iter().enumerate().map(|(at, lane)| self.items_of(lane.source, of_lane(at))),
        );
        let mut items = BTreeMap::new();
        for (at, read) in join_all(reads).await.into_iter().enumerate() {
            match read {
                Ok(read) => items.extend(read.into_iter().map(|item| (item.id, item))),
                Err(why) if walk.lanes[at].source.is_none() => return Err(why),
                Err(_) => walk.give_up(at),
            }
        }
        let is_named =
            |item: &Item| walk.scope.names.is_empty() || walk.scope.names.contains(&item.judged().mailbox);
        Ok(chosen
            .iter()
            .filter_map(|(_, entry)| items.remove(&entry.position.item))
            .filter(is_named)
            .collect())
    }

    async fn entries(&self, source: Option<Source>, scope: &Scope, before: Position) -> Option<Entries> {
        match source {
            Some(source) => self.entries_at(source, scope, before).await,
            None => Some(scope.entries(&lock(&self.queue), before, ENTRIES_PER_LOCK)),
        }
    }

    async fn items_of(
        &self,
        source: Option<Source>,
        entries: Vec<Entry>,
    ) -> Result<Vec<Item>, OperationError> {
        let ids = Vec::from_iter(entries.iter().map(|entry| entry.position.item));
        match source {
            _ if ids.is_empty() => return Ok(Vec::new()),
            Some(source) => return self.items_at(source, ids).await,
            None => {}
        }
        let page = lock(&self.queue).rows_of(&entries);
        let rows = holdfast_cluster::blocking(|| page.read()).await.map_err(read_interrupted)?;
        let queue = lock(&self.queue);
        let item = |id: ItemId| match rows.binary_search_by_key(&id.message, |row| row.id) {
            Ok(at) => Item::here(&queue, id, rows[at].clone()),
            // The row has moved to another table meanwhile.
            Err(_) => Item::find_here(&queue, id),
        };
        Ok(ids.into_iter().filter_map(item).collect())
    }
}

#[test]
fn a_place_is_read_as_it_was_written_and_as_earlier_versions_wrote_it() {
    let place = Place([(None, Position::OLDEST), (Some(4), Position::NEWEST)].into());
    assert_eq!(Place::parse(&place.to_string()), Some(place));
    let earlier = format!("7/{}", Position::OLDEST.item);
    assert_eq!(Place::parse(&earlier).map(|it| it.to_string()), Some(earlier));
    assert!(["", "7", "x=7/1-0", "300=7/1-0"].iter().all(|it| Place::parse(it).is_none()));
}

#[test]
fn cells_are_merged_by_age_whatever_their_clocks_say() {
    use holdfast_core::queue::quarantine::Class;

    let lane = |source, now_ms: u64, ages_ms: [u64; 2]| {
        let entry = |age_ms| Entry {
            position: Position { born_ms: now_ms - age_ms, ..Position::OLDEST },
            class: Class::Spam,
            stored_at: holdfast_cluster::LogIndex(0),
            days_min: Default::default(),
        };
        Lane { source, buffer: ages_ms.map(entry).into(), rest: None, now_ms: Some(now_ms) }
    };
    let other = Some(Source { cell: Cell(2), cluster: 3 });
    let mut walk = Walk {
        scope: Scope { owners: Vec::new(), names: Vec::new(), age_ms_min: 0 },
        lanes: vec![lane(None, 900_000, [20, 30]), lane(other, 1000, [10, 40])],
        place: Place::default(),
        start: Place::default(),
        places: BTreeMap::new(),
        missing: BTreeSet::new(),
    };
    let lanes = Vec::from_iter(std::iter::from_fn(|| walk.next_entry()).map(|(lane, _)| lane));
    assert_eq!(lanes, [1, 0, 0, 1]);
}
