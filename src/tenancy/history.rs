//! Pure. Walks over the history, and finds the entries to [pack](super::packing), the months to
//! compress, and the logs that must give up room when the partition is nearly full.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::queue::tables::records::{Record, size};

use super::activity::{self, RingId};
use super::activity_block::Head;
use super::counts::Month;
use super::filter::packed_senders::split_key;
use super::kind::Kind;
use super::packing::{RETENTION_US, time_in};
use super::record::{compress, is_compressed};
use super::rewrite::Rewrite;
use super::view::View;

/// Records that one step of a walk reads, so that the queue's lock is held briefly.
const WALK_RECORDS: usize = 2000;
/// Most months that one step compresses.
const MONTHS_MAX: usize = 100;
/// Age from which an entry is packed. Until then it shows that a look is a repetition.
const PACKED_AFTER_US: i64 = activity::REPEAT_US + HURRIED_AFTER_US;
/// The same while there are more than [`SINGLE_MAX`] single entries.
const HURRIED_AFTER_US: i64 = 60_000_000;
const SINGLE_MAX: usize = 50_000;
/// The use of the partition from which blocks are dropped, and that down to which. The alert begins at 80.
const DROPPING_PERCENT: (usize, usize) = (90, 85);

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

    /// Takes a step over the senders. Adds the lists that have an entry which is not packed.
    pub fn find_single_senders(&mut self, view: &View<'_>, lists: &mut BTreeSet<String>) {
        self.step(view, |key, _| {
            lists.extend(split_key(key).filter(|(_, name)| !name.is_empty()).map(|(list, _)| list.into()));
            true
        });
    }

    /// Takes a step over the counts. Returns past months that are not compressed yet.
    pub fn find_months(&mut self, view: &View<'_>) -> Months {
        let present = Month::name(view.now());
        let mut months = Vec::new();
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
    /// The rings with expired entries, or with blocks that overlap.
    untidy: BTreeSet<RingId>,
    /// The oldest time in the block before this one.
    last_oldest_us: i64,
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
                if let Ok(head) = Head::of(&record.value) {
                    let newer_us = std::mem::replace(&mut self.last_oldest_us, head.oldest_us);
                    let overlaps = self.sizes.contains_key(&ring) && head.newest_us > newer_us;
                    self.untidy.extend((overlaps || head.oldest_us < expired_us).then(|| ring.clone()));
                }
                self.sizes.entry(ring).or_default().push(size(key, &record.value));
            }
            true
        });
    }

    /// Returns the rings that need a step, and those that drop blocks, each with the number of these.
    ///
    /// `excess_bytes` are taken from the largest log first, and there from the largest ring. Each ring keeps a block.
    pub fn due(self, mut excess_bytes: usize) -> BTreeMap<RingId, usize> {
        let mut due = BTreeMap::from_iter(self.untidy.into_iter().map(|it| (it, 0)));
        let mut logs = BTreeMap::new();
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
