//! A node's trace journal: the thread that writes it, and reading beside that thread.
//!
//! A killed process loses the last `WRITE_INTERVAL` of records, and a power cut the last seconds.
//! Both leave a gap that every later statement reports.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use holdfast_base::background::IDLE_PAUSE;
use holdfast_base::clock;
use holdfast_base::config::trace::TraceSection;
use holdfast_base::sync::lock;
use holdfast_storage::Keyring;

use super::attribution::{Ownership, attribute};
use super::feed::{Feed, Part};
use super::files::{Files, JournalFile};
use super::frame::Content;
use super::newest::Newest;
use super::statement::{Coverage, Gap, GapCause, Time};
use super::tally::{Offer, Tally};
use super::tally_file::TallyFile;

/// Pause between two batches.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Number of gaps at which a search reads no further file.
const GAPS_MAX: usize = 1000;
/// The refusals get a further one of this many parts of the journal's size.
const REFUSAL_PARTS: u64 = 4;

/// The trace journal of one node.
pub struct Journal {
    feed: Arc<Feed>,
    writer: Mutex<Writer>,
    /// Waits for the next batch, because a reload must not wait for a blocked disk.
    new_retention: Mutex<Option<TraceSection>>,
    /// Held during an operator's search, so that these take one core and one file's memory in all.
    pub(super) searching: Mutex<()>,
    /// Held during a customer's search, so that no operator waits for one.
    pub customers_turn: tokio::sync::Mutex<()>,
    /// Customers' mail that is not in the replicated counts yet.
    tally: Mutex<Tally>,
    /// Locked before `tally`.
    tally_file: Mutex<TallyFile>,
    /// See [`Ownership::may_save_counts`].
    saves_counts: AtomicBool,
    /// See [`Journal::shortened_to_s`].
    shortened_to_s: AtomicU64,
}

struct Writer {
    /// The files of each part, and the buffer that alternates with the feed's.
    parts: [(Files, String); 2],
    ownership: Option<Box<dyn Ownership>>,
}

/// The bounds of a scan.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) since: Time,
    /// The newest time that is wanted.
    pub(super) until: Time,
    pub(super) deadline: Instant,
}

impl Journal {
    /// Opens the journal in `data_dir`, which the caller has locked. Files that lack the active
    /// at-rest key are encrypted with it first.
    pub fn open(data_dir: &Path, keys: Keyring, retention: TraceSection, reserve_bytes: u64) -> Journal {
        let open = |dir: &str, parts| {
            let dir = data_dir.join(dir);
            let now = clock::wall().into();
            let mut files = Files::open(dir, keys.clone(), retention.clone(), reserve_bytes, now);
            files.size_parts = parts;
            (files, String::new())
        };
        let (tally_file, tally) = TallyFile::open(&data_dir.join("trace"), keys.clone(), reserve_bytes);
        Journal {
            feed: Arc::default(),
            writer: Mutex::new(Writer {
                parts: [open("trace", 1), open("refusals", REFUSAL_PARTS)],
                ownership: None,
            }),
            new_retention: Mutex::default(),
            searching: Mutex::default(),
            customers_turn: tokio::sync::Mutex::default(),
            tally: Mutex::new(tally),
            tally_file: Mutex::new(tally_file),
            saves_counts: AtomicBool::new(false),
            shortened_to_s: AtomicU64::new(u64::MAX),
        }
    }

