//! Reads `[storage] key_file`: the keys that encrypt the log ([`holdfast_storage::encryption`]).
//!
//! Data from before the active key is rewritten by compaction, at up to 10 MiB/s and only with free
//! space. A leader cannot finish while it keeps old entries for a member that is down. The deleted
//! old index may survive on the drive. There is no way back: to turn encryption off, or to run a
//! version without it, the node must be replaced.

use std::path::Path;

use anyhow::Context;
use holdfast_base::config::secret_file;
use holdfast_storage::Keyring;

/// Reads the keys; without a file there are none.
///
/// # Errors
/// If it cannot be read, anybody may read it, or it is no keyring.
pub fn keyring(file: &Path) -> anyhow::Result<Keyring> {
    named_keyring("[storage] key_file", file)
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
