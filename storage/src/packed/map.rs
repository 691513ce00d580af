//! Pure. A sorted map whose pages are packed, except for those that changed last.
//!
//! A lookup searches a packed page in place. An insertion unpacks its page, so those of
//! neighbouring keys are quick, and scattered ones cost a few microseconds each.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::columns::Columns;
use super::page::{PAGE_ITEMS, Page};

/// Pages that stay unpacked.
const OPEN_PAGES_MAX: usize = if cfg!(test) { 2 } else { 64 };
const ITEMS_MAX: usize = if cfg!(test) { 4 } else { PAGE_ITEMS };

/// Neighbouring items in rising order; never empty.
#[derive(Clone, Debug)]
enum Run<K, V> {
    Open(Vec<(K, V)>),
    Packed(Page<(K, V)>),
}

impl<K: Columns + Ord, V: Columns> Run<K, V> {
    fn len(&self) -> usize {
        match self {
            Run::Open(items) => items.len(),
            Run::Packed(page) => page.len(),
        }
    }

    fn item(&self, n: usize) -> (K, V) {
        match self {
            Run::Open(items) => items[n],
            Run::Packed(page) => page.prefix(n),
        }
    }

    fn key(&self, n: usize) -> K {
        match self {
            Run::Open(items) => items[n].0,
            Run::Packed(page) => page.prefix(n),
        }
    }

    /// Counts the keys for which `is_before` holds. These must come first.
    fn count(&self, is_before: impl Fn(K) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.key(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    fn find(&self, key: K) -> Option<usize> {
        Some(self.count(|other| other < key)).filter(|n| *n < self.len() && self.key(*n) == key)
    }

    fn items(&self, from: usize) -> impl Iterator<Item = (K, V)> + '_ {
        (from..self.len()).map(|n| self.item(n))
    }

    fn open(&mut self) -> &mut Vec<(K, V)> {
        if let Run::Packed(page) = self {
            let mut items = Vec::with_capacity(ITEMS_MAX + 1);
            items.extend(page.iter());
            *self = Run::Open(items);
        }
        let Run::Open(items) = self else { unreachable!("it was just opened") };
        items
    }
}

/// Returns the run in which `key` would stand, with its bound. Most keys belong in the last one.
fn run_mut<K: Columns + Ord, V>(runs: &mut BTreeMap<K, Run<K, V>>, key: K) -> Option<(K, &mut Run<K, V>)> {
    if runs.last_key_value().is_some_and(|(bound, _)| *bound <= key) {
        return runs.last_entry().map(|last| (*last.key(), last.into_mut()));
    }
    runs.range_mut(..=key).next_back().map(|(bound, run)| (*bound, run))
}

/// A map like [`BTreeMap`], which returns copies.
#[derive(Clone, Debug)]
pub struct PackedMap<K, V> {
    /// By a bound that is at most the run's first key, and above all keys of earlier runs.
    runs: BTreeMap<K, Run<K, V>>,
    /// Bounds of the open runs, oldest first. Some may be outdated.
    opened: VecDeque<K>,
    len: usize,
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> PackedMap<K, V> {
        PackedMap { runs: BTreeMap::new(), opened: VecDeque::new(), len: 0 }
    }
}

impl<K: Columns + Ord, V: Columns> PackedMap<K, V> {
    /// Counts the items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if the map has no item.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the run in which `key` would stand, with its bound.
    fn run_of(&self, key: K) -> Option<(K, &Run<K, V>)> {
        let last = self.runs.last_key_value().filter(|(bound, _)| **bound <= key);
        last.or_else(|| self.runs.range(..=key).next_back()).map(|(bound, run)| (*bound, run))
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &K) -> Option<V> {
        let (_, run) = self.run_of(*key)?;
        run.find(*key).map(|n| run.item(n).1)
    }

