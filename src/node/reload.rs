//! SIGHUP: the node file and all certificates are read again. Either all of it can be used and takes effect, or nothing changes and
//! the reason is said. Sessions and connections that are open go on as they began.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Context;
use holdfast_cluster::PeerTls;
use tokio_rustls::TlsAcceptor;

use crate::config::Config;
use crate::maillog::MailLog;
use crate::node::{ListenerFactory, delivery_setup};
use crate::operations::Operations;
use crate::operations::node_file_facts::NodeFileFacts;
use crate::receive::connection::ListenerContext;
use crate::reloadable::Reloadable;
use crate::tls::certificate;

/// Settings that take effect at a reload, by the beginning of their names. All others wait for the next start.
const RELOADABLE: [&str; 31] = [
    "admin.ca",
    "admin.cert",
    "admin.key",
    "cluster.ca",
    "cluster.cert",
    "cluster.key",
    "delivery.",
    "dns.",
    "log.",
    "queue.lifetime",
    "queue.delay_notice",
    "queue.messages_max",
    "queue.notice_lifetime",
    "queue.notices_max",
    "smtp.block_lists",
    "smtp.certificate",
    "smtp.commands_per_minute",
    "smtp.connections_per_minute",
    "smtp.exempt_networks",
    "smtp.greet_pause",
    "smtp.greylist_delay",
    "smtp.hostname",
    "smtp.idle_timeout",
    "smtp.listener",
    "smtp.max_message_bytes",
    "smtp.postmaster",
    "smtp.refusals_per_minute",
    "smtp.relay_networks",
    "smtp.tls_cert",
    "smtp.tls_key",
    "smtp.tls_networks",
];

/// What a running node can exchange.
pub struct Reload {
    /// The node file.
    pub file: PathBuf,
    /// What it said at the start.
    pub config: Config,
    /// What it said at the last reload, and how the files were then that others change.
    pub newest: (Config, FileStamps),
    /// This node among its peers.
    pub peer_tls: PeerTls,
    /// TLS for operators.
    pub admin_tls: Arc<Reloadable<TlsAcceptor>>,
    /// What operators see.
    pub admin: Arc<Operations>,
    /// The mail log.
    pub log: Arc<MailLog>,
    /// Makes what sessions share.
    pub doors: ListenerFactory,
    /// What they share now, by listener.
    pub listeners: BTreeMap<SocketAddr, Arc<Reloadable<ListenerContext>>>,
}

/// When each file that others change was changed, and its length; nothing of one that is not there.
pub type FileStamps = Vec<Option<(SystemTime, u64)>>;

/// How the files are now that others change.
pub fn stamps(config: &Config) -> FileStamps {
    let stamp = |path: PathBuf| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.modified().ok()?, found.len()))
    };
    config.watched_files().into_iter().map(stamp).collect()
}

impl Reload {
    /// Reads everything again; the settings that changed and wait for the next start.
    ///
    /// # Errors
    /// What cannot be used. Nothing has changed.
    pub fn run(&mut self) -> anyhow::Result<Vec<String>> {
        let new = Config::load(&self.file)?;
        self.take(&new)
    }

    /// Reads certificates, keys, passwords and name servers again if one of these files has changed; whether it has.
    ///
    /// # Errors
    /// What cannot be used: half of a new pair may be there. Nothing has changed then, and the next look tries again.
    pub fn renew_certificates(&mut self) -> anyhow::Result<bool> {
        if stamps(&self.newest.0) == self.newest.1 {
            return Ok(false);
        }
        self.take(&self.newest.0.clone())?;
        Ok(true)
    }