    /// Starts the thread that writes batches for as long as the journal exists.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(self) -> std::io::Result<Arc<Journal>> {
        let journal = Arc::new(self);
        let weak = Arc::downgrade(&journal);
        let feed = journal.feed();
        std::thread::Builder::new().name("trace".into()).spawn(move || {
            while let Some(journal) = weak.upgrade() {
                let is_busy = feed.take_request();
                journal.flush();
                journal.tally_file().save_if_due(&journal.tally);
                drop(journal);
                if is_busy { std::thread::sleep(WRITE_INTERVAL) } else { feed.wait(IDLE_PAUSE) }
            }
        })?;
        Ok(journal)
    }

    /// Returns the buffer into which the mail log copies its lines.
    pub fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }

    /// Gives all later records their owners. Blocks.
    pub fn set_ownership(&self, ownership: Box<dyn Ownership>) {
        lock(&self.writer).ownership = Some(ownership);
        self.feed.wake();
    }

    /// Changes the retention, from the next batch on.
    pub fn set_retention(&self, retention: TraceSection) {
        *lock(&self.new_retention) = Some(retention);
        self.feed.wake();
    }

    /// Returns how far back the records of messages reach, if their size limit cuts that short.
    pub fn shortened_to_s(&self) -> Option<u64> {
        Some(self.shortened_to_s.load(Ordering::Relaxed)).filter(|seconds| *seconds < u64::MAX)
    }

    /// Records which nodes have left since the last call, also across a restart. Blocks.
    pub fn note_members(&self, members: Vec<u64>) {
        lock(&self.writer).parts[Part::Messages as usize].0.note_members(members, clock::wall().into());
    }

    /// Records which clusters have left the fleet since the last call, also across a restart. Blocks.
    pub fn note_clusters(&self, clusters: Vec<u64>) {
        lock(&self.writer).parts[Part::Messages as usize].0.note_clusters(clusters, clock::wall().into());
    }

    /// Writes the waiting lines. Blocks.
    pub fn flush(&self) {
        let Writer { parts, ownership } = &mut *lock(&self.writer);
        let now = clock::wall().into();
        let retention = lock(&self.new_retention).take();
        let mut ownership = ownership.as_mut().and_then(|it| it.begin_batch().then_some(it));
        for (part, (files, records)) in Part::ALL.into_iter().zip(&mut *parts) {
            if let Some(from) = self.feed.take(part, records) {
                files.note_gap(Gap { from, to: now, cause: GapCause::Overload });
            }
            let mut newest = None;
            if let Some(ownership) = ownership.as_mut().filter(|_| !records.is_empty()) {
                self.saves_counts.fetch_or(ownership.may_save_counts(), Ordering::Relaxed);
                let (attributed, bounds) = attribute(records, &***ownership, &mut lock(&self.tally));
                *records = attributed;
                newest = Some(bounds);
            }
            retention.iter().for_each(|new| files.retention = new.clone());
            files.append_bounded(records, newest, now);
            self.feed.finish(part, records, files.failure.take().map_or(Ok(()), Err));
        }
        let reach_ms = parts[Part::Messages as usize].0.shortened_to_ms(now);
        self.shortened_to_s.store(reach_ms.map_or(u64::MAX, |ms| ms / 1000), Ordering::Relaxed);
    }

    /// Writes and syncs the waiting lines before an orderly exit.
    pub fn close(&self) {
        self.flush();
        lock(&self.writer).parts.iter_mut().for_each(|(files, _)| files.close(clock::wall().into()));
        let mut file = self.tally_file();
        file.reserve_bytes = 0;
        file.save(&self.tally);
    }

    fn tally_file(&self) -> MutexGuard<'_, TallyFile> {
        let mut file = lock(&self.tally_file);
        file.is_in_use |= self.saves_counts.load(Ordering::Relaxed);
        file
    }

    /// Returns the counts that this node offers, given the last stored serial of each node. Blocks.
    pub fn offer_counts(&self, stored: &[u64]) -> Option<Offer> {
        let mut file = self.tally_file();
        let serial = u64::from(clock::random()) << 32 | u64::from(clock::random());
        let are_new = lock(&self.tally).advance(stored, serial);
        if are_new {
            file.save(&self.tally);
        }
        lock(&self.tally).offer().filter(|_| !file.is_outdated)
    }

    /// True if one of `domains` may have received mail here since then that the replicated counts lack. Blocks.
    pub fn may_have_received(&self, domains: &[String], since_unix_s: u64) -> bool {
        self.flush();
        // A crash loses the newest counts.
        let crashed_before = lock(&self.writer).parts[Part::Messages as usize].0.crashed_before;
        crashed_before.is_some_and(|it| it.0 / 1000 >= since_unix_s)
            || lock(&self.tally).has_received(domains)
    }

    /// Returns a part's files as they are now, and their keys. Blocks.
    pub(super) fn files(&self, part: Part) -> (Vec<JournalFile>, Keyring) {
        let files = &lock(&self.writer).parts[part as usize].0;
        (files.list.iter().cloned().collect(), files.keys.clone())
    }

    /// Passes the batches that may have records within `window` to `each`, newest first, each with
    /// the time of its writing. Leaves out the files whose mail `is_too_old`. Blocks while it reads.
    pub(super) fn scan(
        &self,
        part: Part,
        Window { since, until, deadline }: Window,
        is_too_old: &dyn Fn(Newest) -> bool,
        each: &mut dyn FnMut(Time, &str) -> ControlFlow<()>,
    ) -> Coverage {
        self.flush();
        let now = clock::wall().into();
        let (list, keys, horizon, mut gaps) = match &lock(&self.writer).parts[part as usize].0 {
            files if !files.is_on() => return Coverage::default(),
            files => {
                (files.list.clone(), files.keys.clone(), files.horizon(now), files.unwritten_gaps.clone())
            }
        };
        let from = list.iter().map(|file| file.begun).min().unwrap_or(now).max(horizon);
        let since = since.max(horizon);
        'files: for (at, file) in list.iter().enumerate().rev() {
            let next = list.get(at + 1);
            let to = next.map_or(now, |next| next.begun).max(file.written);
            if to < since || file.begun > until {
                continue;
            }
            if clock::now() > deadline || gaps.len() >= GAPS_MAX {
                gaps.push(Gap { from, to, cause: GapCause::NotSearched });
                break;
            }
            if next.is_some_and(|next| next.number != file.number + 1) {
                gaps.push(Gap { from: file.written, to, cause: GapCause::Damage });
            }
            if file.newest.is_some_and(is_too_old) {
                continue;
            }
            let unreadable = |_| vec![Content::Gap(Gap { from: file.begun, to, cause: GapCause::Damage })];
            for content in file.read(&keys, to).unwrap_or_else(unreadable).iter().rev() {
                match content {
                    Content::Gap(gap) => gaps.push(*gap),
                    Content::Records(time, batch) if *time >= since && each(*time, batch).is_break() => {
                        break 'files;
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
pub(super) fn joined(mut gaps: Vec<Gap>) -> Vec<Gap> {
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
