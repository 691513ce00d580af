//! Searches the files of a data directory for the bodies of test messages.
//!
//! The search reads raw bytes and ignores the log's own bookkeeping. It also decrypts every record
//! that the node's at-rest keys open, because such a body is still readable.
#![expect(clippy::disallowed_methods, reason = "the search must not rely on the log")]

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::drill_domain;
use holdfast_storage::Bytes;
use holdfast_storage::record::MAGIC;
use memchr::memmem;
use serde::{Deserialize, Serialize};

use crate::operations::context::Operations;
use crate::operations::error::OperationError;

/// Length of the name that follows each canary.
pub const NAME_BYTES: usize = 8;
/// Largest message of a drill. Its whole record fits into the overlap of two reads.
pub const MESSAGE_BYTES_MAX: usize = 128 << 10;
const OVERLAP_BYTES: usize = 2 * MESSAGE_BYTES_MAX;
const READ_BYTES: u64 = 4 << 20;
/// Names at which the search stops counting.
const NAMES_MAX: usize = 1 << 20;
/// Allowance for steps of the wall clock, which dates the files.
const CLOCK_MARGIN: Duration = Duration::from_mins(5);

/// Returns the text that every line in the bodies of drill `id` holds, before the message's name.
pub fn canary(id: &str) -> String {
    format!("holdfast-canary-{id}:")
}

/// The result of searching one data directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SearchResult {
    /// Messages with a readable part of their body.
    pub readable: usize,
    /// The first file with such a part.
    pub file: Option<String>,
    /// Bytes read.
    pub bytes: u64,
}

/// A search for the names that follow a canary.
pub struct BodySearch<'a> {
    /// The text before each name.
    pub canary: &'a str,
    /// Skips files that have not changed for longer.
    pub changed_within: Duration,
    /// Opens the encrypted record at the start of its argument.
    pub decrypt: &'a dyn Fn(&[u8]) -> Option<Bytes>,
}

impl BodySearch<'_> {
    /// Searches `dir` and its subdirectories.
    ///
    /// # Errors
    /// If a file cannot be read. One that is deleted meanwhile is skipped.
    pub fn run(&self, dir: &Path) -> io::Result<SearchResult> {
        let mut result = SearchResult::default();
        let mut names = BTreeSet::new();
        // The trailing slash follows a link to the directory itself.
        let mut paths = vec![dir.join("")];
        while let Some(path) = paths.pop() {
            let visited = path.symlink_metadata().and_then(|file| {
                if file.is_dir() && !path.ends_with("lost+found") {
                    for entry in path.read_dir()? {
                        paths.push(entry?.path());
                    }
                } else if file.is_file()
                    && file.modified()?.elapsed().unwrap_or_default() <= self.changed_within
                {
                    result.bytes += self.search_file(&path, &mut names)?;
                }
                Ok(())
            });
            if let Err(error) = visited
                && (error.kind() != io::ErrorKind::NotFound || path == dir)
            {
                return Err(io::Error::other(format!("{}: {error}", path.display())));
            }
            if !names.is_empty() {
                result.file.get_or_insert_with(|| path.display().to_string());
            }
        }
        Ok(SearchResult { readable: names.len(), ..result })
    }

    fn search_file(&self, path: &Path, names: &mut BTreeSet<[u8; NAME_BYTES]>) -> io::Result<u64> {
        let mut collect = |bytes: &[u8]| {
            for at in memmem::find_iter(bytes, self.canary) {
                let name = bytes[at + self.canary.len()..].first_chunk::<NAME_BYTES>();
                names.extend(name.filter(|_| names.len() < NAMES_MAX));
            }
        };
        let file = File::open(path)?;
        let mut window = Vec::new();
        let mut total = 0;
        loop {
            match (&file).take(READ_BYTES).read_to_end(&mut window)? {
                0 => return Ok(total),
                read => total += read as u64,
            }
            collect(&window);
            for body in memmem::find_iter(&window, &MAGIC).filter_map(|at| (self.decrypt)(&window[at..])) {
                collect(&body);
            }
            window.drain(..window.len().saturating_sub(OVERLAP_BYTES));
        }
    }
}

impl Operations {
    /// Searches this node's files for the bodies of drill `id`, which began `age` ago.
    ///
    /// # Errors
    /// If that drill does not run, or a file cannot be read.
    pub async fn search_drill_bodies(&self, id: &str, age: Duration) -> Result<SearchResult, OperationError> {
        if !lock(&self.queue).routes().contains_key(&format!("{id}{}", drill_domain::SUFFIX)) {
            return Err(OperationError::NotFound("the drill has ended".into()));
        }
        let dir = self.drill.data_dir.clone().lock_owned().await;
        let cluster = self.cluster.clone();
        let canary = canary(id);
        let search = holdfast_cluster::blocking(move || {
            let changed_within = age.saturating_add(CLOCK_MARGIN);
            BodySearch { canary: &canary, changed_within, decrypt: &|bytes| cluster.decrypt_found(bytes) }
                .run(&dir)
        });
        match search.await {
            Ok(found) => found.map_err(|error| OperationError::Incomplete(error.to_string())),
            Err(_) => Err(OperationError::Incomplete("the search was cut short".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_across_two_reads_and_a_missing_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let search = BodySearch { canary: "canary:", changed_within: Duration::MAX, decrypt: &|_| None };
        let inner = dir.path().join("index");
        assert!(search.run(&inner).is_err());
        std::fs::create_dir_all(&inner).unwrap();
        for before_end in [3, 10, 100] {
            let mut bytes = vec![0; READ_BYTES as usize - before_end];
            bytes.extend(format!("canary:{before_end:08}").bytes());
            std::fs::write(inner.join(before_end.to_string()), bytes).unwrap();
        }
        assert_eq!(search.run(dir.path()).unwrap().readable, 3);
    }
}
