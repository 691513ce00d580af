//! Finds the files of mail below a path, as mail programs and servers keep them.
//!
//! | at the path | is read | is left out, and named |
//! | --- | --- | --- |
//! | a Maildir | `cur` and `new` | its other folders, whose names depend on the language |
//! | another folder | all files and folders | for ham, those with a usual name for junk or trash |
//!
//! What is left out is read if the operator names it.

use std::fs;
use std::path::{Path, PathBuf};

/// Deepest folder, which also ends a loop of links.
const DEPTH_MAX: usize = 8;
const JUNK_NAMES: [&str; 9] = [
    "bulk mail",
    "deleted items",
    "deleted messages",
    "junk",
    "junk e-mail",
    "junk email",
    "junk mail",
    "spam",
    "trash",
];
/// Extensions of the indexes and envelopes that lie beside mail.
const SIDE_FILES: [&str; 2] = ["json", "msf"];

/// The files below one path.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) files: Vec<PathBuf>,
    pub(super) left_out: Vec<PathBuf>,
}

fn is_junk(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let name = name.trim_end_matches(".gz").trim_end_matches(".mbox").trim_end_matches(".sbd");
    // Maildir++ writes a folder as `.Junk` or `.INBOX.Junk`.
    JUNK_NAMES.contains(&name.rsplit('.').next().unwrap_or_default())
}

impl Listing {
    pub(super) fn of(root: &Path, is_spam: bool) -> Listing {
        let mut listing = Listing::default();
        listing.add(root, is_spam, 0);
        listing.files.sort();
        listing.left_out.sort();
        listing
    }

    fn add(&mut self, path: &Path, is_spam: bool, depth: usize) {
        let Some(entries) = fs::read_dir(path).ok().filter(|_| depth < DEPTH_MAX) else {
            let is_side_file = path.extension().is_some_and(|it| SIDE_FILES.iter().any(|side| it == *side));
            return self.files.extend((!is_side_file).then(|| path.into()));
        };
        let is_maildir = ["cur", "new"].iter().all(|it| path.join(it).is_dir());
        for entry in entries.flatten().map(|it| it.path()) {
            let is_named = |names: &[&str]| names.iter().any(|it| entry.ends_with(it));
            if is_maildir && !is_named(&["cur", "new"]) {
                // The files here are the server's indexes.
                self.left_out.extend((entry.is_dir() && !is_named(&["tmp"])).then_some(entry));
            } else if !is_spam && is_junk(&entry) {
                self.left_out.push(entry);
            } else {
                self.add(&entry, is_spam, depth + 1);
            }
        }
    }
}
