//! The journal's directory: appending, retention, gaps and key changes.
//!
//! Files are named `NUMBER-MILLISECONDS.journal`, after their order and their beginning. Each start
//! begins a new file, so a file has one key and nothing follows a torn write. An orderly stop
//! leaves the empty file `closed`; a start that does not find it records a gap.
//!
//! Messages are in the folder `trace` of the data directory, and refusals in `refusals`, which
//! takes a further quarter of `max_bytes`. Only the node's user can read them. With one recipient,
//! one attempt and arrivals spread over three nodes, a message takes about 780 bytes on the leader
//! and 280 on a follower.
//!
//! Records older than `keep` are hidden at once, but stay up to a sixteenth of `keep` longer, until
//! their file is deleted. It is not overwritten. Age goes by the wall clock, so a clock that is set
//! far ahead deletes the journal. Below 1.25 times `[storage] reserve_bytes` of free space, writing
//! stops and a gap is recorded.
//!
//! At its first start with a new at-rest key, a node rewrites the journal before it joins the
//! cluster. A version without traces neither writes nor expires these files, and records no gap, so
//! whoever downgrades to one deletes both folders.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the journal's files")]

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use holdfast_base::config::trace::TraceSection;
use holdfast_storage::Keyring;

use super::frame::{self, Codec, Content};
use super::newest::Newest;
use super::statement::{Gap, GapCause, Time};
use crate::mail_event::record_end;

const CLOSED: &str = "closed";
/// Holds the time of the last start that followed a crash, in Unix milliseconds.
const CRASHED: &str = "crashed";
/// The file with the ids of the members last seen. It reveals removals across a restart.
const MEMBERS: &str = "members";
/// The same for the numbers of the fleet's clusters.
const CLUSTERS: &str = "clusters";
/// The name of a file while it is encrypted with a new key.
const REWRITING: &str = "rewriting";
/// Size at which a new file begins. A search holds one file in memory.
const FILE_BYTES: u64 = 4 << 20;
/// Size at which a batch continues in another frame. Damage costs whole frames.
const FRAME_BYTES: usize = 64 << 10;
/// Retention removes whole files, so a file takes at most one of this many parts of age and size.
const RETENTION_PARTS: u64 = 16;
/// The journal takes at most one of this many parts of its file system.
const DISK_PARTS: u64 = 10;
/// Longest time that written records stay unsynced.
const SYNC_INTERVAL_MS: u64 = 5000;

/// A file of the journal.
#[derive(Clone, Debug)]
pub(super) struct JournalFile {
    pub(super) path: PathBuf,
    pub(super) number: u64,
    pub(super) begun: Time,
    pub(super) written: Time,
    pub(super) bytes: u64,
    /// `None` if that is unknown, or if the file records a gap, which every search must report.
    pub(super) newest: Option<Newest>,
}

impl JournalFile {
    fn at(path: PathBuf) -> Option<JournalFile> {
        let (number, begun) = path.file_name()?.to_str()?.strip_suffix(".journal")?.split_once('-')?;
        let number = u64::from(number.parse::<u32>().ok()?);
        let begun = Time(begun.parse().ok()?);
        let metadata = path.symlink_metadata().ok().filter(fs::Metadata::is_file)?;
        let written = begun.max(DateTime::<Utc>::from(metadata.modified().ok()?).into());
        Some(JournalFile { path, number, begun, written, bytes: metadata.len(), newest: None })
    }

    /// Reads the file as far as it was written when this value was taken. `end` dates a torn tail.
    pub(super) fn read(&self, keys: &Keyring, end: Time) -> io::Result<Vec<Content>> {
        let mut bytes = vec![0; self.bytes.min(2 * FILE_BYTES) as usize];
        File::open(&self.path)?.read_exact(&mut bytes)?;
        Ok(Codec { keys, file: self.number }.decode(&bytes, self.begun, end))
    }

    /// Returns the time up to which the file is whole.
    fn whole_until(&self, keys: &Keyring) -> Time {
        let contents = self.read(keys, self.begun).unwrap_or_default();
        let time = |content: &Content| match content {
            Content::Records(time, _) => Some(*time),
            Content::Gap(_) => None,
        };
        contents.iter().rev().find_map(time).unwrap_or(self.begun)
    }

