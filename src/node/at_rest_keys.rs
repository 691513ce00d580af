//! Reads `[storage] key_file`: the keys that encrypt the log ([`holdfast_storage::encryption`]).
//!
//! Data from before the active key is rewritten by compaction, at up to 10 MiB/s and only with free
//! space. A leader cannot finish while it keeps old entries for a member that is down. The deleted
//! old index may survive on the drive. There is no way back: to turn encryption off, or to run a
//! version without it, the node must be replaced.

use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::config::secret_file;
use holdfast_base::tls::pem_file;
use holdfast_storage::Keyring;
use holdfast_storage::encryption::KeyId;

/// The file of a data directory that has the path of its keys, and in a second line the id of the first.
const PLACE_FILE: &str = "key-path";

/// Reads the keys; without a file there are none.
///
/// # Errors
/// If it cannot be read, anybody may read it, or it is no keyring.
pub fn keyring(file: &Path) -> anyhow::Result<Keyring> {
    named_keyring("[storage] key_file", file)
}

/// Notes in the data directory where its key is, so that nobody has to look for it in an emergency.
///
/// # Errors
/// If the note cannot be written.
pub(crate) fn note_place(config: &Config, active: Option<KeyId>) -> anyhow::Result<()> {
    let Some(id) = active else { return Ok(()) };
    let note = config.node.data_dir.join(PLACE_FILE);
    let text = format!("{}\n{id}\n", std::path::absolute(&config.storage.key_file)?.display());
    if pem_file::read_optional(&note)?.is_some_and(|it| it == text) {
        Ok(())
    } else {
        pem_file::replace(&note, &text, 0o600)
    }
}

/// Returns the path and the id that [`note_place`] has written.
fn noted(dir: &Path) -> Option<(PathBuf, String)> {
    let text = pem_file::read(&dir.join(PLACE_FILE)).ok()?;
    let (path, id) = text.trim_end().rsplit_once('\n')?;
    Some((path.into(), id.into()))
}

/// Words the loss of the key with which the data directory was last written.
pub fn why_lost(config: &Config) -> Option<String> {
    let (path, id) = noted(&config.node.data_dir)?;
    let ids = keyring(&config.storage.key_file).ok()?.ids();
    ids.iter().all(|it| it.to_string() != id).then(|| {
        format!(
            "the mail is encrypted with the at-rest key {id}, which was in {}. Put that key back, or replace the node",
            path.display()
        )
    })
}

/// Reads the keys of a stopped node's directory: those `named` by `--key-file`, or else those that it last used.
///
/// # Errors
/// As [`keyring`].
pub fn of_directory(dir: &Path, named: Option<&Path>) -> anyhow::Result<Keyring> {
    // A log that was set aside lies in a folder of the directory.
    let noted = noted(dir).or_else(|| noted(&dir.join(".."))).map(|it| it.0).filter(|it| it.exists());
    named_keyring("--key-file", named.or(noted.as_deref()).unwrap_or(Path::new("")))
}

/// As [`keyring`]; errors name `setting` as the origin of `file`.
pub fn named_keyring(setting: &str, file: &Path) -> anyhow::Result<Keyring> {
    if file.as_os_str().is_empty() {
        return Ok(Keyring::default());
    }
    let text = secret_file::read(setting, file)?;
    Keyring::parse(&text).with_context(|| format!("{setting} = {}", file.display()))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "files of the test's own")]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_key_file_is_read_unless_everybody_may() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("at-rest.key");
        let say = |text: &str, mode: u32| {
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
            keyring(&file).map(|keys| keys.active_key().is_some()).map_err(|e| format!("{e:#}"))
        };
        let key = "00ff".repeat(16);
        assert_eq!(say(&format!("# since May\n{key}\n"), 0o640), Ok(true));
        assert!(say(&key, 0o644).unwrap_err().contains("everybody may read it (mode 644)"));
        assert!(say(&format!("{key}\n12\n"), 0o600).unwrap_err().contains("line 2 is not a key"));
        assert!(say("# none yet\n", 0o600).unwrap_err().contains("no key in it"));
        assert!(say(&format!("{key}\n{key}\n"), 0o600).unwrap_err().contains("two keys with the id"));
        assert!(keyring(Path::new("")).unwrap().active_key().is_none(), "none is asked for");
    }
}
