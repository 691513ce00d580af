//! Bundles: tar archives with a node file and its certificates. `holdfast install` unpacks them.
//!
//! | bundle | files |
//! | --- | --- |
//! | a node's | `node-N.toml`, `pki/ca.crt`, `pki/node-N.crt`, `pki/node-N.key` |
//! | an operator's | one `node-N.toml`, `pki/ca.crt`, `pki/operator.pem` |
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes and unpacks bundles")]

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_relay::clock;
use holdfast_relay::config::Config;

/// The directory of a node's files, as the Debian package's unit expects it.
const NODE_DIR: &str = "/etc/holdfast";
/// The name of an installed node file.
const NODE_FILE: &str = "node.toml";
const OPERATOR_FILE: &str = "pki/operator.pem";
/// Most bytes of a bundle.
const BUNDLE_BYTES_MAX: u64 = 4 << 20;

/// The arguments of `install`.
#[derive(Args)]
pub(super) struct Options {
    /// A bundle from `init --bundle` or `node new`
    bundle: PathBuf,
    /// The directory to fill [default: /etc/holdfast; for an operator's bundle ~/.config/holdfast]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// Writes a private tar archive of names, contents and modes. Leaves no partial file.
pub(super) fn write(path: &Path, files: &[(String, String, u32)]) -> std::io::Result<()> {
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
    file.write_all(&bytes).inspect_err(|_| drop(std::fs::remove_file(path)))
}

/// Packs the files that `init` wrote to `dir` into a bundle for each node and one for the operator.
pub(super) fn write_all(dir: &Path, ids: &[u64]) -> anyhow::Result<()> {
    let node = |id| {
        let names = [format!("node-{id}.toml"), format!("pki/node-{id}.crt"), format!("pki/node-{id}.key")];
        (format!("node-{id}.tar"), names.to_vec())
    };
    let operator =
        ids.first().map(|id| ("operator.tar".into(), vec![format!("node-{id}.toml"), OPERATOR_FILE.into()]));
    for (bundle, names) in ids.iter().map(node).chain(operator) {
        let read = |name: String| {
            Ok((
                name.clone(),
                fs::read_to_string(dir.join(&name))?,
                if is_secret(&name) { 0o600 } else { 0o644 },
            ))
        };
        let files: std::io::Result<Vec<_>> =
            names.into_iter().chain(["pki/ca.crt".into()]).map(read).collect();
        files
            .and_then(|files| write(&dir.join(&bundle), &files))
            .with_context(|| format!("writing {bundle}"))?;
    }
    Ok(())
}

fn is_secret(name: &str) -> bool {
    name.ends_with(".key") || name.ends_with(".pem")
}

/// Reads a bundle's files by the names under which they are installed.
fn read(bundle: &Path) -> anyhow::Result<BTreeMap<String, String>> {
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

/// Unpacks a bundle. Refuses before it writes anything if a file with other content is in the way.
pub(super) fn install(options: &Options) -> anyhow::Result<()> {
    let name = options.bundle.display().to_string();
    let files = read(&options.bundle).context(name.clone())?;
    let config = Config::parse(NODE_FILE, &files[NODE_FILE], Path::new("")).context(name)?;
    let is_operator = files.contains_key(OPERATOR_FILE);
    let dir = match &options.dir {
        Some(dir) => dir.clone(),
        None if is_operator => {
            std::env::home_dir().context("there is no home directory; use --dir")?.join(".config/holdfast")
        }
        None => NODE_DIR.into(),
    };
    for (name, text) in &files {
        let path = dir.join(name);
        let is_free = !path.exists() || fs::read_to_string(&path).is_ok_and(|present| present == *text);
        ensure!(
            is_free,
            "{} exists with other content: move it away, or use --dir; nothing was changed",
            path.display()
        );
    }
    // The node file comes last, because the unit starts only once it exists.
    for (name, text) in files.iter().rev() {
        let secret_mode = if is_operator { 0o600 } else { 0o640 };
        put(&dir, name, text, if is_secret(name) { secret_mode } else { 0o644 })
            .with_context(|| format!("writing {} (does this need root?)", dir.join(name).display()))?;
    }
    let (file, cluster) =
        (std::path::absolute(dir.join(NODE_FILE))?.display().to_string(), config.cluster.id);
    match is_operator {
        true => println!(
            "installed an operator's access to cluster {cluster}; next:\n  export HOLDFAST_CONFIG={file}\n  holdfast status"
        ),
        false => println!(
            "installed node {} of cluster {cluster}; delete the bundle, which holds its key. Next:\n  \
             # review postmaster, tls_cert and tls_key in {file}\n  \
             holdfast doctor --config {file}\n  systemctl enable --now --no-block holdfast",
            config.node.id
        ),
    }
    Ok(())
}

/// Writes a file atomically. It gets the group of `dir`, through which the node's user reads its key.
fn put(dir: &Path, name: &str, text: &str, mode: u32) -> std::io::Result<()> {
    let (pki, path) = (dir.join("pki"), dir.join(name));
    if !pki.exists() {
        DirBuilder::new().recursive(true).mode(0o750).create(&pki)?;
        // The umask may have taken the group's rights.
        fs::set_permissions(&pki, Permissions::from_mode(0o750))?;
        std::os::unix::fs::chown(&pki, None, Some(fs::metadata(dir)?.gid()))?;
    }
    let partial = path.with_extension("partial");
    let mut file =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    fchown(&file, None, Some(fs::metadata(dir)?.gid()))?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(partial, path)
}
