//! Implements openraft's log storage. Only `save_vote` waits for durability. Appends report through
//! their callback; truncations and purges are queued in order.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Mutex};

use holdfast_storage::limits::WRITER_QUEUE_MAX;
use holdfast_storage::{Log, LogIndex};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use tokio::sync::{Semaphore, oneshot};

use crate::history::lineage::History;
use crate::history::random::new_mark;
use crate::limits::APPEND_BYTES_MAX;
use crate::raft::codec::{entry_from_stored, entry_to_stored, mark_of};
use crate::raft::types::{
    Entry, LogId, Proposal, TypeConfig, Vote, log_id, position, raft_vote, stored_vote,
};
use crate::sync::lock;

/// Appends that may wait for the disk. The next one yields, because a full writer queue would block
/// the consensus thread. The rest of that queue is for votes, checkpoints, bodies and erasure.
const PENDING_APPENDS_MAX: usize = WRITER_QUEUE_MAX * 3 / 4;

/// A node's log as openraft wants it. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) log: Arc<Log>,
    history: Arc<Mutex<History>>,
    append_slots: Arc<Semaphore>,
}

impl LogStore {
    pub(crate) fn new(log: Arc<Log>, history: Arc<Mutex<History>>) -> LogStore {
        LogStore { log, history, append_slots: Arc::new(Semaphore::new(PENDING_APPENDS_MAX)) }
    }

    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, io::Error> {
        let entries = self.log.entries(start..end, bytes_max).map_err(io::Error::other)?;
        entries.into_iter().map(|entry| entry_from_stored(entry).map_err(io::Error::other)).collect()
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(i) => i + 1,
        Bound::Excluded(i) => *i,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let Range { start, end } = half_open(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.vote().map(|vote| raft_vote(&vote)))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        // A follower waits for a body that is being mended; to fail would end this node.
        // `raft/assumptions.rs` checks that openraft tolerates an empty result.
        let entries = self.log.intact_entries(start..end, APPEND_BYTES_MAX).map_err(io::Error::other)?;
        // Nobody needed them when they were given up, but a stream to a follower may not know yet that it has ended. What is left would
        // go out as what follows the entry before them.
        if entries.first().is_some_and(|first| first.at.index.0 != start) {
            return Ok(Vec::new());
        }
        entries.into_iter().map(|entry| entry_from_stored(entry).map_err(io::Error::other)).collect()
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl futures_util::Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let Range { start, end } = half_open(&range);
        let store = self.clone();
        let first: std::collections::VecDeque<Entry> = Default::default();
        // Read in pieces, so that applying a long stretch holds a piece of it in memory.
        futures_util::stream::unfold((store, start, first), move |(store, at, mut ready)| async move {
            if ready.is_empty() {
                if at >= end {
                    return None;
                }
                match store.read(at, end, APPEND_BYTES_MAX) {
                    Ok(entries) => ready.extend(entries),
                    Err(e) => return Some((Err(e), (store, end, ready))),
                }
                if ready.is_empty() && store.log.floor().is_some_and(|floor| at <= floor.index.0) {
                    let gone = io::Error::other(format!("entry {at} is due, and was given up"));
                    return Some((Err(gone), (store, end, ready)));
                }
            }
            let entry = ready.pop_front()?;
            let index = entry.log_id.index();
            // What is applied is each entry in its turn: a node that misses one ends, and does not go on with a state of its own.
            if index != at {
                let gap = io::Error::other(format!("entry {index} comes where entry {at} is due"));
                return Some((Err(gap), (store, end, Default::default())));
            }
            Some((Ok(entry), (store, index + 1, ready)))
        })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(LogState {
            last_purged_log_id: self.log.floor().map(log_id),
            last_log_id: self.log.last().map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (tell, told) = oneshot::channel();
        self.log.save_vote(stored_vote(vote), Box::new(move |result| drop(tell.send(result))));
        match told.await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Err(io::Error::other("the log has closed")),
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.log.save_committed(position(&committed));
            lock(&self.history).commit(position(&committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.committed().map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let slot = self.append_slots.clone().acquire_owned().await.map_err(io::Error::other)?;
        let mut history = lock(&self.history);
        let store = |mut entry: Entry| {
            // Only a new leader appends a blank entry after a mark. It sends and applies what is stored.
            if matches!(entry.payload, EntryPayload::Blank) && history.has_marks() {
                entry.payload = EntryPayload::Normal(Proposal::of_mark(new_mark()));
            }
            let stored = entry_to_stored(entry);
            history.append(stored.at, &stored.head, mark_of(&stored.head)).map_err(io::Error::other)?;
            Ok(stored)
        };
        let entries = entries.into_iter().map(store).collect::<io::Result<_>>()?;
        drop(history);
        let done = Box::new(move |result: Result<(), holdfast_storage::StoreFailed>| {
            drop(slot);
            callback.io_completed(result.map_err(io::Error::other));
        });
        self.log.append(entries, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = LogIndex(last.map_or(0, |id| id.index() + 1));
        if let Some(committed) = self.log.committed().filter(|committed| committed.index >= from) {
            return Err(io::Error::other(format!("entry {committed} is committed, and is not given up")));
        }
        self.log.truncate_from(from);
        lock(&self.history).truncate_from(from);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.log.purge(position(&upto));
        lock(&self.history).purge(position(&upto).index);
        Ok(())
    }
}
