//! Pure. How far the log stores have fetched the activity. The rest is kept for them.
//!
//! While a store of the primary is down, up to 5,000 further entries of each kind are kept beyond a
//! customer's usual limits, as long as the history is less than 80 % full. If entries are dropped
//! before every store has them, an entry of the activity says so.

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

/// Returns the time, in microseconds, up to which the primary's stores have all entries; `None` if there is no store.
pub fn fetched_until(view: &View<'_>) -> Option<i64> {
    let has_store = view.scan(&Kind::LogStore.key(""), None).next().is_some();
    has_store.then(|| view.peek(&progress_key()).ok().flatten().unwrap_or(0))
}

fn store_key(store: &str) -> Key<i64> {
    Key::new(Kind::Archiving, &format!("store/{store}"))
}

/// Notes that `store` has all entries up to `until_us`. They wait until the `others` have them too.
pub fn note_fetched(tx: &mut Transaction<'_>, store: &str, until_us: i64, others: &[String]) {
    let Some(known) = fetched_until(tx) else { return };
    let of = |tx: &Transaction<'_>, name: &str| tx.peek(&store_key(name)).ok().flatten().unwrap_or(known);
    if !others.is_empty() && of(tx, store) < until_us {
        tx.write(store_key(store).as_str(), Some(encode_new(&until_us)), None);
    }
    let of_all = others.iter().map(|name| of(tx, name)).fold(until_us, i64::min);
    if known < of_all {
        tx.write(progress_key().as_str(), Some(encode_new(&of_all)), None);
    }
}

/// Deletes the progress of a store that is gone.
pub fn forget(tx: &mut Transaction<'_>, store: &str) {
    tx.delete(&store_key(store));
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
