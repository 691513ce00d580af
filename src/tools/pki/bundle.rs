//! Bundles: tar archives with a node file and its certificates. `holdfast install` unpacks them.
//!
//! | bundle | files |
//! | --- | --- |
//! | a node's | `node-N.toml`, `pki/ca.crt`, `pki/node-N.crt`, `pki/node-N.key`, its at-rest key; the files of `init --domain` that it names |
//! | an operator's | one `node-N.toml`, `pki/ca.crt`, `pki/operator.pem`; from `init`, also `backup.key` |
//!
//! The archive of `node new` lacks `users`, `credentials` and any key file with another name than
//! `init` gives it, because nodes never send keys or passwords over the admin port. `node new`
//! keeps a copy of the new configuration file on the operator's machine, from which `pki rotate-ca`
//! later makes the node's bundle.
#![expect(clippy::disallowed_methods, reason = "this is the edge that reads and writes bundles")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, ensure};
use holdfast_base::clock;
use holdfast_base::config::Config;
pub use holdfast_base::config::at_rest_key_file;
use holdfast_base::tls::pem_file;

use super::service_keys;

/// The name of an installed node file.
pub const NODE_FILE: &str = "node.toml";
pub const OPERATOR_FILE: &str = "pki/operator.pem";
pub const WRAPPING_KEY_FILE: &str = "pki/dkim-wrap.key";
pub const FIRST_DKIM_KEY_FILE: &str = "pki/dkim-first.key";
pub const BACKUP_KEY_FILE: &str = "backup.key";
pub const ACME_CA_FILE: &str = "pki/acme-ca.crt";
/// The files of `init --domain` that all nodes share.
const SHARED_FILES: [&str; 3] = [WRAPPING_KEY_FILE, FIRST_DKIM_KEY_FILE, ACME_CA_FILE];
/// Most bytes of a bundle.
const BUNDLE_BYTES_MAX: u64 = 4 << 20;

/// A file's name, contents and mode.
pub(crate) type File = (String, String, u32);

/// Writes a private tar archive of names, contents and modes. Leaves no partial file.
pub fn write(path: &Path, files: &[File]) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, text, mode) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(*mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(clock::unix_s());
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    let bytes = archive.into_inner()?;
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(&bytes).and_then(|()| file.sync_all()).inspect_err(|_| drop(std::fs::remove_file(path)))
}

/// As [`write()`], but atomically in place of any old bundle.
pub(super) fn replace(path: &Path, files: &[File]) -> std::io::Result<()> {
    let partial = path.with_added_extension("partial");
    drop(fs::remove_file(&partial));
    write(&partial, files)?;
    fs::rename(partial, path)
}

/// True for a file of `init --domain` in the bundle of node `id`. Its operator may have added keys to it since.
pub fn is_service_file(name: &str, id: u64) -> bool {
    SHARED_FILES.contains(&name) || name == BACKUP_KEY_FILE || name == at_rest_key_file(id)
}

/// Returns the keys of `init` that the `node_file` of node `id` uses.
///
/// They come from the authority's directory `pki`. An at-rest key that is not there comes from the node's
/// `old` bundle. A node without one is new, and gets a new key.
pub fn service_files(
    pki: &Path,
    (id, node_file): (u64, &str),
    old: Option<&BTreeMap<String, String>>,
) -> anyhow::Result<Vec<File>> {
    let mut files = Vec::new();
    let at_rest = at_rest_key_file(id);
    let has_own_key = !toml::from_str::<Config>(node_file)?.storage.key_file.as_os_str().is_empty();
    for name in SHARED_FILES.into_iter().chain([&*at_rest]) {
        if !node_file.contains(&format!("\"{name}\"")) && (name != at_rest || has_own_key) {
            continue;
        }
        let text = match pem_file::read_optional(&pki.join(name.trim_start_matches("pki/")))? {
            None if name == at_rest => match old {
                Some(old) => old.get(name).cloned(),
                None => Some(service_keys::keyring()?),
            },
            text => text,
        };
        files.extend(text.map(|text| (name.into(), text, if is_secret(name) { 0o600 } else { 0o644 })));
    }
    Ok(files)
}

pub fn is_secret(name: &str) -> bool {
    name.ends_with(".key") || name.ends_with(".pem")
}

/// Reads a bundle's files by the names under which they are installed.
pub fn read(bundle: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let is_plain = |name: &str| {
        !name.starts_with('.') && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
    };
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(fs::File::open(bundle)?.take(BUNDLE_BYTES_MAX)).entries()? {
        let mut entry = entry.ok().context("it is no tar archive, or is cut short")?;
        if entry.header().entry_type().is_dir() {
            continue;
        }
        let path = entry.path()?.to_string_lossy().trim_start_matches("./").to_owned();
        let name = match path.strip_prefix("pki/") {
            Some(name) => (is_plain(name) && !name.is_empty()).then(|| path.clone()),
            None if path == BACKUP_KEY_FILE => Some(path.clone()),
            None => (is_plain(&path) && path.ends_with(".toml")).then(|| NODE_FILE.into()),
        };
        let name = name.filter(|_| entry.header().entry_type().is_file());
        let name = name.with_context(|| format!("it holds {path:?}, which belongs in no bundle"))?;
        let mut text = String::new();
        entry.read_to_string(&mut text).with_context(|| path.clone())?;
        ensure!(text.len() as u64 == entry.size(), "it is cut short; copy it again");
        ensure!(files.insert(name, text).is_none(), "it holds a second {path}; install one node's bundle");
    }
    let has_key = files.keys().any(|name| is_secret(name));
    ensure!(
        has_key && files.contains_key(NODE_FILE) && files.contains_key("pki/ca.crt"),
        "it is no whole bundle from `init --bundle` or `node new`"
    );
    Ok(files)
}
