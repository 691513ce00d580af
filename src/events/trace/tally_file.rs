//! The file in which a node's [`Tally`] outlives a restart: one [frame](super::frame) with JSON.
#![expect(clippy::disallowed_methods, reason = "this is the edge to that file")]

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_storage::Keyring;

use super::files::{create, require_room};
use super::frame::{Codec, Content};
use super::statement::Time;
use super::tally::Tally;

/// Longest time for which counts stay unsaved.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The number under which it is encrypted. Those of the journal's files begin at 1.
const FILE_NUMBER: u64 = 0;

pub(super) struct TallyFile {
    dir: PathBuf,
    keys: Keyring,
    /// See [`require_room`].
    pub(super) reserve_bytes: u64,
    /// False while nothing may be saved.
    pub(super) is_in_use: bool,
    /// True while an earlier file can be neither replaced nor removed. Nothing may be offered then.
    pub(super) is_outdated: bool,
    has_failed: bool,
    due: Instant,
}

impl TallyFile {
    /// Opens the file in the journal's `dir`. A missing or unreadable one has no counts.
    pub(super) fn open(dir: &Path, keys: Keyring, reserve_bytes: u64) -> (TallyFile, Tally) {
        let dir = dir.into();
        let due = clock::now();
        let mut file = TallyFile {
            dir,
            keys,
            reserve_bytes,
            is_in_use: false,
            is_outdated: false,
            has_failed: false,
            due,
        };
        let Ok(bytes) = fs::read(file.path()) else { return (file, Tally::default()) };
        file.is_in_use = true;
        let tally = match &file.codec().decode(&bytes, Time(0), Time(0))[..] {
            [Content::Records(_, json)] => Tally::restore(json),
            _ => None,
        };
        if tally.is_none() {
            tracing::warn!(file = %file.path().display(), "counts from before the restart are unreadable, and lost");
            drop(fs::remove_file(file.path()));
        }
        (file, tally.unwrap_or_default())
    }

    fn path(&self) -> PathBuf {
        self.dir.join("counts")
    }

    fn codec(&self) -> Codec<'_> {
        Codec { keys: &self.keys, file: FILE_NUMBER }
    }

    /// Saves `tally` unless that was done lately.
    pub(super) fn save_if_due(&mut self, tally: &Mutex<Tally>) {
        if clock::now() >= self.due {
            self.save(tally);
        }
    }

    /// Saves `tally` if it has changed. If that fails the file goes, because its counts could be offered twice.
    pub(super) fn save(&mut self, tally: &Mutex<Tally>) {
        let Some(json) = self.is_in_use.then(|| lock(tally).take_changes()).flatten() else { return };
        let written = json.map(|json| self.write(&json));
        if let Some(Err(error)) = written.as_ref().filter(|_| !self.has_failed) {
            tracing::warn!(%error, "counts are not saved, so a restart would lose those that wait");
        }
        self.has_failed = matches!(written, Some(Err(_)));
        self.is_outdated = false;
        if !matches!(written, Some(Ok(()))) {
            drop(fs::remove_file(self.path().with_extension("new")));
            self.is_outdated = fs::remove_file(self.path()).is_err() && self.path().exists();
        }
        lock(tally).has_changed |= self.has_failed || self.is_outdated;
        drop(File::open(&self.dir).and_then(|dir| dir.sync_all()));
        self.due = clock::after(SAVE_INTERVAL);
    }

    fn write(&self, json: &str) -> io::Result<()> {
        let mut bytes = Vec::new();
        let new = self.path().with_extension("new");
        self.codec().put_records(clock::wall().into(), json, &mut bytes);
        require_room(&self.dir, bytes.len(), self.reserve_bytes)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let mut file = create(&new)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(new, self.path())
    }
}
