//! Settings and state that the log's threads share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use super::state::LogState;
use super::summary;
use super::superblock::Superblock;
use super::sync_timer::SyncTimer;
use crate::clock;
use crate::disk::{Disk, DiskFile};
use crate::encryption::Keyring;
use crate::position::{LogIndex, SegmentId};
use crate::threading::{Condvar, Mutex, MutexGuard, lock, wait};

/// Owner of a data directory. The log of another owner is refused unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's id.
    pub cluster: String,
    /// The node's id, from 1.
    pub node: u64,
}

/// Callback with the index of each fully erased body and the time since it was marked dead.
pub type OnErased = Arc<dyn Fn(&[(LogIndex, Duration)]) + Send + Sync>;

/// Settings of a log. Clones share the callbacks.
#[derive(Clone)]
pub struct Options {
    /// Size of a segment file in bytes. Applies only when the directory is created.
    pub segment_bytes: u64,
    /// Segments with a lower percentage of live bytes are compacted. 0 disables this.
    pub move_below_percent: u64,
    /// Time by which a dead body should be overwritten. Erasure waits up to a fifth of it, and at
    /// most 2 s, to share its syncs.
    pub erase_within: Duration,
    /// Read rate of the scrub over sealed segments. 0 disables the scrub.
    pub scrub_bytes_per_second: u64,
    /// Shortest time between the starts of two passes of the scrub.
    pub scrub_interval: Duration,
    /// Size up to which a start reads the whole log. A larger one keeps summaries of its segments.
    pub full_read_bytes_max: u64,
    /// At-rest keys.
    pub keys: Keyring,
    /// Called after bodies are overwritten and synced.
    pub on_erased: OnErased,
    /// Called once, with the reason, when a write or sync fails. The node must exit.
    pub on_failure: Arc<dyn Fn(&str) + Send + Sync>,
}

/// Progress of the scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Completed passes.
    pub passes: u64,
    /// Progress of the current pass, in percent.
    pub percent: u64,
    /// Bytes read since the start.
    pub bytes: u64,
    /// Damaged locations found since the start.
    pub damaged: u64,
    /// Duration of the last complete pass.
    pub last_pass: Option<Duration>,
}

/// State shared by the log handle and the writer, eraser and scrub threads.
pub(crate) struct LogShared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Identity,
    pub(crate) segment_bytes: u64,
    state: Mutex<LogState>,
    superblock: Mutex<Superblock>,
    /// Zeroed spare files, with their slot numbers.
    pub(super) pool: Mutex<Vec<(u32, Arc<dyn DiskFile>)>>,
    pub(super) next_slot: Mutex<u32>,
    /// Set while there is no space for a spare segment, to log the warning only once.
    pub(super) lacks_spare: AtomicBool,
    /// Set while a drill makes the log report no free space.
    pub(super) reports_full: AtomicBool,
    /// See [`super::Log::set_sync_delay`].
    pub(super) sync_delay_ms: AtomicU64,
    sync_timer: Mutex<SyncTimer>,
    /// See [`super::Log::set_degraded`].
    pub(crate) is_degraded: AtomicBool,
    pub(crate) options: Options,
    scrub: Mutex<ScrubReport>,
    stop: Mutex<bool>,
    wake: Condvar,
}

impl LogShared {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        identity: Identity,
        options: Options,
        state: LogState,
        superblock: Superblock,
        next_slot: u32,
    ) -> LogShared {
        LogShared {
            segment_bytes: superblock.contents.segment_bytes,
            disk,
            identity,
            pool: Mutex::new(Vec::new()),
            next_slot: Mutex::new(next_slot),
            lacks_spare: AtomicBool::new(false),
            reports_full: AtomicBool::new(false),
            sync_delay_ms: AtomicU64::new(0),
            sync_timer: Mutex::default(),
            is_degraded: AtomicBool::new(false),
            state: Mutex::new(state),
            superblock: Mutex::new(superblock),
            options,
            scrub: Mutex::default(),
            stop: Mutex::new(false),
            wake: Condvar::new(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, LogState> {
        lock(&self.state)
    }

    pub(crate) fn scrubbed(&self) -> MutexGuard<'_, ScrubReport> {
        lock(&self.scrub)
    }

    pub(super) fn sync_timer(&self) -> MutexGuard<'_, SyncTimer> {
        lock(&self.sync_timer)
    }

    pub(super) fn superblock(&self) -> MutexGuard<'_, Superblock> {
        lock(&self.superblock)
    }

    /// Returns the file of the active segment `id` and the offset of its next batch.
    pub(super) fn active_end(&self, id: SegmentId) -> (Arc<dyn DiskFile>, u32) {
        let state = self.state();
        let segment = state.segments.get(&id).expect("the active segment is never recycled");
        (segment.file.clone(), segment.end)
    }

    /// Stops the log permanently.
    pub(crate) fn fail(&self, why: &str) {
        let first = self.state().failed.replace(why.to_owned()).is_none();
        if first {
            tracing::error!(why, "the log has stopped");
            // The next start must find the damage.
            summary::remove_all_but(&*self.disk, &|_| false);
            (self.options.on_failure)(why);
        }
    }

    /// Releases `state` until the eraser is called or it is `until`. Returns the time then.
    pub(crate) fn wait_for_call<'a>(
        &'a self,
        state: MutexGuard<'a, LogState>,
        until: Instant,
    ) -> (MutexGuard<'a, LogState>, Instant) {
        let wake = state.eraser.wake.clone();
        wait(&wake, &self.state, state, until)
    }

    /// Waits for `how_long`, unless the log closes. Returns true if it has.
    pub(crate) fn pause(&self, how_long: Duration) -> bool {
        let mut now = clock::now();
        let until = now + how_long;
        let mut stop = lock(&self.stop);
        while !*stop && now < until {
            (stop, now) = wait(&self.wake, &self.stop, stop, until);
        }
        *stop
    }

    /// Ends every current and future wait of the eraser and the scrub.
    pub(super) fn close(&self) {
        self.state().eraser.close();
        *lock(&self.stop) = true;
        self.wake.notify_all();
    }
}
