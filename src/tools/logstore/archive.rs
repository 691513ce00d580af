//! The place of the archives: a directory, or an rclone remote. Paths are relative to it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::disk;
use super::programs::{self, Failed};

/// Makes rclone give up soon, because the store repeats each step itself.
const BOUNDS: [&str; 4] = ["--retries=1", "--low-level-retries=2", "--contimeout=10s", "--timeout=60s"];
/// Without it rclone tries to create the bucket, which a key for one bucket may not.
const NO_BUCKET_CHECK: &str = "--s3-no-check-bucket";
/// rclone's status for a directory that does not exist.
const NO_DIRECTORY: i32 = 3;

pub(super) enum Archive {
    Directory(PathBuf),
    Remote(String),
}

fn rclone(arguments: &[&str], files: &[String]) -> anyhow::Result<Vec<u8>> {
    let listed = (!files.is_empty()).then_some("--files-from-raw=-");
    programs::run(
        programs::command("rclone", arguments).args(BOUNDS).args(listed),
        files.join("\n").as_bytes(),
    )
}

fn unless_absent(result: anyhow::Result<Vec<u8>>) -> anyhow::Result<Vec<u8>> {
    result.or_else(|why| {
        if why.downcast_ref::<Failed>().is_some_and(|it| it.status == Some(NO_DIRECTORY)) {
            Ok(Vec::new())
        } else {
            Err(why)
        }
    })
}

impl Archive {
    pub(super) fn open(setting: &str) -> anyhow::Result<Archive> {
        if setting.starts_with('/') {
            return Ok(Archive::Directory(setting.into()));
        }
        if let Some(file) = std::env::var_os("RCLONE_CONFIG")
            && let Err(why) = File::open(&file)
            && why.kind() == std::io::ErrorKind::PermissionDenied
        {
            let file = file.display();
            anyhow::bail!(
                "this user may not read {file}; run `chgrp holdfast-logs {file}; chmod 640 {file}`"
            );
        }
        let slash = if setting.ends_with([':', '/']) { "" } else { "/" };
        rclone(&["version"], &[]).map(|_| Archive::Remote(format!("{setting}{slash}")))
    }

    /// Writes a small file and removes it, so that a missing right shows before the first day is over.
    pub(super) fn probe(&self, store: &str) -> anyhow::Result<()> {
        let file = format!("probe-{store}");
        match self {
            Archive::Directory(dir) => {
                return disk::write(&dir.join(&file), b"probe").and_then(|()| disk::remove(&dir.join(&file)));
            }
            Archive::Remote(remote) => {
                let write = |flags: &[&str]| {
                    programs::run(
                        programs::command("rclone", &["rcat", &format!("{remote}{file}")])
                            .args(BOUNDS)
                            .args(flags),
                        &b"probe"[..],
                    )
                };
                // The second try creates a missing bucket, if the key may do that.
                write(&[NO_BUCKET_CHECK]).or_else(|why| write(&[]).or(Err(why)))?;
            }
        }
        self.delete(&[file])
    }

    /// Copies a tree into the archive, and compares what has arrived.
    pub(super) fn put(&self, tree: &Path) -> anyhow::Result<()> {
        let from = &*tree.to_string_lossy();
        // The manifest goes last, so that it lists nothing that is absent.
        match self {
            Archive::Directory(dir) => {
                disk::names(tree)?
                    .iter()
                    .filter(|it| *it != "manifests")
                    .try_for_each(|it| disk::copy_tree(&tree.join(it), &dir.join(it)))?;
                disk::copy_tree(&tree.join("manifests"), &dir.join("manifests"))
                    .and_then(|()| disk::sync(dir))
            }
            Archive::Remote(remote) => {
                ["--exclude=/manifests/**", "--include=/manifests/**"].iter().try_for_each(|part| {
                    rclone(
                        &["copy", "--ignore-times", NO_BUCKET_CHECK, "--no-traverse", part, from, remote],
                        &[],
                    )?;
                    rclone(&["check", "--one-way", "--download", part, from, remote], &[]).map(drop)
                })
            }
        }
    }

    /// Copies the directory `path` to the same path below `root`.
    pub(super) fn get(&self, path: &str, root: &Path) -> anyhow::Result<()> {
        match self {
            Archive::Directory(dir) => disk::copy_tree(&dir.join(path), &root.join(path)),
            Archive::Remote(remote) => unless_absent(rclone(
                &["copy", &format!("{remote}{path}"), &root.join(path).to_string_lossy()],
                &[],
            ))
            .map(drop),
        }
    }

    pub(super) fn read(&self, file: &str, offset: u64, bytes_max: u64) -> anyhow::Result<Vec<u8>> {
        match self {
            Archive::Directory(dir) => {
                let mut file = File::open(dir.join(file))?;
                let mut bytes = Vec::new();
                file.seek(SeekFrom::Start(offset))?;
                Ok(file.take(bytes_max).read_to_end(&mut bytes).map(|_| bytes)?)
            }
            Archive::Remote(remote) => rclone(
                &[
                    "cat",
                    &format!("--offset={offset}"),
                    &format!("--count={bytes_max}"),
                    &format!("{remote}{file}"),
                ],
                &[],
            ),
        }
    }

    /// Reads `files` whole, and returns the digests of those that exist.
    pub(super) fn digests(&self, files: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
        Ok(match self {
            Archive::Directory(dir) => files
                .iter()
                .filter_map(|it| {
                    Some((it.clone(), disk::sha256(File::open(dir.join(it)).ok()?).unwrap_or_default()))
                })
                .collect(),
            Archive::Remote(_) if files.is_empty() => BTreeMap::new(),
            Archive::Remote(remote) => {
                let lines = String::from_utf8(unless_absent(rclone(
                    &["hashsum", "sha256", "--download", remote],
                    files,
                ))?)?;
                lines
                    .lines()
                    .filter_map(|it| it.split_once("  "))
                    .map(|(digest, file)| (file.into(), digest.into()))
                    .collect()
            }
        })
    }

    pub(super) fn delete(&self, files: &[String]) -> anyhow::Result<()> {
        match self {
            // Without a list, rclone would delete everything.
            _ if files.is_empty() => Ok(()),
            Archive::Remote(remote) => rclone(&["delete", remote], files).map(drop),
            Archive::Directory(dir) => {
                for file in files {
                    if file.starts_with("keys/") {
                        disk::shred(&dir.join(file))?
                    } else {
                        disk::remove(&dir.join(file))?
                    }
                    dir.join(file).parent().map(std::fs::remove_dir);
                }
                disk::sync(dir)
            }
        }
    }
}
