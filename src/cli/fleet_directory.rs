//! The directory in `HOLDFAST_FLEET`: the operator's node file and identity for each cluster.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Arg, Args};

use super::access::Access;

/// The environment variable that names the directory.
pub(super) const VARIABLE: &str = "HOLDFAST_FLEET";
const LAYOUT: &str = "needs one subdirectory for each cluster, named like it, as `holdfast init` wrote it";

/// The clusters that the operator can reach.
pub(super) struct FleetDirectory {
    /// The directory.
    pub(super) path: PathBuf,
    /// The access to each cluster, by the name of its subdirectory.
    pub(super) clusters: BTreeMap<String, Access>,
}

impl FleetDirectory {
    /// Reads the directory in [`VARIABLE`]; `None` if that is unset or empty.
    ///
    /// Each cluster gets `--json` from `given`, and the namesake of its identity if there is one.
    pub(super) fn from_env(given: &Access) -> anyhow::Result<Option<FleetDirectory>> {
        let Some(path) = path_from_env() else { return Ok(None) };
        let files = node_files(&path).with_context(|| format!("{VARIABLE}={}", path.display()))?;
        ensure!(!files.is_empty(), "{VARIABLE}={} holds no cluster; it {LAYOUT}", path.display());
        let access = |config: PathBuf| {
            let name = given.identity.as_deref().and_then(Path::file_name);
            let identity = name.map(|name| config.with_file_name("pki").join(name));
            Access { identity: identity.filter(|file| file.exists()), config, json: given.json }
        };
        let clusters = files.into_iter().map(|(name, config)| (name, access(config))).collect();
        Ok(Some(FleetDirectory { path, clusters }))
    }

    /// Returns the access to the cluster `name`.
    pub(super) fn get(&self, name: &str) -> anyhow::Result<&Access> {
        let missing =
            || format!("{} has no configuration file; {VARIABLE} {LAYOUT}", self.path.join(name).display());
        self.clusters.get(name).with_context(missing)
    }
}

// The options of a command that concerns the whole fleet, so that any cluster does for `--config`.
#[derive(Args, Clone)]
#[command(mut_arg("config", default_to_first_cluster))]
pub(super) struct FleetAccess {
    #[command(flatten)]
    access: Access,
}

impl Deref for FleetAccess {
    type Target = Access;

    fn deref(&self) -> &Access {
        &self.access
    }
}

/// Makes `--config` default to a node file of the directory.
pub(super) fn default_to_first_cluster(config: Arg) -> Arg {
    match path_from_env().and_then(|path| node_files(&path).ok()?.into_values().next()) {
        Some(file) => config.default_value(file.into_os_string()).required(false),
        None => config,
    }
}

fn path_from_env() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Finds a node file in each subdirectory that has one.
fn node_files(directory: &Path) -> std::io::Result<BTreeMap<String, PathBuf>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        files.extend(entry.file_name().into_string().ok().zip(node_file(&entry.path())));
    }
    Ok(files)
}

/// Returns `node.toml`, or else the `node-N.toml` with the lowest number.
fn node_file(directory: &Path) -> Option<PathBuf> {
    let number = |path: &Path| match path.file_name()?.to_str()?.strip_circumfix("node", ".toml")? {
        "" => Some(0),
        rest => rest.strip_prefix('-')?.parse::<u64>().ok(),
    };
    let paths = std::fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    paths.filter_map(|path| Some((number(&path)?, path))).min().map(|(_, path)| path)
}
