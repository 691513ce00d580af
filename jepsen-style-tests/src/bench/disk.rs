//! An ext4 with a journal on a loop device with direct I/O.
//!
//! Without a journal, ext4 slows down queues that keep a file per message.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tools::is_installed;

/// A mounted file system; it is removed with this value.
pub(super) struct JournaledDisk {
    pub(super) mount: PathBuf,
    _dir: tempfile::TempDir,
}

/// The image is written whole, so that no run pays for allocating its blocks.
const MAKE: &str = r#"set -e; chmod 755 .; mkdir mount
dd if=/dev/zero of=image bs=4M count=$(($0 * 256)) conv=fsync status=none
mkfs.ext4 -q -F -E nodiscard,lazy_itable_init=0,lazy_journal_init=0 image
mount -o loop,noatime image mount
losetup --direct-io=on "$(findmnt -n -o SOURCE -M mount)""#;

impl JournaledDisk {
    /// Makes a file system of `gib` below `parent`.
    pub(super) fn within(parent: &Path, gib: u32) -> Result<JournaledDisk, String> {
        let missing = ["mkfs.ext4", "mount", "umount", "losetup", "findmnt"]
            .into_iter()
            .find(|name| !is_installed(name));
        if let Some(name) = missing {
            return Err(format!("no file system was made: {name} is not installed"));
        }
        let dir = tempfile::Builder::new().prefix("holdfast-compare-").tempdir_in(parent);
        let dir = dir.map_err(|e| format!("{}: {e}", parent.display()))?;
        let made = Command::new("sh").args(["-c", MAKE, &gib.to_string()]).current_dir(dir.path()).status();
        let disk = JournaledDisk { mount: dir.path().join("mount"), _dir: dir };
        let is_made = made.is_ok_and(|status| status.success());
        is_made
            .then_some(disk)
            .ok_or_else(|| "no file system was made: that takes root and a loop device".into())
    }
}

/// Syncs the file system at `mount`, and returns the bytes that its device has written so far.
pub(super) fn bytes_written(mount: &Path) -> f64 {
    let script = r#"sync -f .; cat "/sys/block/$(basename "$(findmnt -n -o SOURCE -M .)")/stat""#;
    let stat = Command::new("sh")
        .args(["-c", script])
        .current_dir(mount)
        .output()
        .map(|it| it.stdout)
        .unwrap_or_default();
    512.0
        * String::from_utf8_lossy(&stat)
            .split_whitespace()
            .nth(6)
            .and_then(|it| it.parse().ok())
            .unwrap_or(f64::NAN)
}

impl Drop for JournaledDisk {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.mount).status());
    }
}