    /// Returns a function like [`PackedMap::get`] that is quicker for keys in rising order.
    pub fn finder(&self) -> impl FnMut(K) -> Option<V> {
        let mut next: Option<(&Run<K, V>, usize)> = None;
        move |key| {
            let (run, n) = match next.filter(|(run, n)| *n < run.len()) {
                Some((run, n)) if run.key(n) == key => (run, n),
                Some((run, n)) if run.key(n) < key && key <= run.key(run.len() - 1) => (run, run.find(key)?),
                _ => self.run_of(key).and_then(|(_, run)| Some((run, run.find(key)?)))?,
            };
            next = Some((run, n + 1));
            Some(run.item(n).1)
        }
    }

    /// True if `key` has a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.run_of(*key).is_some_and(|(_, run)| run.find(*key).is_some())
    }

    /// Returns the highest key.
    pub fn last_key(&self) -> Option<K> {
        self.runs.last_key_value().map(|(_, run)| run.key(run.len() - 1))
    }

    /// Lists all items in rising order.
    pub fn iter(&self) -> impl Iterator<Item = (K, V)> + '_ {
        self.runs.values().flat_map(|run| run.items(0))
    }

    /// Lists the items from `start` on, in rising order.
    pub fn iter_from(&self, start: Bound<K>) -> impl Iterator<Item = (K, V)> + '_ {
        let first = match start {
            Bound::Included(key) => self.run_of(key).map(|(bound, run)| (bound, run.count(|it| it < key))),
            Bound::Excluded(key) => self.run_of(key).map(|(bound, run)| (bound, run.count(|it| it <= key))),
            Bound::Unbounded => None,
        };
        let (from, mut skipped) =
            first.map_or((Bound::Unbounded, 0), |(bound, n)| (Bound::Included(bound), n));
        let runs = self.runs.range((from, Bound::Unbounded));
        runs.flat_map(move |(_, run)| run.items(std::mem::take(&mut skipped)))
    }

    /// Lists the items above `after`, or all, in rising order.
    pub fn after(&self, after: Option<K>) -> impl Iterator<Item = (K, V)> + '_ {
        self.iter_from(after.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Lists the items below `key`, in falling order.
    pub fn before(&self, key: K) -> impl Iterator<Item = (K, V)> + '_ {
        let runs = self.runs.range(..=key).rev();
        runs.flat_map(move |(_, run)| (0..run.count(|it| it < key)).rev().map(|n| run.item(n)))
    }

    /// Counts the keys below `key`. The work grows with the pages from `key` on.
    pub fn count_below(&self, key: K) -> usize {
        let Some((bound, run)) = self.run_of(key) else { return 0 };
        self.len - self.runs.range(bound..).map(|(_, run)| run.len()).sum::<usize>()
            + run.count(|it| it < key)
    }

    /// Sets the value of `key`, and returns its previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let Some((bound, run)) = run_mut(&mut self.runs, key) else {
            self.len += 1;
            self.add_run(vec![(key, value)]);
            self.pack_oldest();
            return None;
        };
        if matches!(run, Run::Packed(_)) {
            self.opened.push_back(bound);
        }
        let items = run.open();
        let found = match items.last() {
            Some((last, _)) if *last < key => Err(items.len()),
            _ => items.binary_search_by_key(&key, |(key, _)| *key),
        };
        let (old, upper) = match found {
            Ok(n) => (Some(std::mem::replace(&mut items[n].1, value)), None),
            Err(n) => {
                items.insert(n, (key, value));
                // Rising keys leave full pages behind.
                let kept = if n + 1 == items.len() { n } else { items.len() / 2 };
                (None, (items.len() > ITEMS_MAX).then(|| items.split_off(kept)))
            }
        };
        self.len += usize::from(old.is_none());
        self.add_run(upper.unwrap_or_default());
        self.pack_oldest();
        old
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (bound, run) = run_mut(&mut self.runs, *key)?;
        let n = run.find(*key)?;
        self.len -= 1;
        // A page that is half empty is opened, so that it can join its neighbour.
        if let Run::Packed(page) = run
            && page.len() > ITEMS_MAX / 2
        {
            let (_, value): (K, V) = page.prefix(n);
            page.remove(n);
            return Some(value);
        }
        if matches!(run, Run::Packed(_)) {
            self.opened.push_back(bound);
        }
        let (_, value) = run.open().remove(n);
        if run.len() == 0 {
            self.runs.remove(&bound);
        }
        self.pack_oldest();
        Some(value)
    }

    /// Removes all keys below `key`.
    pub fn remove_below(&mut self, key: K) {
        while let Some(run) = self.runs.first_entry().filter(|run| run.get().key(run.get().len() - 1) < key) {
            self.len -= run.remove().len();
        }
        while let Some(first) = self.runs.values().next().map(|run| run.key(0)).filter(|first| *first < key) {
            self.remove(&first);
        }
    }

    /// Adds the items of `page` without unpacking them. Its keys must rise strictly.
    ///
    /// # Errors
    /// Returns `page` if the map has a key between its first and its last.
    pub fn adopt(&mut self, page: Page<(K, V)>) -> Result<(), Page<(K, V)>> {
        let Some(last) = page.len().checked_sub(1) else { return Ok(()) };
        let (first, last): (K, K) = (page.prefix(0), page.prefix(last));
        let around = self.run_of(last).filter(|(_, run)| run.key(run.len() - 1) >= first);
        let around = around.map(|(bound, _)| bound);
        if around.is_some()
            && self.iter_from(Bound::Included(first)).next().is_some_and(|(key, _)| key <= last)
        {
            return Err(page);
        }
        let around = around.and_then(|bound| self.runs.remove(&bound));
        self.len += page.len();
        self.runs.insert(first, Run::Packed(page));
        if let Some(run) = around {
            let (below, above): (Vec<_>, Vec<_>) = run.items(0).partition(|(key, _)| *key < first);
            self.add_run(below);
            self.add_run(above);
        }
        // Packing joins neighbours, so it waits until all runs are in place.
        self.pack_oldest();
        Ok(())
    }

    /// Adds `items` as an open run, if there are any.
    fn add_run(&mut self, items: Vec<(K, V)>) {
        if let Some(&(bound, _)) = items.first() {
            self.runs.insert(bound, Run::Open(items));
            self.opened.push_back(bound);
        }
    }

    /// Packs the open runs beyond the limit. Each joins the run before it if both fit into a page.
    fn pack_oldest(&mut self) {
        while self.opened.len() > OPEN_PAGES_MAX
            && let Some(bound) = self.opened.pop_front()
        {
            let mut runs = self.runs.range_mut(..=bound).rev();
            let Some((_, run)) = runs.next().filter(|(found, _)| **found == bound) else { continue };
            let Run::Open(items) = run else { continue };
            match runs.next() {
                Some((_, before)) if before.len() + items.len() <= ITEMS_MAX => {
                    before.open().append(items);
                    *before = Run::Packed(Page::of(before.open()));
                    self.runs.remove(&bound);
                }
                _ => *run = Run::Packed(Page::of(items)),
            }
        }
    }
}

