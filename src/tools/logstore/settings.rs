//! The store's file, which `config/logs.toml` explains.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use holdfast_base::config::Size;
use holdfast_tenancy::import::encoding;
use holdfast_tenancy::retention::{DAYS, DEFAULT_DAYS};
use serde::Deserialize;
use serde::de::DeserializeOwned;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    pub(super) dir: PathBuf,
    #[serde(default)]
    pub(super) superuser_keys: Vec<String>,
    #[serde(default)]
    pub(super) archive: String,
    #[serde(default = "default_buffer")]
    pub(super) buffer: Size,
    pub(super) reserve: Option<Size>,
    #[serde(default = "default_days")]
    pub(super) service_days: u64,
    pub(super) cluster: ClusterAccess,
    #[serde(default)]
    pub(super) other: Vec<ClusterAccess>,
    pub(super) clickhouse: Option<ClickHouseSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterAccess {
    pub(super) config: PathBuf,
    pub(super) identity: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClickHouseSection {
    pub(super) url: String,
    pub(super) ca: Option<PathBuf>,
    pub(super) database: Option<String>,
    pub(super) user: Option<String>,
    pub(super) password_file: Option<PathBuf>,
}

fn default_buffer() -> Size {
    Size(256 << 20)
}

fn default_days() -> u64 {
    DEFAULT_DAYS
}

/// Reads a TOML file in any encoding in which people save one.
pub fn read_toml<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    let read = || anyhow::Ok(toml::from_str(&encoding::decode(&std::fs::read(file)?)?)?);
    read().with_context(|| file.display().to_string())
}

impl Settings {
    pub(super) fn load(file: &Path) -> anyhow::Result<Settings> {
        let (mut it, name): (Settings, _) = (read_toml(file)?, file.display());
        ensure!(
            it.superuser_keys.iter().all(|key| !key.contains("SECRET-KEY")),
            "{name}: superuser_keys has a private key, which must never lie on this machine. Make a new one with `age-keygen` elsewhere, and enter its public age1..."
        );
        ensure!(
            !it.superuser_keys.is_empty(),
            "{name}: superuser_keys needs public keys. Run `age-keygen -pq -o superuser.key` on another machine, and enter the age1... that it prints"
        );
        ensure!(DAYS.contains(&it.service_days), "{name}: service_days must be from 30 to 3653");
        ensure!(it.buffer.0 >= 1 << 20, "{name}: buffer must be at least 1MiB");
        let base = std::path::absolute(file)?.with_file_name("");
        let access = [&mut it.cluster]
            .into_iter()
            .chain(&mut it.other)
            .flat_map(|it| [&mut it.config, &mut it.identity]);
        access.chain([&mut it.dir]).for_each(|path| *path = base.join(&path));
        for path in it.clickhouse.iter_mut().flat_map(|it| [&mut it.ca, &mut it.password_file]) {
            *path = path.take().filter(|it| !it.as_os_str().is_empty()).map(|it| base.join(it));
        }
        if !it.archive.split('/').next().is_some_and(|first| first.contains(':')) {
            let path = if it.archive.is_empty() { it.dir.join("archive") } else { base.join(&it.archive) };
            ensure!(
                !it.dir.starts_with(&path),
                "{name}: archive needs a directory of its own, which does not hold `dir`"
            );
            it.archive = path.display().to_string();
        }
        Ok(it)
    }
}
