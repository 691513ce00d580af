//! The on-disk index: rows of messages older than the young horizon, in key order.
//!
//! The index is only a cache. The log knows each row's location and CRC, and serves the row if the
//! index's copy differs. A stale, corrupt, foreign, missing or panicking index therefore costs time
//! but never a row.
//!
//! The index may block, so its own thread opens, reconciles and writes it, off the accept path.
//! Only scans read it ([`Rows::read`]), holding no lock while they wait. Single rows come from the
//! log ([`Rows::get`]). New rows are added when the log is not busy.
//!
//! A crash may leave the index outdated or unopenable. It is then updated, or set aside and rebuilt
//! from the log.
//!
//! | file | content |
//! | --- | --- |
//! | `sled` | the index on disk |
//! | `encrypted` | a wrapper that encrypts rows |
//! | `sim` | an in-memory index with injected faults (feature `sim`) |
//!
//! It is named `index`, or with encryption `index-key-` and the key's id, and gets the suffix
//! `.aside` when it fails. An operator may delete it while the node is stopped. The `summary-`
//! files are caches too: without them, the next start reads and verifies the whole log.

mod encrypted;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod sled;

pub use encrypted::EncryptedIndexStore;

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use crate::clock;
use crate::error::ReadError;
use crate::limits::{INDEX_BATCH_ROWS, INDEX_EVENTS_MAX, INDEX_ROWS_MAX};
use crate::log::Log;
use crate::log::record_io::row_crc;
use crate::threading::plain::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use crate::threading::plain::{sleep, thread};

/// What went wrong in an index, in its own words. It is set aside then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct IndexFailed(pub String);

/// An open index. Nothing that it says is believed unseen, and every call may block.
pub trait Index: Send + Sync {
    /// The row of a key.
    fn get(&self, key: u128) -> Result<Option<Bytes>, IndexFailed>;
    /// Up to `max` rows above `after`, in rising order of their keys.
    fn range(&self, after: Option<u128>, max: usize) -> Result<Vec<(u128, Bytes)>, IndexFailed>;
    /// Puts and removes rows.
    fn write(&self, puts: &[(u128, Bytes)], removes: &[u128]) -> Result<(), IndexFailed>;
}

/// Where an index stands.
pub trait IndexStore: Send + 'static {
    /// Opens the index, or an empty one if there is none.
    fn open(&self) -> Result<Arc<dyn Index>, IndexFailed>;
    /// Moves what is there aside, so that the next [`IndexStore::open`] finds nothing.
    fn set_aside(&self) -> std::io::Result<()>;
    /// Removes what is there and what was moved aside: there is no room for it.
    fn discard(&self) -> std::io::Result<()>;
}

/// How the index is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexState {
    /// Being opened, or being compared with the log.
    Rebuilding,
    /// It agrees with the log as far as it was told.
    Ready,
    /// It failed, has no room, or would have too many rows. A new one is tried soon.
    Aside,
}

/// Events that wake the index thread.
enum IndexEvent {
    /// Rows that outlived the young horizon.
    Spilled(Vec<u128>),
    /// Rows that are gone.
    Gone(Vec<u128>),
    /// The index failed, or is behind: the flags tell.
    Look,
}

struct SharedIndex {
    log: Arc<Log>,
    index: Mutex<Option<Arc<dyn Index>>>,
    state: Mutex<IndexState>,
    /// How the index failed while it was read.
    failed: Mutex<Option<IndexFailed>>,
    /// Set when events were dropped or much has changed: the whole index must be reconciled.
    behind: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The rows of the newest complete checkpoint.
pub struct Rows {
    shared: Arc<SharedIndex>,
    events: Option<SyncSender<IndexEvent>>,
    maintainer: Option<thread::JoinHandle<()>>,
}

impl Drop for Rows {
    fn drop(&mut self) {
        self.events = None;
        if self.maintainer.take().is_some_and(|maintainer| maintainer.join().is_err()) {
            tracing::error!("the index's thread panicked");
        }
    }
}

impl Rows {
    /// Rows of `log`, with an index if there is a place for one. It is opened by a thread of its own, which ends when this does.
    /// While less than `reserve_bytes` is free on the disk there is no index: the room is the log's.
    pub fn new(log: Arc<Log>, store: Option<Box<dyn IndexStore>>, reserve_bytes: u64) -> Rows {
        let shared = Arc::new(SharedIndex {
            log,
            index: Mutex::new(None),
            state: Mutex::new(if store.is_some() { IndexState::Rebuilding } else { IndexState::Aside }),
            failed: Mutex::new(None),
            behind: AtomicBool::new(false),
        });
        let (events, receiver) = sync_channel(INDEX_EVENTS_MAX);
        let mut maintainer = None;
        if let Some(store) = store {
            let run = IndexMaintainer { shared: shared.clone(), store, reserve_bytes };
            match thread::Builder::new().name("index".into()).spawn(move || run.run(receiver)) {
                Ok(started) => maintainer = Some(started),
                Err(e) => {
                    tracing::error!(error = %e, "no index: its thread did not start; rows are read from the log");
                    *lock(&shared.state) = IndexState::Aside;
                }
            }
        }
        Rows { shared, events: Some(events), maintainer }
    }

