//! Pure. The keys of the records that changed last, so that a job can follow changes without
//! reading all records.
//!
//! Each node keeps its own in memory. They are not stored, and no command reads them.

use std::collections::VecDeque;
use std::sync::Arc;

/// Most keys that are kept.
const KEYS_MAX: usize = 16_384;

/// The keys, oldest first.
#[derive(Clone, Default)]
pub(super) struct RecentKeys {
    keys: VecDeque<Arc<str>>,
    /// The number of all keys so far.
    count: u64,
    /// Tells this table from one that a snapshot or a restore has replaced.
    identity: Arc<()>,
}

/// The changes that a reader has seen. The default has seen none.
#[derive(Default)]
pub struct SeenChanges(Option<(Arc<()>, u64)>);

impl RecentKeys {
    pub(super) fn push(&mut self, key: Arc<str>) {
        if self.keys.len() == KEYS_MAX {
            self.keys.pop_front();
        }
        self.keys.push_back(key);
        self.count += 1;
    }

    /// Returns the keys after `seen`, and moves it to the end; `None` if some are not known.
    pub(super) fn after(&self, seen: &mut SeenChanges) -> Option<impl Iterator<Item = &str> + use<'_>> {
        let (identity, count) = seen.0.replace((self.identity.clone(), self.count))?;
        let new = self.count.checked_sub(count).filter(|_| Arc::ptr_eq(&identity, &self.identity))?;
        let first = self.keys.len().checked_sub(usize::try_from(new).ok()?)?;
        Some(self.keys.range(first..).map(|key| &**key))
    }
}

#[cfg(test)]
#[test]
fn a_reader_gets_each_change_once_or_learns_that_it_has_missed_some() {
    let mut recent = RecentKeys::default();
    let mut seen = SeenChanges::default();
    let mut read = |recent: &RecentKeys| recent.after(&mut seen).map(String::from_iter);
    assert_eq!([read(&recent), read(&recent)], [None, Some(String::new())]);
    ["a", "b"].into_iter().for_each(|key| recent.push(key.into()));
    assert_eq!([read(&recent), read(&recent)], [Some("ab".into()), Some(String::new())]);
    for (count, is_whole) in [(KEYS_MAX, true), (KEYS_MAX + 1, false)] {
        (0..count).for_each(|_| recent.push("c".into()));
        assert_eq!(read(&recent).map(|all| all.len()), is_whole.then_some(count));
    }
    assert_eq!(read(&RecentKeys { identity: Arc::default(), ..recent }), None);
}