impl<K: Columns + Ord, V: Columns + PartialEq> PartialEq for PackedMap<K, V> {
    fn eq(&self, other: &PackedMap<K, V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Columns + Ord, V: Columns + Eq> Eq for PackedMap<K, V> {}

impl<K: Columns + Ord, V: Columns> From<BTreeMap<K, V>> for PackedMap<K, V> {
    fn from(items: BTreeMap<K, V>) -> PackedMap<K, V> {
        let mut map = PackedMap::default();
        for (key, value) in items {
            map.insert(key, value);
        }
        map
    }
}

/// Encodes the pages in rising order. Equal maps may differ in how they are cut into pages.
impl<K: Columns, V: Columns> Encode for PackedMap<K, V> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.runs.len() as u64).encode(encoder)?;
        self.runs.values().try_for_each(|run| match run {
            Run::Open(items) => Page::of(items).encode(encoder),
            Run::Packed(page) => page.encode(encoder),
        })
    }
}

impl<K: Columns + Ord, V: Columns, Context> Decode<Context> for PackedMap<K, V> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<PackedMap<K, V>, DecodeError> {
        let mut map = PackedMap::default();
        for _ in 0..u64::decode(decoder)? {
            let page: Page<(K, V)> = Decode::decode(decoder)?;
            if !page.iter().is_sorted_by(|(key, _), (next, _)| key < next) || map.adopt(page).is_err() {
                return Err(DecodeError::Other("the keys of a map do not rise"));
            }
        }
        Ok(map)
    }
}