    fn notify(&self, event: IndexEvent) {
        if let Some(sender) = &self.events
            && sender.try_send(event).is_err()
        {
            self.shared.behind.store(true, Ordering::SeqCst);
            // The thread may have emptied its queue meanwhile, and would sleep past the flag.
            drop(sender.try_send(IndexEvent::Look));
        }
    }

    /// How the index is doing.
    pub fn index_state(&self) -> IndexState {
        *lock(&self.shared.state)
    }

    /// Whether there is a row for `key`.
    pub fn contains(&self, key: u128) -> bool {
        self.shared.log.row_crc(key).is_some()
    }

    /// Up to `max` keys of rows above `after`, in rising order.
    pub fn keys(&self, after: Option<u128>, max: usize) -> Vec<u128> {
        self.shared.log.row_keys(after, max).into_iter().map(|(key, _)| key).collect()
    }

    /// Counts the rows whose keys are below `key`.
    pub fn count_below(&self, key: u128) -> usize {
        self.shared.log.rows_below(key)
    }

    /// The row of `key`, from the log: one read of a place that is known.
    ///
    /// # Errors
    /// If the log cannot tell it; the log has stopped then, and the node must end.
    pub fn get(&self, key: u128) -> Result<Option<Bytes>, ReadError> {
        let read = self.shared.log.row(key);
        if let Err(error) = &read {
            self.shared.log.fail_reading(error);
        }
        read
    }

    /// The rows of keys in rising order, as far as they still exist: from the index where it agrees with the log, else from the log.
    /// May block: hold nothing meanwhile that others wait for.
    ///
    /// # Errors
    /// As [`Rows::get`].
    pub fn read(&self, keys: &[u128]) -> Result<Vec<(u128, Bytes)>, ReadError> {
        if lock(&self.shared.index).is_none() {
            return self.shared.log.rows(keys).inspect_err(|error| self.shared.log.fail_reading(error));
        }
        let mut rows = Vec::with_capacity(keys.len());
        for key in keys {
            let row = match self.indexed(*key) {
                Some(row) => Some(row),
                None => self.get(*key)?,
            };
            rows.extend(row.map(|row| (*key, row)));
        }
        Ok(rows)
    }

    fn indexed(&self, key: u128) -> Option<Bytes> {
        let index = lock(&self.shared.index).clone()?;
        let crc = self.shared.log.row_crc(key)?;
        match guarded(|| index.get(key)) {
            Ok(row) => row.filter(|row| row_crc(key, row) == crc),
            Err(failed) => {
                drop(lock(&self.shared.index).take());
                *lock(&self.shared.failed) = Some(failed);
                self.notify(IndexEvent::Look);
                None
            }
        }
    }

    /// These rows left memory: they are put into the index.
    pub fn spilled(&self, keys: Vec<u128>) {
        if !keys.is_empty() {
            self.notify(IndexEvent::Spilled(keys));
        }
    }

    /// These rows are no longer part of the state.
    pub fn gone(&self, keys: Vec<u128>) {
        if !keys.is_empty() {
            self.notify(IndexEvent::Gone(keys));
        }
    }

    /// Everything may have changed: another node's state was installed.
    pub fn replaced(&self) {
        self.shared.behind.store(true, Ordering::Relaxed);
        self.notify(IndexEvent::Look);
    }
}

/// Calls into the index, which may panic on what it finds in its files.
fn guarded<T>(call: impl FnOnce() -> Result<T, IndexFailed>) -> Result<T, IndexFailed> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
        Err(IndexFailed(format!("it panicked: {text}")))
    })
}

/// Pause before a rebuild if the previous rebuild failed quickly.
const REBUILD_PAUSE: Duration = Duration::from_secs(30);
/// Interval at which rows that wait for a busy log are tried again.
const BUSY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Why an index is given up.
enum IndexAbandoned {
    Failed(IndexFailed),
    NoRoom,
    TooManyRows,
}

