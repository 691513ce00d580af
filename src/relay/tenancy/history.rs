//! Pure. Keeps the history small: packs the activity into blocks, compresses the counts of past
//! months, and takes room from the largest logs when the partition is nearly full.
//!
//! Each step copies under the queue's lock, plans without it, and commits if nothing has changed meanwhile.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use holdfast_cluster::LogIndex;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::queue::tables::records::{Record, size};

use super::activity::{self, RETENTION_DAYS, RingId};
use super::activity_block::{self, Entries, Head, inverted, time_of};
use super::archiving;
use super::counts::Month;
use super::error::{ServiceError, ServiceResult};
use super::kind::Kind;
use super::record::{compress, is_compressed};
use super::transaction::Transaction;
use super::view::View;

/// Records that one step of a walk reads, so that the queue's lock is held briefly.
const WALK_RECORDS: usize = 2000;
/// Most single entries, and most of their bytes, that one step packs.
const PACKED_MAX: (usize, usize) = (500, 200_000);
/// Most blocks from which one step takes entries.
const TRIMMED_MAX: usize = 4;
/// Most months that one step compresses.
const MONTHS_MAX: usize = 100;
/// Age from which an entry is packed. Until then it shows that a look is a repetition.
const PACKED_AFTER_US: i64 = activity::REPEAT_US + HURRIED_AFTER_US;
/// The same while there are more than [`SINGLE_MAX`] single entries.
const HURRIED_AFTER_US: i64 = 60_000_000;
const SINGLE_MAX: usize = 50_000;
const RETENTION_US: i64 = RETENTION_DAYS as i64 * 86_400_000_000;
/// The use of the partition from which blocks are dropped, and that down to which. The alert begins at 80.
const DROPPING_PERCENT: (usize, usize) = (90, 85);

/// Writes that count only if the records from which they were made are unchanged.
#[derive(Default)]
pub struct Rewrite {
    seen: Vec<(String, LogIndex)>,
    writes: Vec<RecordWrite>,
    /// The ring concerned, and true if it loses entries that a log store has not fetched.
    ring: Option<(RingId, bool)>,
}

impl Rewrite {
    /// True if it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds it to `tx`.
    pub fn apply(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        for (key, version) in &self.seen {
            tx.bytes(key);
            if tx.queue().records().version(key) != *version {
                return Err(ServiceError::Changed);
            }
        }
        self.writes.iter().for_each(|it| tx.write(&it.key, it.value.clone(), it.ttl_ms));
        if let Some((ring, has_dropped)) = self.ring.as_ref().filter(|_| !self.is_empty()) {
            activity::guard_blocks(tx, &ring.log);
            if *has_dropped {
                ring.note_dropped(tx);
            }
        }
        Ok(())
    }

    fn write(&mut self, key: String, old: Option<&Record>, value: Option<Vec<u8>>, ttl_ms: Option<u64>) {
        self.seen.push((key.clone(), old.map_or(LogIndex(0), |it| it.changed_by)));
        self.writes.push(RecordWrite { key, value, ttl_ms });
    }
}

/// A walk over all records of one kind, in short steps.
pub struct Walk {
    prefix: String,
    after: Option<String>,
    is_over: bool,
}

impl Walk {
    /// Begins it.
    pub fn over(kind: Kind) -> Walk {
        Walk { prefix: kind.key(""), after: None, is_over: false }
    }

    /// True once it has passed the last record.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Passes the next records to `each`, which returns false to end the step.
    fn step(&mut self, view: &View<'_>, mut each: impl FnMut(&str, &Record) -> bool) {
        let records = view.queue().records().range(&self.prefix, self.after.as_deref());
        let last =
            (1..).zip(records).find(|(count, (key, record))| !each(key, record) || *count == WALK_RECORDS);
        self.after = last.map(|(_, (key, _))| key.into());
        self.is_over = self.after.is_none();
    }

