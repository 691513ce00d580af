//! The `Disk` edge: all file I/O of the log. A name is that of a file in one data directory, or
//! `FOLDER/FILE`.
//!
//! | file | content |
//! | --- | --- |
//! | `os` | the real disk |
//! | `modes` | owner-only modes of files and directories |
//! | `sim` | an in-memory disk with injected faults (feature `sim`) |

pub(crate) mod modes;
pub mod os;
#[cfg(any(test, feature = "sim"))]
pub mod sim;

use std::io;
use std::sync::{Arc, LazyLock};

use crate::limits::BLOCK_BYTES;

/// A data directory.
pub trait Disk: Send + Sync + 'static {
    /// What to call it in messages.
    fn name(&self) -> String;
    /// Names of the files in it.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a file that must not exist. Not durable before [`Disk::sync_dir`].
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Removes a file. Not durable before [`Disk::sync_dir`].
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Renames a file within the directory. Not durable before [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Makes the directory's entries durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Free octets on the file system.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Creates a folder unless it exists. By default, a folder is only the beginning of names.
    fn create_folder(&self, _folder: &str) -> io::Result<()> {
        Ok(())
    }
    /// Names of the files in a folder; none if it does not exist.
    fn list_folder(&self, folder: &str) -> io::Result<Vec<String>> {
        let within = |name: &String| Some(name.strip_prefix(folder)?.strip_prefix('/')?.to_owned());
        Ok(self.list()?.iter().filter_map(within).collect())
    }
    /// Makes a folder's entries durable, together with [`Disk::sync_dir`].
    fn sync_folder(&self, _folder: &str) -> io::Result<()> {
        Ok(())
    }
    /// Removes an empty folder if it exists. Not durable before [`Disk::sync_dir`].
    fn remove_folder(&self, _folder: &str) -> io::Result<()> {
        Ok(())
    }
}

/// Zeros in one write.
const ZEROS_BYTES: usize = 1 << 20;

/// Zeros to write, aligned to a block for direct I/O. A constant would enlarge the program's file.
static ZEROS: LazyLock<&[u8]> = LazyLock::new(|| {
    let zeros = vec![0; ZEROS_BYTES + BLOCK_BYTES as usize].leak();
    let address = zeros.as_ptr().addr();
    &zeros[address.next_multiple_of(BLOCK_BYTES as usize) - address..][..ZEROS_BYTES]
});

/// Calls `write` with zeros and their offset until `from..to` is covered.
fn zeros(from: u64, to: u64, mut write: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let n = (to - at).min(ZEROS_BYTES as u64);
        write(&ZEROS[..n as usize], at)?;
        at += n;
    }
    Ok(())
}

/// An open file. Offsets and lengths are in bytes.
pub trait DiskFile: Send + Sync {
    /// Reads exactly `buf.len()` octets.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()>;
    /// As [`DiskFile::read_at`], from the medium where the system can be told to: what it has in memory is no proof of that.
    fn read_from_medium(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_at(buf, offset)
    }
    /// Announces that `from..to` is needed soon, so that the system may read it ahead.
    fn prefetch(&self, _from: u64, _to: u64) {}
    /// Announces that the file is not read soon, so that the system may reuse its cached pages.
    fn evict(&self) {}
    /// Writes all of `bytes`. Not durable before [`DiskFile::sync_data`].
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes zeros to many whole blocks, past the cache where that can be done: what is zeroed is not read soon. Not durable
    /// before [`DiskFile::sync_data`].
    fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        zeros(from, to, |zeros, at| self.write_at(zeros, at))
    }
    /// Reserves `bytes` for an empty file, which then reads as zeros. Not durable before
    /// [`DiskFile::sync_data`].
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.write_zeros(0, bytes)
    }
    /// fdatasync(2). A failure is final: what was written since the last success is unknown.
    fn sync_data(&self) -> io::Result<()>;
}
