//! The real disk: a locked data directory of the operating system.
#![expect(clippy::disallowed_methods, reason = "this is the Disk edge")]

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::modes::{DIRECTORY_MODE, FILE_MODE, restrict_data_directory};
use super::{Disk, DiskFile, zeros};
use crate::error::OpenError;
use crate::limits::BLOCK_BYTES;

/// The most that Linux reads ahead for one request, unless the device is tuned.
const PREFETCH_BYTES: u64 = 128 << 10;
/// Time for which the free space is not asked for again. Changes of the directory end it early.
const FREE_BYTES_LIFETIME: Duration = Duration::from_millis(20);

/// Takes the duration of each sync.
pub type SyncObserver = Arc<dyn Fn(Duration) + Send + Sync>;

/// A directory of the operating system, locked against a second process for as long as this lives.
pub struct OsDisk {
    dir: PathBuf,
    /// Added to each sync, to measure on a fast machine what a slow disk would give (a test setting).
    sync_delay: Duration,
    on_sync: Option<SyncObserver>,
    /// The free bytes, with the time until which they count.
    free: Mutex<Option<(u64, Instant)>>,
    _lock: Option<File>,
}

impl OsDisk {
    /// Opens or creates `dir`, locks it, and restricts it and the store's entries to their owner.
    ///
    /// # Errors
    /// If another process holds it, or the system refuses.
    pub fn open(dir: &Path, sync_delay: Duration) -> Result<OsDisk, OpenError> {
        let io = |what: String| move |error| OpenError::Io { what, error };
        let created = DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(dir);
        created.map_err(io(format!("creating {}", dir.display())))?;
        let path = dir.join("LOCK");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .write(true)
            .open(&path)
            .map_err(io(format!("opening {}", path.display())))?;
        match lock.try_lock() {
            Ok(()) => {
                restrict_data_directory(dir);
                Ok(OsDisk {
                    dir: dir.to_owned(),
                    sync_delay,
                    on_sync: None,
                    free: Mutex::default(),
                    _lock: Some(lock),
                })
            }
            Err(std::fs::TryLockError::WouldBlock) => {
                Err(OpenError::Locked { dir: dir.display().to_string() })
            }
            Err(std::fs::TryLockError::Error(e)) => Err(io(format!("locking {}", path.display()))(e)),
        }
    }

    /// Opens an existing directory for reading, beside a process that may be running on it.
    ///
    /// # Errors
    /// If it does not exist or cannot be listed.
    pub fn open_to_read(dir: &Path) -> Result<OsDisk, OpenError> {
        let disk = OsDisk {
            dir: dir.to_owned(),
            sync_delay: Duration::ZERO,
            on_sync: None,
            free: Mutex::default(),
            _lock: None,
        };
        disk.list().map_err(|error| OpenError::Io { what: format!("listing {}", dir.display()), error })?;
        Ok(disk)
    }

    /// Reports the duration of each sync of a file to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: SyncObserver) -> OsDisk {
        OsDisk { on_sync: Some(observer), ..self }
    }

    fn file(&self, name: &str, file: File) -> Arc<dyn DiskFile> {
        let path = self.dir.join(name);
        Arc::new(OsFile { file, path, sync_delay: self.sync_delay, on_sync: self.on_sync.clone() })
    }
}

impl Disk for OsDisk {
    fn name(&self) -> String {
        self.dir.display().to_string()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        names_in(&self.dir)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let write = self._lock.is_some();
        Ok(self.file(name, OpenOptions::new().read(true).write(write).open(self.dir.join(name))?))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.dir.join(name);
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE).open(path)?;
        Ok(self.file(name, file))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.dir.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.dir.join(from), self.dir.join(to))
    }

    fn sync_dir(&self) -> io::Result<()> {
        let synced = File::open(&self.dir)?.sync_all();
        *self.free.lock().unwrap_or_else(PoisonError::into_inner) = None;
        synced
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let (mut free, now) = (self.free.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if let Some((bytes, _)) = free.filter(|(_, until)| now < *until) {
            return Ok(bytes);
        }
        let stat = rustix::fs::statvfs(&self.dir)?;
        Ok(free.insert((stat.f_bavail * stat.f_frsize, now + FREE_BYTES_LIFETIME)).0)
    }

    fn create_folder(&self, folder: &str) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(self.dir.join(folder))
    }

    fn list_folder(&self, folder: &str) -> io::Result<Vec<String>> {
        let path = self.dir.join(folder);
        if path.try_exists()? { names_in(&path) } else { Ok(Vec::new()) }
    }

    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        File::open(self.dir.join(folder))?.sync_all()
    }

    fn remove_folder(&self, folder: &str) -> io::Result<()> {
        let path = self.dir.join(folder);
        if path.try_exists()? { std::fs::remove_dir(path) } else { Ok(()) }
    }
}

fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in dir.read_dir()? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// open(2): past the page cache.
const O_DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;

struct OsFile {
    file: File,
    path: PathBuf,
    sync_delay: Duration,
    on_sync: Option<SyncObserver>,
}

impl DiskFile for OsFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, offset)
    }

    fn read_from_medium(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        // Advice: where it is not taken, what is in memory is read.
        let length = std::num::NonZeroU64::new(buf.len() as u64);
        let _ = rustix::fs::fadvise(&self.file, offset, length, rustix::fs::Advice::DontNeed);
        self.read_at(buf, offset)
    }

    fn prefetch(&self, from: u64, to: u64) {
        for at in (from..to).step_by(PREFETCH_BYTES as usize) {
            let length = std::num::NonZeroU64::new(PREFETCH_BYTES.min(to - at));
            let _ = rustix::fs::fadvise(&self.file, at, length, rustix::fs::Advice::WillNeed);
        }
    }

    fn evict(&self) {
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let aligned = from.is_multiple_of(BLOCK_BYTES) && to.is_multiple_of(BLOCK_BYTES);
        // Not every file system has direct I/O; those that have it take blocks alone.
        let direct = OpenOptions::new().write(true).custom_flags(O_DIRECT).open(&self.path);
        if let (Ok(direct), true) = (direct, aligned) {
            match zeros(from, to, |zeros, at| direct.write_all_at(zeros, at)) {
                Err(e) if e.kind() == io::ErrorKind::InvalidInput => {}
                result => return result,
            }
        }
        zeros(from, to, |zeros, at| self.file.write_all_at(zeros, at))
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, bytes) {
            Err(Errno::OPNOTSUPP | Errno::INTR) => self.write_zeros(0, bytes),
            allocated => Ok(allocated?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        let began = Instant::now();
        if !self.sync_delay.is_zero() {
            std::thread::sleep(self.sync_delay);
        }
        self.file.sync_data()?;
        self.on_sync.iter().for_each(|observer| observer(began.elapsed()));
        Ok(())
    }
}