    /// Takes a step over single entries or blocks. Adds the rings with entries from after `after_us`.
    pub fn find_news(&mut self, view: &View<'_>, after_us: i64, rings: &mut BTreeSet<RingId>) {
        self.step(view, |key, record| {
            let newest_us = Head::of(&record.value).map(|it| it.newest_us).ok().or_else(|| time_in(key));
            rings.extend((newest_us > Some(after_us)).then(|| RingId::of(key)).flatten());
            true
        });
    }

    /// Takes a step over the counts. Returns past months that are not compressed yet.
    pub fn find_months(&mut self, view: &View<'_>) -> Months {
        let (present, mut months) = (Month::name(view.now()), Vec::new());
        self.step(view, |key, record| {
            let name =
                key.split('/').nth(2).filter(|name| **name < *present && !is_compressed(&record.value));
            if let Some(end) = name.and_then(Month::end) {
                months.push((key.to_owned(), record.clone(), end.0.saturating_sub(view.now().0) * 1000));
            }
            months.len() < MONTHS_MAX
        });
        Months(months)
    }
}

fn time_in(key: &str) -> Option<i64> {
    time_of(key.rsplit('/').next()?)
}

/// Records of months, each with its key and the milliseconds for which it is still kept.
pub struct Months(Vec<(String, Record, u64)>);

impl Months {
    /// Compresses them. That takes long, so the queue must not be locked.
    pub fn plan(self) -> Rewrite {
        let mut rewrite = Rewrite::default();
        for (key, record, ttl_ms) in self.0 {
            rewrite.write(key, Some(&record), Some(compress(&record.value)), Some(ttl_ms));
        }
        rewrite
    }
}

/// What a walk over the single entries has found.
#[derive(Default)]
pub struct SingleEntries {
    count: usize,
    oldest_us: BTreeMap<RingId, i64>,
}

impl SingleEntries {
    /// Takes a step of that walk.
    pub fn add(&mut self, walk: &mut Walk, view: &View<'_>) {
        walk.step(view, |key, _| {
            self.count += 1;
            self.oldest_us.extend(RingId::of(key).zip(time_in(key)));
            true
        });
    }

    /// Returns the rings with entries to pack, and the age from which entries are packed.
    pub fn due(self, now_us: i64) -> (Vec<RingId>, i64) {
        let age_us = if self.count > SINGLE_MAX { HURRIED_AFTER_US } else { PACKED_AFTER_US };
        (self.oldest_us.into_iter().filter(|(_, us)| *us <= now_us - age_us).map(|it| it.0).collect(), age_us)
    }
}

/// What a walk over the blocks has found.
#[derive(Default)]
pub struct Blocks {
    /// The bytes of each ring's blocks, newest first.
    sizes: BTreeMap<RingId, Vec<usize>>,
    expired: BTreeSet<RingId>,
}

/// Returns the bytes that the largest logs must give up; 0 unless the partition is nearly full.
pub fn excess_bytes(view: &View<'_>) -> usize {
    let (used, max) = view.queue().record_usage(Partition::History);
    if used > max / 100 * DROPPING_PERCENT.0 { used - max / 100 * DROPPING_PERCENT.1 } else { 0 }
}

impl Blocks {
    /// Takes a step of that walk.
    pub fn add(&mut self, walk: &mut Walk, view: &View<'_>) {
        let expired_us = view.wall.timestamp_micros() - RETENTION_US;
        walk.step(view, |key, record| {
            if let Some(ring) = RingId::of(key) {
                let has_expired = Head::of(&record.value).is_ok_and(|head| head.oldest_us < expired_us);
                self.expired.extend(has_expired.then(|| ring.clone()));
                self.sizes.entry(ring).or_default().push(size(key, &record.value));
            }
            true
        });
    }

