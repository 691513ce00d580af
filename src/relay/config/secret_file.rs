//! Reads files of keys and passwords. A file that other users can access is refused.
#![expect(clippy::disallowed_methods, reason = "settings, not the data directory")]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, bail};

/// Reads the file that a setting names.
///
/// # Errors
/// If it cannot be read, or everybody may read it.
pub fn read(setting: &str, file: &Path) -> anyhow::Result<String> {
    let at = || format!("{setting} = {}", file.display());
    let mode = std::fs::metadata(file).with_context(at)?.permissions().mode();
    if mode & 0o007 != 0 {
        bail!(
            "{}: everybody may read it (mode {:o}); make that `chmod o= {}`",
            at(),
            mode & 0o777,
            file.display()
        );
    }
    std::fs::read_to_string(file).with_context(at)
}

/// The lines of such a file that say something, with their numbers.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().map(str::trim).zip(1..).map(|(line, number)| (number, line));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}
