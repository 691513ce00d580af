//! Pure. Plans the steps that pack one ring of the activity into blocks, and keep it within its
//! bounds.
//!
//! Blocks do not overlap in time, so the oldest entries are in the last. A fleet's merge can break
//! that, and then nothing is dropped until it holds again.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use holdfast_core::queue::tables::records::Record;

use super::activity::{self, Activity, ActorKind, RETENTION_DAYS, RingId};
use super::activity_block::{self, Entries, Head, inverted, time_of};
use super::archiving;
use super::error::ServiceResult;
use super::kind::Kind;
use super::record::decode;
use super::rewrite::Rewrite;
use super::view::View;

/// Most single entries, and most of their bytes, that one step packs.
const PACKED_MAX: (usize, usize) = (500, 200_000);
/// Most blocks from which one step takes entries.
const TRIMMED_MAX: usize = 4;
pub(super) const RETENTION_US: i64 = RETENTION_DAYS as i64 * 86_400_000_000;

/// Returns the time in the key of a single entry.
pub(super) fn time_in(key: &str) -> Option<i64> {
    time_of(key.rsplit('/').next()?)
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
        self.head = Head::of(&value)?;
        self.value = (!entries.is_empty()).then(|| value.into());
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
        let records = view.queue().records();
        let now_us = view.wall.timestamp_micros();
        let single = Vec::from_iter(records.range(&ring.prefix(Kind::Activity), None));
        let mut due = Vec::new();
        let mut bytes = 0;
        for (key, record) in single.iter().rev().take(PACKED_MAX.0) {
            bytes += record.value.len();
            if bytes > PACKED_MAX.1 || time_in(key).is_none_or(|us| us > now_us.saturating_sub(age_us)) {
                break;
            }
            due.push((key.to_string(), (*record).clone()));
        }
        let mut blocks = Vec::new();
        for (key, record) in records.range(&ring.prefix(Kind::ActivityBlock), None) {
            let head = Head::of(&record.value)?;
            let value = Some(record.value.clone());
            blocks.push(Block { key: key.into(), stored: Some(record.clone()), value, head });
        }
        blocks.sort_by_key(|it| Reverse((it.head.newest_us, it.head.oldest_us)));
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

    /// Plans one step. That takes long, so the queue must not be locked. The caller repeats it until it is empty.
    ///
    /// A ring that has nothing to pack or to separate drops its `dropped` oldest blocks.
    pub fn plan(mut self, dropped: usize) -> ServiceResult<Rewrite> {
        let overlap = self.blocks.windows(2).position(|pair| pair[1].head.newest_us > pair[0].head.oldest_us);
        let mut has_dropped = false;
        if let Some(at) = overlap {
            self.due.clear();
            self.refill(at..at + 2, Entries::new())?;
        } else if !self.due.is_empty() {
            self.pack()?;
        } else {
            // The notice of a loss is an entry too, and must not cause the next notice.
            let may_tell = dropped > 0 || !self.is_newest_by_service();
            has_dropped = (self.drop_oldest(dropped)? | self.trim()?) && may_tell;
        }
        let mut rewrite = Rewrite::of_ring(self.ring, has_dropped);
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

    fn is_newest_by_service(&self) -> bool {
        let newest = || decode::<Activity>(&self.blocks.first()?.entries().ok()?.pop_first()?.1).ok();
        self.ring.takes_notices() && newest().is_some_and(|it| it.actor.kind == ActorKind::Service)
    }

    /// Adds the oldest due entries to the block of their time, which is usually the newest.
    fn pack(&mut self) -> ServiceResult<()> {
        let oldest_us = self.due.first().and_then(|(key, _)| time_in(key));
        let at = self.blocks.iter().take_while(|it| Some(it.head.oldest_us) > oldest_us).count();
        let end_us = at.checked_sub(1).map_or(i64::MAX, |newer| self.blocks[newer].head.oldest_us);
        self.due.retain(|(key, _)| time_in(key) < Some(end_us));
        let name = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
        let entries = self.due.iter().map(|(key, it)| (name(key), it.value.to_vec())).collect();
        self.refill(at..self.blocks.len().min(at + 1), entries)
    }

    /// Divides `entries` and those of the blocks at `places` among these blocks, and new ones.
    fn refill(&mut self, places: Range<usize>, mut entries: Entries) -> ServiceResult<()> {
        let cut = self.blocks[places.clone()].iter().filter(|it| it.head.is_cut);
        let cut_at_us = cut.map(|it| it.head.oldest_us).max();
        for block in &mut self.blocks[places.clone()] {
            entries.extend(block.entries()?);
            block.set(&Entries::new(), false)?;
        }
        let parts = activity_block::divide(entries);
        let mut free = places.rev();
        // The mark goes to the first block that begins no earlier, so that it never promises more.
        let oldest_us = |part: &Entries| part.keys().next_back().and_then(|name| time_of(name));
        let last = parts.len().saturating_sub(1);
        let cut_at =
            cut_at_us.map(|us| parts.iter().position(|it| oldest_us(it) >= Some(us)).unwrap_or(last));
        for (number, part) in parts.into_iter().enumerate() {
            let is_cut = cut_at == Some(number);
            if let Some(at) = free.next() {
                self.blocks[at].set(&part, is_cut)?;
                continue;
            }
            // The hash keeps the key apart from that of a block which another cluster began with the same entry.
            let value = activity_block::pack(&part, is_cut);
            let head = Head::of(&value)?;
            let prefix = self.ring.prefix(Kind::ActivityBlock);
            let mut key = format!("{prefix}{}{:08x}", inverted(head.oldest_us), crc32fast::hash(&value));
            while self.blocks.iter().any(|it| it.key == key) {
                key.push('+');
            }
            self.blocks.push(Block { key, stored: None, value: Some(value.into()), head });
        }
        Ok(())
    }

    /// Takes out the entries that have expired or exceed the ring's bound. Returns true if a log store has missed one.
    fn trim(&mut self) -> ServiceResult<bool> {
        let entries_max = self.ring.entries_max();
        let expired_us = self.now_us - RETENTION_US;
        let mut count = self.staying;
        let mut trimmed = 0;
        let mut has_dropped = false;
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