    /// Returns the rings with expired entries, and those that drop blocks, each with the number of these.
    ///
    /// `excess_bytes` are taken from the largest log first, and there from the largest ring. Each ring keeps a block.
    pub fn due(self, mut excess_bytes: usize) -> BTreeMap<RingId, usize> {
        let (mut due, mut logs) =
            (BTreeMap::from_iter(self.expired.into_iter().map(|it| (it, 0))), BTreeMap::new());
        for (ring, sizes) in self.sizes {
            logs.entry(ring.log.clone()).or_insert_with(Vec::new).push((ring, sizes));
        }
        let weighed =
            |rings: Vec<(RingId, Vec<usize>)>| (rings.iter().flat_map(|it| &it.1).sum::<usize>(), rings);
        let mut largest = BinaryHeap::from_iter(logs.into_values().map(weighed));
        while excess_bytes > 0
            && let Some((_, mut rings)) = largest.pop()
        {
            let with_spare = rings.iter_mut().filter(|(_, sizes)| sizes.len() > 1);
            let Some((ring, sizes)) = with_spare.max_by_key(|it| it.1.iter().sum::<usize>()) else {
                continue;
            };
            excess_bytes = excess_bytes.saturating_sub(sizes.pop().unwrap_or_default());
            *due.entry(ring.clone()).or_default() += 1;
            largest.push(weighed(rings));
        }
        due
    }
}

/// A block while a step is planned.
struct Block {
    key: String,
    stored: Option<Record>,
    /// The new value; `None` deletes it.
    value: Option<Arc<[u8]>>,
    head: Head,
}

impl Block {
    fn entries(&self) -> ServiceResult<Entries> {
        self.value.as_deref().map_or(Ok(Entries::new()), activity_block::unpack)
    }

    fn set(&mut self, entries: &Entries, is_cut: bool) -> ServiceResult<()> {
        let value = activity_block::pack(entries, is_cut);
        (self.head, self.value) = (Head::of(&value)?, (!entries.is_empty()).then(|| value.into()));
        Ok(())
    }
}

/// A copy of one ring, from which a step is planned.
pub struct StoredRing {
    ring: RingId,
    /// The oldest single entries that are due.
    due: Vec<(String, Record)>,
    /// The number of the other single entries.
    staying: usize,
    /// Newest first.
    blocks: Vec<Block>,
    now_us: i64,
    fetched_us: Option<i64>,
    unfetched_max: usize,
}

impl StoredRing {
    /// Copies a ring. Single entries are due from the age `age_us`.
    pub fn read(view: &View<'_>, ring: &RingId, age_us: i64) -> ServiceResult<StoredRing> {
        let (records, now_us) = (view.queue().records(), view.wall.timestamp_micros());
        let single = Vec::from_iter(records.range(&ring.prefix(Kind::Activity), None));
        let (mut due, mut bytes) = (Vec::new(), 0);
        for (key, record) in single.iter().rev().take(PACKED_MAX.0) {
            bytes += record.value.len();
            if bytes > PACKED_MAX.1 || time_in(key).is_none_or(|us| us > now_us.saturating_sub(age_us)) {
                break;
            }
            due.push((key.to_string(), (*record).clone()));
        }
        let mut blocks = Vec::new();
        for (key, record) in records.range(&ring.prefix(Kind::ActivityBlock), None) {
            let (head, value) = (Head::of(&record.value)?, Some(record.value.clone()));
            blocks.push(Block { key: key.into(), stored: Some(record.clone()), value, head });
        }
        blocks.sort_by_key(|it| Reverse(it.head.newest_us));
        Ok(StoredRing {
            ring: ring.clone(),
            staying: single.len() - due.len(),
            due,
            blocks,
            now_us,
            fetched_us: archiving::fetched_until(view),
            unfetched_max: activity::unfetched_max(view),
        })
    }