    fn take(&mut self, new: &Config) -> anyhow::Result<Vec<String>> {
        let seen = stamps(new);
        if (&new.cluster.id, new.node.id) != (&self.config.cluster.id, self.config.node.id) {
            anyhow::bail!("{}: [node] id and [cluster] id cannot change", self.file.display());
        }
        // First all that can fail.
        let (peer_tls, certificates) = certificate::peer_tls(new, &self.admin.facts.get().certificates)?;
        let admin_tls = certificate::admin_tls(new)?;
        let shared = self.doors.open(new)?;
        let old = self.admin.delivery.setup();
        let setup = delivery_setup(new, old.resolve.policies(), old.dialer.reports.clone())?;
        self.log
            .reopen(&new.log.name, new.log.format, &new.log_output())
            .with_context(|| format!("[log] output = {}", new.log.output))?;
        self.peer_tls.replace_by(&peer_tls);
        self.admin_tls.set(admin_tls);
        let mut effective = self.config.clone();
        effective.queue.lifetime = new.queue.lifetime;
        effective.queue.delay_notice = new.queue.delay_notice;
        effective.queue.messages_max = new.queue.messages_max;
        effective.queue.notice_lifetime = new.queue.notice_lifetime;
        effective.queue.notices_max = new.queue.notices_max;
        effective.cluster.peers = new.cluster.peers.clone();
        self.admin.facts.set(NodeFileFacts {
            config_hash: effective.hash(),
            members: new.members(),
            certificates,
        });
        let is_nobody_asked = old.resolve.has_name_servers() && !setup.resolve.has_name_servers();
        if is_nobody_asked {
            tracing::warn!(
                "the machine names no name server any more: [delivery], [dns], [queue] and block_lists stay as they were"
            );
        } else {
            self.admin.delivery.set_up(setup);
        }
        let mut waiting = waiting(&self.config, new);
        let mut shared: BTreeMap<SocketAddr, ListenerContext> = shared.into_iter().collect();
        for (address, listener) in &self.listeners {
            match shared.remove(address) {
                Some(shared) if is_nobody_asked => {
                    listener
                        .set(ListenerContext { block_lists: listener.get().block_lists.clone(), ..shared });
                }
                Some(shared) => listener.set(shared),
                None => waiting.push(format!("listener {address}, gone from the file")),
            }
        }
        waiting.extend(shared.keys().map(|address| format!("listener {address}, new in the file")));
        self.newest = (new.clone(), seen);
        // What waits for the next start is said again at the next reload.
        Ok(waiting)
    }
}

/// Settings that differ and are not reloadable.
fn waiting(old: &Config, new: &Config) -> Vec<String> {
    let (old, new) = (settings(old), settings(new));
    let names: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let differs = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    let waits = differs.filter(|name| !RELOADABLE.iter().any(|known| name.starts_with(known)));
    let note = |name: &String| match name.as_str() {
        "cluster.peers" | "node.placement" => {
            format!("{name} (of members it counts when they join: see status)")
        }
        _ => name.clone(),
    };
    waits.map(note).collect()
}

/// Every setting by its name.
fn settings(config: &Config) -> BTreeMap<String, toml::Value> {
    let sections: toml::Table = toml::from_str(&config.effective()).unwrap_or_default();
    let mut all = BTreeMap::new();
    for (section, keys) in sections {
        if let toml::Value::Table(keys) = keys {
            all.extend(keys.into_iter().map(|(key, value)| (format!("{section}.{key}"), value)));
        }
    }
    all
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a node file of the test's own")]
mod tests {
    use super::*;

    #[test]
    fn what_waits_for_the_next_start_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let load = |text: &str| {
            let file = dir.path().join("node.toml");
            std::fs::write(&file, text).unwrap();
            Config::load(&file).unwrap()
        };
        let reference = include_str!("../../config/reference.toml");
        let old = load(reference);
        let new = load(
            &reference
                .replace("erase_within = \"10s\"", "erase_within = \"5s\"")
                .replace("lifetime = \"15d\"", "lifetime = \"3d\"")
                .replace("max_sessions = 2000", "max_sessions = 20")
                .replace("retry_min = \"1m\"", "retry_min = \"2m\""),
        );
        assert_eq!(waiting(&old, &new), ["queue.erase_within", "smtp.max_sessions"]);
        assert_eq!(waiting(&old, &old), [""; 0]);
        let known = settings(&old);
        for name in RELOADABLE {
            assert!(known.keys().any(|key| key.starts_with(name)), "{name} is no setting");
        }
    }
}