    /// Encrypts the file with the active key, unless it has that key or an unknown one.
    fn change_key(&mut self, keys: &Keyring) -> io::Result<()> {
        let mut old = OpenOptions::new().read(true).write(true).open(&self.path)?;
        let mut header = [0; frame::HEADER_BYTES];
        if old.read_exact_at(&mut header, 0).is_err() || frame::key_of(&header) == keys.active_key() {
            return Ok(());
        }
        let codec = Codec { keys, file: self.number };
        let mut bytes = Vec::new();
        for content in self.read(keys, self.written)? {
            match content {
                Content::Records(time, records) => codec.put_records(time, &records, &mut bytes),
                Content::Gap(Gap { cause: GapCause::KeyMissing, .. }) => return Ok(()),
                Content::Gap(gap) => codec.put_gap(&gap, &mut bytes),
            }
        }
        let temporary = self.path.with_file_name(REWRITING);
        let mut new = create(&temporary)?;
        new.write_all(&bytes)?;
        new.set_modified(old.metadata()?.modified()?)?;
        new.sync_all()?;
        fs::rename(temporary, &self.path)?;
        File::open(self.path.with_file_name("."))?.sync_all()?;
        let old_bytes = std::mem::replace(&mut self.bytes, bytes.len() as u64);
        io::copy(&mut io::repeat(0).take(old_bytes), &mut old)?;
        old.sync_data()
    }
}

pub(super) fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Stores the time of a new crash. Returns that, or else the stored one.
fn note_crash(path: &Path, new: Option<Time>) -> Option<Time> {
    let Some(time) = new else { return fs::read_to_string(path).ok()?.parse().ok().map(Time) };
    drop(create(path).and_then(|file| file.write_all_at(time.0.to_string().as_bytes(), 0)));
    new
}

/// Fails unless `bytes` more in `dir` leave a quarter above `reserve_bytes` free.
pub(super) fn require_room(dir: &Path, bytes: usize, reserve_bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(dir.parent().unwrap_or(dir))?;
    let left = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(bytes as u64);
    if left < reserve_bytes.saturating_add(reserve_bytes / 4) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "free space is near [storage] reserve_bytes"));
    }
    Ok(())
}

/// The writer of a journal's directory.
pub(super) struct Files {
    dir: PathBuf,
    pub(super) keys: Keyring,
    pub(super) retention: TraceSection,
    /// `[storage] reserve_bytes`. Writing stops a quarter above it.
    pub(super) reserve_bytes: u64,
    disk_bytes: u64,
    /// These files get one of this many parts of the journal's size.
    pub(super) size_parts: u64,
    /// The time of the last start that followed a crash.
    pub(super) crashed_before: Option<Time>,
    /// Oldest first.
    pub(super) list: VecDeque<JournalFile>,
    /// The last of `list`, while it is appended to.
    open: Option<File>,
    /// Gaps that are not on disk yet, at most one for each cause.
    pub(super) unwritten_gaps: Vec<Gap>,
    /// The reason why the last batch was not written.
    pub(super) failure: Option<io::Error>,
    members: Vec<u64>,
    clusters: Vec<u64>,
    last_batch: Time,
    unsynced_since: Option<Time>,
}

