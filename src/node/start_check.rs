//! Finds out whether a running node would start again with its files as they are now.
//!
//! It reads the configuration file and every file named there, tries the listen addresses, and
//! checks that the ids, the data directory and the keys still match the log. A drain and a
//! drill depend on it. The running version does the check, so it refuses a newer one's settings.
#![expect(clippy::disallowed_methods, reason = "it tries the addresses of a changed node file")]

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use anyhow::{Context, bail, ensure};
use holdfast_base::config::{Config, secret_file};
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::Cluster;
use holdfast_control::operations::node_file_facts::NodeFileFacts;
use holdfast_control::operations::wrapping_keys;
use holdfast_core::queue::Queue;
use holdfast_events::maillog::MailLog;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_storage::Keyring;

use super::acme::Acme;
use super::listeners::ListenerFactory;
use super::settings::delivery_config;
use super::{file_system, preflight};

/// The state of a running node that its next start must fit.
pub(super) struct StartCheck {
    /// The node file.
    pub(super) file: PathBuf,
    pub(super) started_with: Config,
    /// The ids of the at-rest keys at the start, the active one first.
    pub(super) key_ids: Vec<String>,
    pub(super) facts: Weak<Reloadable<NodeFileFacts>>,
    pub(super) acme: Arc<Acme>,
    pub(super) cluster: Cluster,
    pub(super) delivery: Arc<DeliveryEngine>,
    pub(super) queue: Arc<Mutex<Queue>>,
    pub(super) listeners: ListenerFactory,
}

impl StartCheck {
    /// Does all that a start does before it serves, except reading the log and asking peers.
    ///
    /// # Errors
    /// The first obstacle.
    pub(super) fn run(&self) -> anyhow::Result<()> {
        let config = &Config::load(&self.file)?;
        self.check_data_directory(config)?;
        file_system::check(config)?;
        preflight::read_files(config)?;
        self.check_keys(config)?;
        self.listeners.contexts(config)?;
        let old = self.delivery.config();
        let new = delivery_config(config, old.resolver.policies(), Arc::default())?;
        wrapping_keys::check_change(&old.signing, &new.signing, &self.queue).map_err(anyhow::Error::msg)?;
        MailLog::open(&config.node.name, &config.log.name, config.log.format, &config.log_output())
            .with_context(|| format!("[log] output = {}", config.log.output))?;
        if let Some((one, other)) = config.clashing_addresses() {
            bail!("two settings listen on {one} and {other}");
        }
        check_addresses(&self.held_addresses(), &config.listen_addresses())
    }

    /// Lists the addresses of the start, and those that a reload has opened since.
    fn held_addresses(&self) -> Vec<SocketAddr> {
        let mut held = self.started_with.listen_addresses();
        held.extend(self.facts.upgrade().and_then(|it| it.get().config.as_ref()?.fleet.listen));
        held.extend(self.acme.address());
        held
    }

    fn check_data_directory(&self, config: &Config) -> anyhow::Result<()> {
        let Config { node, cluster, .. } = &self.started_with;
        ensure!(
            (config.node.id, &config.cluster.id) == (node.id, &cluster.id),
            "[node] id or [cluster] id has changed, but the data directory belongs to node {} of {}",
            node.id,
            cluster.id
        );
        let now = &node.data_dir;
        let wanted = &config.node.data_dir;
        let is_same =
            wanted.canonicalize().is_ok_and(|wanted| now.canonicalize().is_ok_and(|now| now == wanted));
        ensure!(is_same, "[node] data_dir = {}: the node's log is in {}", wanted.display(), now.display());
        Ok(())
    }

    /// Requires the active key, and the earlier ones while the log is not wholly re-encrypted.
    fn check_keys(&self, config: &Config) -> anyhow::Result<()> {
        let present = key_ids(config)?;
        let (_, other_key_bytes) = self.cluster.at_rest();
        let mut needed = self.key_ids.iter().take(if other_key_bytes > 0 { usize::MAX } else { 1 });
        match needed.find(|id| !present.contains(id)) {
            Some(id) => bail!(
                "the log is encrypted with the at-rest key {id}, which [storage] key_file no longer has"
            ),
            None => Ok(()),
        }
    }
}

/// Lists the ids of the keys in `[storage] key_file`.
///
/// # Errors
/// If the file cannot be read.
pub(super) fn key_ids(config: &Config) -> anyhow::Result<Vec<String>> {
    if config.storage.key_file.as_os_str().is_empty() {
        return Ok(Vec::new());
    }
    let text = secret_file::read("[storage] key_file", &config.storage.key_file)?;
    Ok(text.lines().filter_map(|line| Some(Keyring::parse(line).ok()?.active_key()?.to_string())).collect())
}

/// Tries each `wanted` address. Of one that collides with a `held` one, only the host can be tried.
fn check_addresses(held: &[SocketAddr], wanted: &[SocketAddr]) -> anyhow::Result<()> {
    for address in wanted {
        let is_held = held.iter().any(|held| {
            held.port() == address.port()
                && (held.ip() == address.ip() || held.ip().is_unspecified() || address.ip().is_unspecified())
        });
        let tried = SocketAddr::new(address.ip(), if is_held { 0 } else { address.port() });
        TcpListener::bind(tried).with_context(|| format!("cannot listen on {address}"))?;
    }
    Ok(())
}
