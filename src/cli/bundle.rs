//! Packs the bundles of a new cluster, and installs a bundle on its machine.
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes and unpacks bundles")]

use std::fs::{self, DirBuilder, Permissions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_base::config::Config;

use super::access::OPERATOR_DIR;
pub(super) use holdfast_tools::pki::bundle::write;
use holdfast_tools::pki::bundle::{
    BACKUP_KEY_FILE, NODE_FILE, OPERATOR_FILE, is_secret, is_service_file, read, service_files,
};

/// The directory of a node's files, as the Debian package's unit expects it.
const NODE_DIR: &str = "/etc/holdfast";

/// The arguments of `install`.
#[derive(Args)]
pub(super) struct Options {
    /// A bundle from `init --bundle`, `node new` or `pki rotate-ca`
    bundle: PathBuf,
    /// The directory to fill [default: /etc/holdfast; for an operator's bundle ~/.config/holdfast]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Replace the installed certificates and their keys, and keep the configuration file and all other keys
    #[arg(long)]
    replace_certificates: bool,
}

/// Packs the files that `init` wrote to `dir` into a bundle for each node and one for the operator.
pub(super) fn write_all(dir: &Path, ids: &[u64]) -> anyhow::Result<()> {
    let node = |id: &u64| {
        let names = [format!("node-{id}.toml"), format!("pki/node-{id}.crt"), format!("pki/node-{id}.key")];
        (format!("node-{id}.tar"), names.to_vec(), Some(*id))
    };
    // A datacenter that joins a service uses the first one's.
    let backup_key = dir.join(BACKUP_KEY_FILE).exists().then(|| BACKUP_KEY_FILE.into());
    let operator = ids.first().map(|id| {
        (
            "operator.tar".into(),
            [format!("node-{id}.toml"), OPERATOR_FILE.into()].into_iter().chain(backup_key).collect(),
            None,
        )
    });
    for (bundle, names, node) in ids.iter().map(node).chain(operator) {
        let read = |name: String| {
            Ok((
                name.clone(),
                fs::read_to_string(dir.join(&name))?,
                if is_secret(&name) { 0o600 } else { 0o644 },
            ))
        };
        let pack = || {
            let mut files = names
                .into_iter()
                .chain(["pki/ca.crt".into()])
                .map(read)
                .collect::<std::io::Result<Vec<_>>>()?;
            if let Some(id) = node {
                let more = service_files(&dir.join("pki"), (id, &files[0].1), None)?;
                files.extend(more);
            }
            anyhow::Ok(write(&dir.join(&bundle), &files)?)
        };
        pack().with_context(|| format!("writing {bundle}"))?;
    }
    Ok(())
}

/// Unpacks a bundle. Refuses before it writes anything if a file with other content is in the way.
pub(super) fn install(options: &Options) -> anyhow::Result<()> {
    let name = options.bundle.display().to_string();
    let mut files = read(&options.bundle).context(name.clone())?;
    let config = Config::parse(NODE_FILE, &files[NODE_FILE], Path::new("")).context(name)?;
    let is_operator = files.contains_key(OPERATOR_FILE);
    let dir = match &options.dir {
        Some(dir) => dir.clone(),
        None if is_operator => {
            std::env::home_dir().context("there is no home directory; use --dir")?.join(OPERATOR_DIR)
        }
        None => NODE_DIR.into(),
    };
    let keeps_node_file = options.replace_certificates && dir.join(NODE_FILE).exists();
    if keeps_node_file {
        check_same_owner(&dir, &config, is_operator)?;
        files.remove(NODE_FILE);
    }
    // Replacing a key that has been rotated since would make the node's mail unreadable.
    let is_kept = |name: &str| options.replace_certificates && is_service_file(name, config.node.id);
    files.retain(|name, _| !is_kept(name) || !dir.join(name).exists());
    for (name, text) in &files {
        let path = dir.join(name);
        let is_free = options.replace_certificates
            || !path.exists()
            || fs::read_to_string(&path).is_ok_and(|present| present == *text);
        ensure!(
            is_free,
            "{} exists with other content: move it away, or use --dir or --replace-certificates; nothing was changed",
            path.display()
        );
    }
    // The node file comes last, because the unit starts only once it exists.
    for (name, text) in files.iter().rev() {
        let secret_mode = if is_operator { 0o600 } else { 0o640 };
        put(&dir, name, text, if is_secret(name) { secret_mode } else { 0o644 })
            .with_context(|| format!("writing {} (does this need root?)", dir.join(name).display()))?;
    }
    let file = std::path::absolute(dir.join(NODE_FILE))?.display().to_string();
    let cluster = config.cluster.id;
    match is_operator {
        _ if keeps_node_file => println!("replaced the certificates in {}", dir.join("pki").display()),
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

/// Refuses to mix the certificates of `bundled` with the node file of another node or cluster.
fn check_same_owner(dir: &Path, bundled: &Config, is_operator: bool) -> anyhow::Result<()> {
    let file = dir.join(NODE_FILE);
    let Config { node, cluster, .. } = Config::load(&file)?;
    ensure!(
        cluster.id == bundled.cluster.id && (is_operator || node.id == bundled.node.id),
        "{} is that of node {} of cluster {}, and the bundle is for another; nothing was changed",
        file.display(),
        node.id,
        cluster.id
    );
    Ok(())
}

/// Writes a file atomically. It gets the group of `dir`, through which the node's user reads its key.
fn put(dir: &Path, name: &str, text: &str, mode: u32) -> std::io::Result<()> {
    let pki = dir.join("pki");
    let path = dir.join(name);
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
