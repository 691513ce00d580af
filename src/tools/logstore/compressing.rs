//! Compresses rows with `zstd`. Many small files share one process, because starting it takes
//! longer than they do.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_base::clock;

use super::disk;
use super::programs::{command, run};

/// Most files for one process, and the bytes from which it gets no further one.
const GROUP_FILES: usize = 256;
const GROUP_BYTES: usize = 4 << 20;
/// The size from which a file gets its own.
const LARGE_BYTES: usize = 1 << 20;

pub(super) fn compress(rows: &[u8]) -> anyhow::Result<Vec<u8>> {
    run(&mut command("zstd", &["-q", &format!("--stream-size={}", rows.len())]), rows)
}

/// True if all `files` can be read to their ends.
pub(super) fn are_whole<'a>(files: impl Iterator<Item = &'a PathBuf>) -> bool {
    run(command("zstd", &["-qt"]).args(files), std::io::empty()).is_ok()
}

/// Writes each of `files` with its rows compressed. The directory `scratch` is gone afterwards.
pub(super) fn write_all(
    scratch: &Path,
    files: impl Iterator<Item = (PathBuf, String)>,
) -> anyhow::Result<()> {
    disk::remove(scratch)?;
    // No child of a killed store still writes under this name.
    let written = write_through(&scratch.join(format!("{:08x}", clock::random())), files);
    written.and(disk::remove(scratch))
}

fn write_through(dir: &Path, files: impl Iterator<Item = (PathBuf, String)>) -> anyhow::Result<()> {
    let mut group = Vec::new();
    let mut bytes = 0;
    for (path, rows) in files {
        if rows.len() >= LARGE_BYTES {
            disk::write(&path, &compress(rows.as_bytes())?)?;
            continue;
        }
        let plain = dir.join(group.len().to_string());
        disk::write(&plain, rows.as_bytes())?;
        group.push((plain, path));
        bytes += rows.len();
        if group.len() == GROUP_FILES || bytes >= GROUP_BYTES {
            write_group(std::mem::take(&mut group))?;
            bytes = 0;
        }
    }
    if group.is_empty() { Ok(()) } else { write_group(group) }
}

/// Compresses the first file of each pair into the second.
fn write_group(group: Vec<(PathBuf, PathBuf)>) -> anyhow::Result<()> {
    run(command("zstd", &["-q", "--"]).args(group.iter().map(|it| &it.0)), std::io::empty())?;
    group.iter().try_for_each(|(plain, path)| {
        let moved = path.parent().map_or(Ok(()), fs::create_dir_all);
        moved.and_then(|()| fs::rename(plain.with_extension("zst"), path)).context(path.display().to_string())
    })
}