impl<K: Columns + Ord> Extend<K> for PackedMap<K, ()> {
    fn extend<I: IntoIterator<Item = K>>(&mut self, keys: I) {
        for key in keys {
            self.insert(key, ());
        }
    }
}

impl<K: Columns + Ord> FromIterator<K> for PackedMap<K, ()> {
    fn from_iter<I: IntoIterator<Item = K>>(keys: I) -> PackedMap<K, ()> {
        let mut set = PackedMap::default();
        set.extend(keys);
        set
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn survivors_of_many_pages_share_pages() {
        let mut map = PackedMap::default();
        for key in 0..4000u32 {
            map.insert(key, ());
        }
        (0..4000).filter(|key| key % 4 > 0).for_each(|key| assert!(map.remove(&key).is_some()));
        assert!(map.runs.len() < 260, "{} pages for 1000 keys", map.runs.len());
    }

    proptest! {
            #[test]
            fn a_packed_map_behaves_like_a_plain_one(steps in prop::collection::vec((0..8u8, 0..150u16, any::<u64>()), 0..400)) {
                let mut map = PackedMap::default();
    let mut plain = BTreeMap::new();
                for (step, key, value) in steps {
                    match step {
                        0..4 => prop_assert_eq!(map.insert(key, value), plain.insert(key, value)),
                        6 if key < 30 => {
                            map.remove_below(key);
                            plain = plain.split_off(&key);
                        }
                        4..7 => prop_assert_eq!(map.remove(&key), plain.remove(&key)),
                        _ => {
                            let items = [(key, value), (key + 2, 0)];
                            let is_free = plain.range(key..=key + 2).next().is_none();
                            prop_assert_eq!(map.adopt(Page::of(&items)).is_ok(), is_free);
                            plain.extend(items.into_iter().filter(|_| is_free));
                        }
                    }
                    let key = value as u16 % 150;
                    prop_assert_eq!(map.get(&key), plain.get(&key).copied());
                    prop_assert_eq!(map.contains_key(&key), plain.contains_key(&key));
                    prop_assert_eq!(map.count_below(key), plain.range(..key).count());
                    prop_assert_eq!(map.last_key(), plain.keys().next_back().copied());
                    prop_assert_eq!(map.len(), plain.len());
                    for start in [Bound::Unbounded, Bound::Included(key), Bound::Excluded(key)] {
                        let expected = plain.range((start, Bound::Unbounded)).map(|(key, value)| (*key, *value));
                        prop_assert!(map.iter_from(start).eq(expected));
                    }
                    let open = map.runs.values().filter(|run| matches!(run, Run::Open(_)));
                    prop_assert!(open.count() <= OPEN_PAGES_MAX);
                }
                let mut find = map.finder();
                for key in (0..150).chain((0..150).step_by(2)).chain((0..150).rev()) {
                    prop_assert_eq!(find(key), plain.get(&key).copied());
                }
                prop_assert_eq!(decode("map", &encode(&map)), Ok(PackedMap::from(plain)));
            }
        }
}
