//! File modes that keep waiting mail from other local users.
//!
//! Restricting a mode never stops a start: some file systems have no modes, and an entry may
//! belong to another user.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Mode of a new directory.
pub(super) const DIRECTORY_MODE: u32 = 0o700;
/// Mode of a new file.
pub(super) const FILE_MODE: u32 = 0o600;

const OWNER_BITS: u32 = 0o700;
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// Restricts a data directory and the store's entries in it to their owner. Only `dir` itself is
/// followed if it is a symbolic link.
pub(super) fn restrict_data_directory(dir: &Path) {
    if let Ok(metadata) = fs::metadata(dir) {
        restrict(dir, &metadata);
    }
    let Ok(entries) = fs::read_dir(dir) else { return };
    entries
        .map_while(Result::ok)
        .filter(|entry| entry.file_name().to_str().is_some_and(is_store_entry))
        .for_each(|entry| restrict_tree(&entry.path()));
}

/// Returns true for the names that the log, the index and the trace journal create in a data directory.
fn is_store_entry(name: &str) -> bool {
    matches!(name, "LOCK" | "superblock" | "superblock.new" | "superblock.damaged" | "index" | "index.aside")
        || matches!(name, "trace" | "refusals" | "uptime")
        || name.starts_with("index-key-")
        || name.starts_with("fork-")
        || name.strip_prefix("summary-").is_some_and(|id| id.parse::<u64>().is_ok())
        || name.strip_prefix("segment-").is_some_and(|slot| slot.parse::<u32>().is_ok())
}

/// Restricts `path` and everything below it to their owner. Skips symbolic links, special files
/// and the contents of directories that cannot be listed.
pub(crate) fn restrict_tree(path: &Path) {
    let Ok(metadata) = fs::symlink_metadata(path) else { return };
    if metadata.is_file() || metadata.is_dir() {
        restrict(path, &metadata);
    }
    if metadata.is_dir()
        && let Ok(entries) = fs::read_dir(path)
    {
        entries.map_while(Result::ok).for_each(|entry| restrict_tree(&entry.path()));
    }
}

fn restrict(path: &Path, metadata: &Metadata) {
    let mode = metadata.permissions().mode();
    if mode & GROUP_AND_OTHER_BITS != 0
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & OWNER_BITS))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "could not restrict access to the owner");
    }
}
