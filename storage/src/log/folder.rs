//! Moves a closed log into a folder of its data directory, reads it there, and erases it.

use std::io;
use std::sync::Arc;

use super::offline::length_of;
use super::segment::{slot_of, zero_from};
use crate::disk::{Disk, DiskFile};

/// Beginnings of the names of a log's files.
const LOG_FILES: [&str; 3] = ["segment-", "summary-", "superblock"];

/// A folder of a data directory. It reads like a data directory itself.
pub struct LogFolder {
    disk: Arc<dyn Disk>,
    name: String,
}

impl LogFolder {
    /// Names a folder of `disk`, which need not exist.
    pub fn new(disk: Arc<dyn Disk>, name: String) -> LogFolder {
        LogFolder { disk, name }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    /// Moves the log of the data directory here, durably. Repeat it after a crash.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn take_log(&self) -> io::Result<()> {
        self.disk.create_folder(&self.name)?;
        for name in self.disk.list()? {
            if LOG_FILES.iter().any(|start| name.starts_with(start)) {
                self.disk.rename(&name, &self.path(&name))?;
            }
        }
        self.sync_dir()
    }

    /// Overwrites the segments, and removes the folder, durably. Repeat it after a crash.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn erase(&self) -> io::Result<()> {
        for name in self.list()? {
            if slot_of(&name).is_some() {
                let file = self.open(&name)?;
                zero_from(&*file, 0, length_of(&*file))?;
            }
            self.remove(&name)?;
        }
        self.disk.remove_folder(&self.name)?;
        self.disk.sync_dir()
    }
}

impl Disk for LogFolder {
    fn name(&self) -> String {
        format!("{}/{}", self.disk.name(), self.name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list_folder(&self.name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path(name))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.create(&self.path(name))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.path(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.path(from), &self.path(to))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_folder(&self.name)?;
        self.disk.sync_dir()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}