    /// Plans a step that also drops the `dropped` oldest blocks. That takes long, so the queue must not be locked.
    ///
    /// The caller repeats it, without dropping any, until it is empty.
    pub fn plan(mut self, dropped: usize) -> ServiceResult<Rewrite> {
        let mut has_dropped = self.drop_oldest(dropped)?;
        self.pack()?;
        has_dropped |= self.trim()?;
        let mut rewrite = Rewrite { ring: Some((self.ring, has_dropped)), ..Rewrite::default() };
        self.due.into_iter().for_each(|(key, record)| rewrite.write(key, Some(&record), None, None));
        for Block { key, stored, value, head } in self.blocks {
            if value.as_ref() != stored.as_ref().map(|it| &it.value) {
                let ttl_ms = (head.newest_us + RETENTION_US - self.now_us).max(0) as u64 / 1000;
                rewrite.write(key, stored.as_ref(), value.as_deref().map(Vec::from), Some(ttl_ms));
            }
        }
        Ok(rewrite)
    }

    /// Returns true if a log store has not fetched all that goes.
    fn drop_oldest(&mut self, count: usize) -> ServiceResult<bool> {
        let kept = self.blocks.len().saturating_sub(count).max(1);
        let Some(([.., last], gone @ [_, ..])) = self.blocks.split_at_mut_checked(kept) else {
            return Ok(false);
        };
        let is_unfetched = gone.iter().any(|it| self.fetched_us.is_some_and(|us| it.head.newest_us > us));
        last.set(&last.entries()?, true)?;
        gone.iter_mut().try_for_each(|it| it.set(&Entries::new(), false)).map(|()| is_unfetched)
    }

    /// Adds the due entries to the newest block, and to new ones.
    fn pack(&mut self) -> ServiceResult<()> {
        let name = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
        let mut entries = Entries::from_iter(self.due.iter().map(|(key, it)| (name(key), it.value.to_vec())));
        let mut open = self.blocks.first_mut().filter(|_| !entries.is_empty());
        entries.extend(open.as_ref().map(|it| it.entries()).transpose()?.unwrap_or_default());
        let mut new = Vec::new();
        for part in activity_block::divide(entries) {
            if let Some(block) = open.take() {
                block.set(&part, block.head.is_cut)?;
                continue;
            }
            // The hash keeps the key apart from that of a block which another cluster began with the same entry.
            let value = activity_block::pack(&part, false);
            let (head, prefix) = (Head::of(&value)?, self.ring.prefix(Kind::ActivityBlock));
            let key = format!("{prefix}{}{:08x}", inverted(head.oldest_us), crc32fast::hash(&value));
            new.push(Block { key, stored: None, value: Some(value.into()), head });
        }
        // A block with the same key holds these entries already.
        new.retain(|it| self.blocks.iter().all(|old| old.key != it.key));
        self.blocks.extend(new);
        self.blocks.sort_by_key(|it| Reverse(it.head.newest_us));
        Ok(())
    }

    /// Takes out the entries that have expired or exceed the ring's bound. Returns true if a log store has missed one.
    fn trim(&mut self) -> ServiceResult<bool> {
        let (entries_max, expired_us) = (self.ring.entries_max(), self.now_us - RETENTION_US);
        let (mut count, mut trimmed, mut has_dropped) = (self.staying, 0, false);
        for block in self.blocks.iter_mut().filter(|it| it.value.is_some()) {
            let Head { count: before, oldest_us, is_cut, .. } = block.head;
            if count + before <= entries_max && oldest_us >= expired_us || trimmed == TRIMMED_MAX {
                count += before;
                continue;
            }
            let mut entries = block.entries()?;
            entries.retain(|name, _| {
                let us = time_of(name).unwrap_or(0);
                let is_unfetched = self.fetched_us.is_some_and(|fetched_us| us > fetched_us);
                let has_room = count < entries_max + if is_unfetched { self.unfetched_max } else { 0 };
                has_dropped |= is_unfetched && !has_room;
                count += usize::from(has_room && us >= expired_us);
                has_room && us >= expired_us
            });
            if entries.len() < before {
                trimmed += 1;
                block.set(&entries, is_cut)?;
            }
        }
        Ok(has_dropped)
    }
}
