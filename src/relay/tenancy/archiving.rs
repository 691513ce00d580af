//! Pure. How far a log store has fetched the activity. The rest is kept for it.

use super::ids::CustomerId;
use super::kind::Kind;
use super::record::{Key, Prefix, encode_new};
use super::transaction::Transaction;
use super::view::View;

fn progress_key() -> Key<i64> {
    Key::new(Kind::Archiving, "activity")
}

fn removed_prefix() -> Prefix<()> {
    Prefix::new(Kind::Archiving, "removed/")
}

/// Returns the time, in microseconds, up to which a store has all entries; `None` if there is no store.
pub fn fetched_until(view: &View<'_>) -> Option<i64> {
    let has_store = view.scan(&Kind::LogStore.key(""), None).next().is_some();
    has_store.then(|| view.peek(&progress_key()).ok().flatten().unwrap_or(0))
}

/// Notes that a store has all entries up to `until_us`.
pub fn note_fetched(tx: &mut Transaction<'_>, until_us: i64) {
    if fetched_until(tx).is_some_and(|known| known < until_us) {
        tx.write(progress_key().as_str(), Some(encode_new(&until_us)), None);
    }
}

/// Notes whether entries of a removed customer are left.
pub(super) fn note_removed(tx: &mut Transaction<'_>, customer: &CustomerId, has_entries: bool) {
    let key = removed_prefix().key(customer.as_str());
    match has_entries {
        true if tx.bytes(key.as_str()).is_none() => tx.write(key.as_str(), Some(b"{}".to_vec()), None),
        true => {}
        false => tx.delete(&key),
    }
}

/// Lists the removed customers of whom entries are left.
pub fn removed(view: &View<'_>) -> Vec<CustomerId> {
    view.names(&removed_prefix()).iter().filter_map(|id| CustomerId::parse(id)).collect()
}
