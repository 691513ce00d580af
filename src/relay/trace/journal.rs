//! A node's trace journal: the thread that writes it, and reading beside that thread.
//!
//! A killed process loses the last `WRITE_INTERVAL` of records, and a power cut the last seconds.
//! Both leave a gap that every later statement reports.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_storage::Keyring;

use super::feed::Feed;
use super::files::Files;
use super::frame::Content;
use super::statement::{Coverage, Gap, GapCause, Time};
use crate::clock;
use crate::config::trace::TraceSection;
use crate::mail_event::Record;
use crate::sync::lock;

/// Pause between two batches.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Longest search. It ends before the operator's command gives up on the node.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(40);
/// Number of gaps at which a search reads no further file.
const GAPS_MAX: usize = 1000;

/// The trace journal of one node.
pub struct Journal {
    feed: Arc<Feed>,
    /// The files, and the buffer that alternates with the feed's.
    writer: Mutex<(Files, String)>,
    /// Waits for the next batch, because a reload must not wait for a blocked disk.
    new_retention: Mutex<Option<TraceSection>>,
    /// Held during a search, so that searches take one core and one file's memory in all.
    searching: Mutex<()>,
}

impl Journal {
    /// Opens the journal in `data_dir`, which the caller has locked. Files that lack the active
    /// at-rest key are encrypted with it first.
    pub fn open(data_dir: &Path, keys: Keyring, retention: TraceSection, reserve_bytes: u64) -> Journal {
        let files = Files::open(data_dir.join("trace"), keys, retention, reserve_bytes, clock::wall().into());
        Journal {
            feed: Arc::default(),
            writer: Mutex::new((files, String::new())),
            new_retention: Mutex::default(),
            searching: Mutex::default(),
        }
    }

    /// Starts the thread that writes batches for as long as the journal exists.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(self) -> std::io::Result<Arc<Journal>> {
        let journal = Arc::new(self);
        let weak = Arc::downgrade(&journal);
        std::thread::Builder::new().name("trace".into()).spawn(move || {
            while weak.upgrade().inspect(|journal| journal.flush()).is_some() {
                std::thread::sleep(WRITE_INTERVAL);
            }
        })?;
        Ok(journal)
    }

    /// Returns the buffer into which the mail log copies its lines.
    pub fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }

    /// Changes the retention, from the next batch on.
    pub fn set_retention(&self, retention: TraceSection) {
        *lock(&self.new_retention) = Some(retention);
    }

    /// Records which nodes have left since the last call, also across a restart. Blocks.
    pub fn note_members(&self, members: Vec<u64>) {
        lock(&self.writer).0.note_members(members, clock::wall().into());
    }

    /// Records which clusters have left the fleet since the last call, also across a restart. Blocks.
    pub fn note_clusters(&self, clusters: Vec<u64>) {
        lock(&self.writer).0.note_clusters(clusters, clock::wall().into());
    }

    /// Writes the waiting lines.
    pub(super) fn flush(&self) {
        let (files, records) = &mut *lock(&self.writer);
        let now = clock::wall().into();
        if let Some(from) = self.feed.take(records) {
            files.note_gap(Gap { from, to: now, cause: GapCause::Overload });
        }
        if let Some(retention) = lock(&self.new_retention).take() {
            files.retention = retention;
        }
        files.append(records, now);
        self.feed.finish(records, files.failure.take().map_or(Ok(()), Err));
    }

    /// Writes and syncs the waiting lines before an orderly exit.
    pub fn close(&self) {
        self.flush();
        lock(&self.writer).0.close(clock::wall().into());
    }

    /// Passes each record from `since` on to `each`, newest first. Skips the batches that
    /// `may_match` rejects. Blocks while it reads.
    pub(super) fn scan(
        &self,
        since: Time,
        may_match: &dyn Fn(&str) -> bool,
        each: &mut dyn FnMut(Record<'_>),
    ) -> Coverage {
        let deadline = clock::after(SEARCH_TIMEOUT);
        let _searching = lock(&self.searching);
        self.flush();
        let now = clock::wall().into();
        let (list, keys, horizon, mut gaps) = match &lock(&self.writer).0 {
            files if !files.is_on() => return Coverage::default(),
            files => {
                (files.list.clone(), files.keys.clone(), files.horizon(now), files.unwritten_gaps.clone())
            }
        };
        let from = list.iter().map(|file| file.begun).min().unwrap_or(now).max(horizon);
        let since = since.max(horizon);
        for (at, file) in list.iter().enumerate().rev() {
            let next = list.get(at + 1);
            let to = next.map_or(now, |next| next.begun).max(file.written);
            if to < since {
                continue;
            }
            if clock::now() > deadline || gaps.len() >= GAPS_MAX {
                gaps.push(Gap { from, to, cause: GapCause::NotSearched });
                break;
            }
            if next.is_some_and(|next| next.number != file.number + 1) {
                gaps.push(Gap { from: file.written, to, cause: GapCause::Damage });
            }
            let unreadable = |_| vec![Content::Gap(Gap { from: file.begun, to, cause: GapCause::Damage })];
            for content in file.read(&keys, to).unwrap_or_else(unreadable).iter().rev() {
                match content {
                    Content::Gap(gap) => gaps.push(*gap),
                    Content::Records(_, batch) if may_match(batch) => {
                        Record::last_first(batch)
                            .filter(|record| record.unix_ms >= since.0)
                            .for_each(&mut *each);
                    }
                    Content::Records(..) => {}
                }
            }
        }
        gaps.retain(|gap| gap.to >= since);
        Coverage { from: Some(from), gaps: joined(gaps) }
    }
}

/// Sorts gaps, and joins those of one cause that touch.
fn joined(mut gaps: Vec<Gap>) -> Vec<Gap> {
    gaps.sort_by_key(|gap| gap.from);
    gaps.dedup_by(|later, earlier| {
        let touches = later.cause == earlier.cause && later.from <= earlier.to;
        if touches {
            earlier.to = earlier.to.max(later.to);
        }
        touches
    });
    gaps
}