impl Files {
    /// Opens `dir`. Failures become gaps, because mail must go on without a journal.
    pub(super) fn open(
        dir: PathBuf,
        keys: Keyring,
        retention: TraceSection,
        reserve_bytes: u64,
        now: Time,
    ) -> Files {
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let mut list: Vec<_> = entries.filter_map(|entry| JournalFile::at(entry.path())).collect();
        list.sort_by_key(|file| file.number);
        let was_closed = fs::remove_file(dir.join(CLOSED)).is_ok();
        let crashed = list.last().filter(|_| !was_closed);
        let gap = crashed.map(|file| Gap { from: file.whole_until(&keys), to: now, cause: GapCause::Crash });
        let crashed_before = note_crash(&dir.join(CRASHED), gap.map(|it| it.to));
        if keys.active_key().is_some() {
            list.retain_mut(|file| {
                let Err(error) = file.change_key(&keys) else { return true };
                tracing::warn!(file = %file.path.display(), %error, "removing a trace file that cannot be encrypted");
                fs::remove_file(&file.path).is_err()
            });
        }
        drop(fs::remove_file(dir.join(REWRITING)));
        let disk = dir.parent().and_then(|data| rustix::fs::statvfs(data).ok());
        let disk_bytes = disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        let [members, clusters] =
            [MEMBERS, CLUSTERS].map(|name| serde_json::from_slice(&fs::read(dir.join(name)).ok()?).ok());
        let mut files = Files {
            dir,
            keys,
            retention,
            reserve_bytes,
            disk_bytes: disk_bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX),
            size_parts: 1,
            crashed_before,
            list: list.into(),
            open: None,
            unwritten_gaps: gap.into_iter().collect(),
            members: members.unwrap_or_default(),
            clusters: clusters.unwrap_or_default(),
            failure: None,
            last_batch: now,
            unsynced_since: None,
        };
        files.append("", now);
        files
    }

    pub(super) fn is_on(&self) -> bool {
        !self.retention.keep.0.is_zero()
    }

    /// Returns the time before which records have expired.
    pub(super) fn horizon(&self, now: Time) -> Time {
        Time(now.0.saturating_sub(self.retention.keep.ms()))
    }

    fn bytes_max(&self) -> u64 {
        self.retention.max_bytes.0.min(self.disk_bytes / DISK_PARTS) / self.size_parts
    }

    /// Returns the age of the oldest file, if the files are full before that reaches the retention.
    pub(super) fn shortened_to_ms(&self, now: Time) -> Option<u64> {
        let bytes: u64 = self.list.iter().map(|file| file.bytes).sum();
        let is_full = bytes >= self.bytes_max() - 2 * self.bytes_max() / RETENTION_PARTS;
        let oldest =
            self.list.front().filter(|it| is_full && it.number > 1 && it.begun > self.horizon(now))?;
        Some(now.0.saturating_sub(oldest.begun.0))
    }

    /// Writes a batch, which may be empty, and applies the retention. A failure leaves a gap.
    pub(super) fn append(&mut self, records: &str, now: Time) {
        self.append_bounded(records, None, now);
    }

    /// Like [`Files::append`], with the batch's bounds if they are known.
    pub(super) fn append_bounded(&mut self, records: &str, newest: Option<Newest>, now: Time) {
        let from = std::mem::replace(&mut self.last_batch, now);
        self.failure = self.is_on().then(|| self.write(records, newest, now).err()).flatten();
        if !self.is_on() {
            self.open = None;
            self.unwritten_gaps.clear();
        } else if let Some((kind, error)) =
            self.failure.as_ref().map(|error| (error.kind(), error.to_string()))
            && !records.is_empty()
        {
            let is_full = kind == io::ErrorKind::StorageFull;
            let cause = if is_full { GapCause::NoRoom } else { GapCause::WriteFailed };
            if self.note_gap(Gap { from, to: now, cause }) {
                tracing::warn!(%error, "the trace journal is not written; mail goes on without it");
            }
        }
        if self.unsynced_since.is_some_and(|since| now.0.abs_diff(since.0) >= SYNC_INTERVAL_MS) {
            self.sync(now);
        }
        self.remove_old(now);
    }

    /// Keeps `gap` for the next write. Returns false if it only extends a known one.
    pub(super) fn note_gap(&mut self, gap: Gap) -> bool {
        if let Some(known) = self.unwritten_gaps.iter_mut().find(|known| known.cause == gap.cause) {
            known.from = known.from.min(gap.from);
            known.to = known.to.max(gap.to);
            return false;
        }
        self.unwritten_gaps.push(gap);
        true
    }

    /// Records a gap for each earlier member that is not among `members`.
    pub(super) fn note_members(&mut self, members: Vec<u64>, now: Time) {
        let before = std::mem::take(&mut self.members);
        self.members = self.note_departures(MEMBERS, before, members, GapCause::MemberLeft, now);
    }

    /// Records a gap for each earlier cluster of the fleet that is not among `clusters`.
    pub(super) fn note_clusters(&mut self, clusters: Vec<u64>, now: Time) {
        let before = std::mem::take(&mut self.clusters);
        self.clusters = self.note_departures(CLUSTERS, before, clusters, GapCause::ClusterLeft, now);
    }

    /// Records a gap for each of `before` that is not `present`. Returns the list to compare with next.
    fn note_departures(
        &mut self,
        file: &str,
        before: Vec<u64>,
        present: Vec<u64>,
        cause: fn(u64) -> GapCause,
        now: Time,
    ) -> Vec<u64> {
        if present == before || present.is_empty() {
            return before;
        }
        for gone in before.into_iter().filter(|earlier| !present.contains(earlier)) {
            self.note_gap(Gap { from: Time(0), to: now, cause: cause(gone) });
        }
        self.append("", now);
        self.sync(now);
        if self.unwritten_gaps.is_empty()
            && let Ok(file) = create(&self.dir.join(file))
        {
            drop(serde_json::to_writer(file, &present));
        }
        present
    }

    fn write(&mut self, mut records: &str, newest: Option<Newest>, now: Time) -> io::Result<()> {
        // Without room no file is begun either, so that the next start finds the gap's beginning.
        if !records.is_empty() || !self.unwritten_gaps.is_empty() {
            require_room(&self.dir, records.len(), self.reserve_bytes)?;
        }
        loop {
            self.begin_file_if_due(now)?;
            let (open, file) = self.open.as_ref().zip(self.list.back_mut()).expect("a file was begun");
            let codec = Codec { keys: &self.keys, file: file.number };
            let mut bytes = Vec::new();
            self.unwritten_gaps.iter().for_each(|gap| codec.put_gap(gap, &mut bytes));
            let (part, rest) = records.split_at(record_end(records, FRAME_BYTES));
            if !part.is_empty() {
                codec.put_records(now, part, &mut bytes);
            }
            if bytes.is_empty() {
                return Ok(());
            }
            // Writes at an offset, so that the next write covers the remains of a failed one.
            open.write_all_at(&bytes, file.bytes)?;
            file.bytes += bytes.len() as u64;
            file.written = now;
            let newest = newest.filter(|_| self.unwritten_gaps.is_empty());
            file.newest = file.newest.zip(newest).map(|(before, added)| before.and(added));
            self.unwritten_gaps.clear();
            self.unsynced_since.get_or_insert(now);
            records = rest;
        }
    }

    fn begin_file_if_due(&mut self, now: Time) -> io::Result<()> {
        let is_due = |file: &JournalFile| {
            let is_old = now.0.abs_diff(file.begun.0) > self.retention.keep.ms() / RETENTION_PARTS;
            file.bytes > 0 && (is_old || file.bytes >= FILE_BYTES.min(self.bytes_max() / RETENTION_PARTS))
        };
        if self.open.is_some() && !self.list.back().is_some_and(is_due) {
            return Ok(());
        }
        self.sync(now);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let number = self.list.back().map_or(1, |last| last.number + 1);
        let path = self.dir.join(format!("{number:08}-{}.journal", now.0));
        self.open = Some(create(&path)?);
        let newest = Some(Newest::default());
        self.list.push_back(JournalFile { path, number, begun: now, written: now, bytes: 0, newest });
        File::open(&self.dir)?.sync_all()
    }

    fn sync(&mut self, now: Time) {
        if let (Some(from), Some(open)) = (self.unsynced_since.take(), &self.open)
            && open.sync_data().is_err()
        {
            self.note_gap(Gap { from, to: now, cause: GapCause::WriteFailed });
        }
    }

    fn remove_old(&mut self, now: Time) {
        let mut bytes: u64 = self.list.iter().map(|file| file.bytes).sum();
        while let Some(oldest) = self.list.front() {
            let is_unused = self.list.len() == 1 && oldest.bytes == 0;
            let is_within_limits = oldest.written >= self.horizon(now) && bytes <= self.bytes_max();
            if self.is_on() && (is_unused || is_within_limits) {
                return;
            }
            if fs::remove_file(&oldest.path).is_err_and(|e| e.kind() != io::ErrorKind::NotFound) {
                return;
            }
            bytes -= oldest.bytes;
            self.list.pop_front();
        }
        self.open = None;
    }

    /// Syncs the last file, and marks the stop as orderly if nothing is left to write.
    pub(super) fn close(&mut self, now: Time) {
        self.sync(now);
        if self.open.is_some() && self.unwritten_gaps.is_empty() {
            drop(create(&self.dir.join(CLOSED)));
        }
    }
}