impl From<IndexFailed> for IndexAbandoned {
    fn from(failed: IndexFailed) -> IndexAbandoned {
        IndexAbandoned::Failed(failed)
    }
}

/// The thread that opens, compares and writes the index.
struct IndexMaintainer {
    shared: Arc<SharedIndex>,
    store: Box<dyn IndexStore>,
    reserve_bytes: u64,
}

impl IndexMaintainer {
    fn run(self, events: Receiver<IndexEvent>) {
        let mut failed_at = None;
        loop {
            *lock(&self.shared.state) = IndexState::Rebuilding;
            let served = self.open_and_serve(&events);
            drop(lock(&self.shared.index).take());
            let Err(why) = served else { return };
            *lock(&self.shared.state) = IndexState::Aside;
            let moved = match &why {
                IndexAbandoned::Failed(why) => {
                    tracing::warn!(%why, "the index was set aside; rows are read from the log until it is folded again");
                    self.store.set_aside()
                }
                IndexAbandoned::NoRoom => {
                    tracing::warn!("no room for the index; rows are read from the log");
                    self.store.discard()
                }
                IndexAbandoned::TooManyRows => self.store.discard(),
            };
            if let Err(e) = moved {
                tracing::warn!(error = %e, "the index could not be moved");
            }
            let now = clock::now();
            let before = failed_at.replace(now);
            if matches!(why, IndexAbandoned::Failed(_))
                && before.is_none_or(|before| now >= before + REBUILD_PAUSE)
            {
                continue;
            }
            // What comes meanwhile is found by comparing.
            let until = now + REBUILD_PAUSE;
            loop {
                match events.recv_timeout(until.saturating_duration_since(clock::now())) {
                    Ok(_) => {}
                    Err(RecvTimeoutError::Timeout) => break,
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        }
    }

    fn open_and_serve(&self, events: &Receiver<IndexEvent>) -> Result<(), IndexAbandoned> {
        self.room()?;
        let index = guarded(|| self.store.open())?;
        let served = self.serve(&index, events);
        drop(lock(&self.shared.index).take());
        // Whoever still reads lets go first: closing an index may block, and does so here.
        for _ in 0..1000 {
            if Arc::strong_count(&index) == 1 {
                break;
            }
            sleep(Duration::from_millis(10));
        }
        served
    }

    fn room(&self) -> Result<(), IndexAbandoned> {
        if self.shared.log.rows_below(u128::MAX) > INDEX_ROWS_MAX {
            return Err(IndexAbandoned::TooManyRows);
        }
        let enough = self.shared.log.free_bytes() >= self.reserve_bytes;
        if enough { Ok(()) } else { Err(IndexAbandoned::NoRoom) }
    }

    /// Keeps an index until nobody needs it any more or it fails.
    fn serve(&self, index: &Arc<dyn Index>, events: &Receiver<IndexEvent>) -> Result<(), IndexAbandoned> {
        self.compare(&**index)?;
        *lock(&self.shared.failed) = None;
        *lock(&self.shared.index) = Some(index.clone());
        *lock(&self.shared.state) = IndexState::Ready;
        let mut spilled = VecDeque::new();
        loop {
            let event = if spilled.is_empty() && !self.shared.behind.load(Ordering::SeqCst) {
                events.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                events.recv_timeout(BUSY_RETRY_INTERVAL)
            };
            match event {
                Ok(IndexEvent::Spilled(keys)) => spilled.extend(keys),
                Ok(IndexEvent::Gone(keys)) => {
                    for keys in keys.chunks(INDEX_BATCH_ROWS) {
                        guarded(|| index.write(&[], keys))?;
                    }
                }
                Ok(IndexEvent::Look) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            self.put_spilled(&**index, &mut spilled)?;
            if let Some(failed) = lock(&self.shared.failed).take() {
                return Err(failed.into());
            }
            if self.shared.behind.swap(false, Ordering::SeqCst) {
                self.compare(&**index)?;
            }
        }
    }

    /// Puts the `spilled` rows. While the log is busy, as many as an index may hold wait.
    fn put_spilled(&self, index: &dyn Index, spilled: &mut VecDeque<u128>) -> Result<(), IndexAbandoned> {
        while spilled.len() > if self.shared.log.is_busy() { INDEX_ROWS_MAX } else { 0 } {
            let keys = Vec::from_iter(spilled.drain(..spilled.len().min(INDEX_BATCH_ROWS)));
            self.put(index, &keys, &[])?;
        }
        Ok(())
    }

    /// Puts rows as the log has them now.
    fn put(&self, index: &dyn Index, keys: &[u128], removes: &[u128]) -> Result<(), IndexAbandoned> {
        self.room()?;
        let mut puts = Vec::with_capacity(keys.len());
        for key in keys {
            match self.shared.log.row(*key) {
                Ok(row) => puts.extend(row.map(|row| (*key, row))),
                // Whoever needs it will read it from the log, and stop the node if it cannot.
                Err(e) => tracing::error!(error = %e, "a row cannot be read"),
            }
        }
        Ok(guarded(|| index.write(&puts, removes))?)
    }

    /// Brings the index up to the log: both are walked in the order of their keys.
    fn compare(&self, index: &dyn Index) -> Result<(), IndexAbandoned> {
        let mut after = None;
        let mut put = 0;
        let mut removed = 0;
        loop {
            let theirs = guarded(|| index.range(after, INDEX_BATCH_ROWS))?;
            let rising = theirs.windows(2).all(|pair| pair[0].0 < pair[1].0);
            if !rising || theirs.first().is_some_and(|(key, _)| after.is_some_and(|after| *key <= after)) {
                return Err(IndexFailed("its keys are not in order".into()).into());
            }
            let ours = self.shared.log.row_keys(after, INDEX_BATCH_ROWS);
            // As far as both lists reach.
            let end = |full: bool, last: Option<u128>| if full { last } else { None };
            let ends = [
                end(theirs.len() >= INDEX_BATCH_ROWS, theirs.last().map(|(key, _)| *key)),
                end(ours.len() >= INDEX_BATCH_ROWS, ours.last().map(|(key, _)| *key)),
            ];
            let upto = ends.into_iter().flatten().min();
            let reached = |key: u128| upto.is_none_or(|upto| key <= upto);
            let theirs: BTreeMap<u128, u32> = theirs
                .into_iter()
                .filter(|(key, _)| reached(*key))
                .map(|(key, row)| (key, row_crc(key, &row)))
                .collect();
            let ours: BTreeMap<u128, u32> = ours.into_iter().filter(|(key, _)| reached(*key)).collect();
            let lacking: Vec<u128> =
                ours.iter().filter(|(key, crc)| theirs.get(key) != Some(crc)).map(|(key, _)| *key).collect();
            let extra: Vec<u128> = theirs.keys().filter(|key| !ours.contains_key(key)).copied().collect();
            if !lacking.is_empty() || !extra.is_empty() {
                self.put(index, &lacking, &extra)?;
            }
            put += lacking.len();
            removed += extra.len();
            match upto {
                Some(upto) => after = Some(upto),
                None => break,
            }
        }
        tracing::info!(put, removed, "the index agrees with the log");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::sim::SimIndexStore;
    use super::*;
    use crate::disk::sim::SimDisk;
    use crate::log::load::WriteLoad;
    use crate::log::open_for_test;
    use crate::{Checkpoint, LogPosition};

    #[test]
    fn new_rows_wait_while_the_log_is_busy_but_only_so_many() {
        let log = Arc::new(open_for_test(&SimDisk::new(1)));
        let store = SimIndexStore::default();
        let (tell, told) = std::sync::mpsc::channel();
        let last = INDEX_ROWS_MAX as u128;
        let rows = vec![(0, b"first".to_vec()), (last, b"last".to_vec())];
        let checkpoint = Checkpoint { applied: LogPosition::default(), rows, gone: vec![], tables: vec![] };
        log.checkpoint(checkpoint, Box::new(move |done| drop(tell.send(done))));
        told.recv().unwrap().unwrap();
        let shared = Rows::new(log.clone(), None, 0).shared.clone();
        let index = store.open().unwrap();
        let maintainer = IndexMaintainer { shared, store: Box::new(store.clone()), reserve_bytes: 0 };
        let mut spilled = VecDeque::new();
        let mut indexed_after = |keys: std::ops::Range<u128>| {
            spilled.extend(keys);
            assert!(maintainer.put_spilled(&*index, &mut spilled).is_ok());
            store.keys()
        };
        log.set_load(WriteLoad::heavy(clock::now()));
        assert_eq!(indexed_after(0..last), []);
        assert_eq!(indexed_after(last..last + 1), [0]);
        log.set_load(WriteLoad::default());
        assert_eq!(indexed_after(0..0), [0, last]);
    }
}
