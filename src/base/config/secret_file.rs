//! Reads files of keys and passwords. A file that other users can access is refused.
#![expect(clippy::disallowed_methods, reason = "settings, not the data directory")]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, anyhow, bail};
use argon2::Argon2;
use holdfast_core::text::hex;

use super::common::CONTENTS_SUFFIX;
use super::node_file::Config;

/// Bytes of a digest that leave the node: enough to notice a change, too few to confirm a guessed password.
const DIGEST_BYTES: usize = 2;

/// The answer to a path for which [`has_table_type`] is true.
pub const TABLE_TYPE_REMEDY: &str = "name the table's source file alone, without its type such as hash:";

/// True if there is no such file, and its path is written as a Postfix table's: `hash:/etc/postfix/users`.
pub fn has_table_type(file: &Path) -> bool {
    let is_type = |it: &str| !it.is_empty() && it.chars().all(|c| c.is_ascii_alphabetic());
    // A relative path has been joined to a folder by now.
    let starts_with_type = |part: &str| part.split_once(':').is_some_and(|(start, _)| is_type(start));
    file.to_string_lossy().split('/').any(starts_with_type) && !file.exists()
}

/// Reads the file that a setting names.
///
/// # Errors
/// If it cannot be read, or everybody may read it.
pub fn read(setting: &str, file: &Path) -> anyhow::Result<String> {
    let at = || format!("{setting} = {}", file.display());
    if has_table_type(file) {
        bail!("{}: {TABLE_TYPE_REMEDY}", at());
    }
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

/// Hashes the entries in `text` with Argon2id. Their order, comments and the case of hosts do not count.
fn digest(text: &str, cluster: &str) -> anyhow::Result<String> {
    let normal = |(_, line): (usize, &str)| match line.split_once(char::is_whitespace) {
        Some((host, rest)) => format!("{} {}", host.to_ascii_lowercase(), rest.trim()),
        None => line.into(),
    };
    let mut entries = Vec::from_iter(lines(text).map(normal));
    entries.sort();
    let salt = format!("holdfast drift {cluster}");
    let mut output = [0; 32];
    let hashed =
        Argon2::default().hash_password_into(entries.join("\n").as_bytes(), salt.as_bytes(), &mut output);
    hashed.map_err(|why| anyhow!("hashing a password file: {why}"))?;
    Ok(hex(&output[..DIGEST_BYTES]))
}

impl Config {
    /// Returns a line `name.contents = digest` for `credentials` and for each listener's `users`.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn password_digests(&self) -> anyhow::Result<String> {
        let credentials = Some(&self.delivery.credentials).filter(|file| !file.as_os_str().is_empty());
        let users = self.smtp.listener.iter().filter_map(|listener| {
            Some((format!("smtp.listener.{}.users", listener.name.escape_debug()), listener.users.as_ref()?))
        });
        let line = |(name, file): (String, &std::path::PathBuf)| {
            Ok(format!("{name}{CONTENTS_SUFFIX} = {}\n", digest(&read(&name, file)?, &self.cluster.id)?))
        };
        credentials
            .map(|file| ("delivery.credentials".into(), file))
            .into_iter()
            .chain(users)
            .map(line)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_follows_the_entries_and_the_cluster() {
        let of = |text, cluster| digest(text, cluster).unwrap();
        let known = of("a.example ann:one\nb.example bob:two\n", "c");
        assert_eq!(of("# relays\nB.example   bob:two\n\na.example ann:one", "c"), known);
        assert_ne!(of("a.example ann:One\nb.example bob:two\n", "c"), known);
        assert_ne!(of("a.example ann:one\nb.example bob:two\n", "d"), known);
    }
}
