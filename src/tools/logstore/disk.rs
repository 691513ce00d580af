//! File operations whose errors name the file, and that may be repeated.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use anyhow::Context;
use aws_lc_rs::digest;
use holdfast_core::text::hex;
use serde::de::DeserializeOwned;

/// Turns a missing file into `None`.
pub(super) fn optional<T>(path: &Path, result: io::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some).with_context(|| path.display().to_string()),
    }
}

/// Lists a directory in order.
pub(super) fn names(dir: &Path) -> anyhow::Result<Vec<String>> {
    let entries = fs::read_dir(dir)
        .and_then(|all| all.map(|it| Ok(it?.file_name().to_string_lossy().into())).collect());
    let mut names: Vec<String> = optional(dir, entries)?.unwrap_or_default();
    names.sort();
    Ok(names)
}

/// Creates a file and its directories. It is a new file, which no child of a killed store still writes to.
pub(super) fn create(path: &Path) -> anyhow::Result<File> {
    remove(path)?;
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| File::create(path))
        .with_context(|| path.display().to_string())
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    create(path)?.write_all(bytes).with_context(|| path.display().to_string())
}

/// Renames durably, after all earlier writes to that file system are durable.
pub(super) fn commit(from: &Path, to: &Path) -> anyhow::Result<()> {
    sync(from)?;
    fs::rename(from, to)
        .and_then(|()| File::open(to.with_file_name("."))?.sync_all())
        .with_context(|| to.display().to_string())
}

/// Syncs the whole file system of `path`, which is far quicker than a sync for each customer.
pub(super) fn sync(path: &Path) -> anyhow::Result<()> {
    File::open(path)
        .and_then(|file| Ok(rustix::fs::syncfs(file)?))
        .with_context(|| path.display().to_string())
}

/// Replaces a file durably and at once.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write(&path.with_extension("new"), bytes)?;
    commit(&path.with_extension("new"), path)
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let parse = |bytes: Vec<u8>| {
        serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display()))
    };
    optional(path, fs::read(path))?.map(parse).transpose()
}

/// Removes a file or a tree.
pub(super) fn remove(path: &Path) -> anyhow::Result<()> {
    optional(path, if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }).map(drop)
}

/// Overwrites a small file, and removes it.
pub(super) fn shred(path: &Path) -> anyhow::Result<()> {
    if let Some(mut file) = optional(path, File::options().write(true).open(path))? {
        file.write_all(&vec![0; file.metadata()?.len() as usize])?;
        file.sync_all()?;
    }
    remove(path)
}

pub(super) fn sha256(mut input: impl Read) -> io::Result<String> {
    let mut hash = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; 1 << 16];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(hex(hash.finish().as_ref())),
            count => hash.update(&buffer[..count]),
        }
    }
}

/// Copies the files that differ, and reads each back. No reader sees half a file.
pub(super) fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.is_file() {
        return names(from)?.iter().try_for_each(|name| copy_tree(&from.join(name), &to.join(name)));
    }
    let digest = |path| optional(path, File::open(path).and_then(sha256));
    let wanted = digest(from)?;
    let temporary = to.with_extension("new");
    if digest(to)? != wanted {
        io::copy(&mut File::open(from)?, &mut create(&temporary)?)
            .with_context(|| to.display().to_string())?;
        anyhow::ensure!(digest(&temporary)? == wanted, "{} differs from what was written", to.display());
        fs::rename(&temporary, to)?;
    }
    Ok(())
}
