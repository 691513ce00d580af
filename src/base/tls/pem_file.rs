//! Reads and replaces files of certificates and keys. A crash leaves the old or the new contents.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the key files")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use anyhow::Context;

/// Reads a file. Text outside the PEM sections may have any encoding.
///
/// # Errors
/// If the system refuses.
pub fn read(path: &Path) -> anyhow::Result<String> {
    let octets = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(String::from_utf8_lossy(&octets).into_owned())
}

/// Reads a file that need not exist.
///
/// # Errors
/// If the system refuses for another reason.
pub fn read_optional(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::metadata(path).map_err(|e| e.kind()) {
        Err(io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        _ => read(path).map(Some),
    }
}

/// Replaces a file atomically and durably. It keeps its owner and mode; a new file gets `mode`.
///
/// # Errors
/// If the system refuses.
pub fn replace(path: &Path, contents: &str, mode: u32) -> anyhow::Result<()> {
    // Follows a symbolic link, so that the link stays.
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.into());
    let temporary = target.with_added_extension("tmp");
    let write = || {
        let dir = parent(&target);
        if !dir.exists() {
            fs::create_dir_all(dir)?;
            File::open(parent(dir))?.sync_all()?;
        }
        drop(fs::remove_file(&temporary));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        let old = fs::metadata(&target).ok();
        if let Some(old) = &old {
            // Only root may give a file away. Others become its owner.
            drop(fchown(&file, None, Some(old.gid())));
            drop(fchown(&file, Some(old.uid()), None));
        }
        file.set_permissions(fs::Permissions::from_mode(old.map_or(mode, |old| old.mode())))?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &target)?;
        File::open(dir)?.sync_all()
    };
    let written = write().inspect_err(|_| drop(fs::remove_file(&temporary)));
    written.with_context(|| format!("writing {}", path.display()))
}

/// Removes a file durably.
///
/// # Errors
/// If the system refuses.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    let removed = fs::remove_file(path).and_then(|()| File::open(parent(path))?.sync_all());
    removed.with_context(|| format!("removing {}", path.display()))
}

/// Locks a directory against other `pki` commands until the result is dropped.
///
/// # Errors
/// If it cannot be opened, or is locked.
pub fn lock_directory(dir: &Path) -> anyhow::Result<File> {
    let file = File::open(dir).with_context(|| format!("opening {} (see --dir)", dir.display()))?;
    // Some network file systems cannot lock a directory; only a held lock is an error.
    if let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        anyhow::bail!("another `holdfast pki` command is using {}; wait for it to end", dir.display());
    }
    Ok(file)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
