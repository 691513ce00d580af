//! Access to the source tree, and the form in which checks report offenders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Folders that contain the product's code.
pub(super) const PRODUCT_FOLDERS: [&str; 3] = ["src", "cluster/src", "storage/src"];

/// File contents by path, relative to the repository's root.
pub(super) type Sources = BTreeMap<String, String>;

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace's root").into()
}

/// Reads all files of the repository that have this `extension`.
pub(super) fn read_all(extension: &str) -> Sources {
    let mut found = Sources::new();
    read_folder(&root(), extension, &mut found);
    assert!(!found.is_empty(), "no .{extension} files found");
    found
}

fn read_folder(folder: &Path, extension: &str, found: &mut Sources) {
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with(".git") {
            read_folder(&path, extension, found);
        } else if path.extension().is_some_and(|e| e == extension) {
            let relative = path.strip_prefix(root()).unwrap().display().to_string();
            found.insert(relative, std::fs::read_to_string(&path).unwrap());
        }
    }
}

/// Returns the folder of each of the product's crates, by its name without `holdfast_`.
pub(super) fn crates(sources: &Sources) -> BTreeMap<&str, &str> {
    let folders = sources.keys().filter_map(|file| file.strip_suffix("/lib.rs"));
    let named = folders.filter_map(|folder| match folder.split_once('/')? {
        ("src", name) if !name.contains('/') => Some((name, folder)),
        (name @ ("cluster" | "storage"), "src") => Some((name, folder)),
        _ => None,
    });
    named.collect()
}

/// Builds a tree from `(path, text)` pairs, to test a check itself.
pub(super) fn forged(files: &[(&str, &str)]) -> Sources {
    files.iter().map(|(path, text)| (path.to_string(), text.to_string())).collect()
}

/// Fails with the whole list, if there is any offender.
#[track_caller]
pub(super) fn assert_none(offenders: &[String]) {
    assert!(offenders.is_empty(), "{} found:\n{}", offenders.len(), offenders.join("\n"));
}
