//! Reloads the node file and all certificates on SIGHUP, and the certificates when they change.
//!
//! A reload takes effect as a whole, or changes nothing and logs the reason. Open sessions and
//! connections keep the settings they began with. Operators' `pki` requests run here too,
//! as do the reopening of the mail log and the recording of changed members.
//!
//! The mail log is reopened even if the reload fails; SIGUSR1 does only that. Until a reload
//! succeeds, the failure shows in `status` and on the panel's cluster page, fails `status --check`,
//! and raises an alert.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use holdfast_base::clock;
use holdfast_base::config::common::common_settings;
use holdfast_base::config::installed::Port;
use holdfast_base::config::{Config, host_of};
use holdfast_base::reloadable::Reloadable;
use holdfast_base::tls::certificate::Certificate;
use holdfast_base::tls::x509::X509;
use holdfast_cluster::{Cluster, Member, PeerTls};
use holdfast_control::operations::Operations;
use holdfast_control::operations::error::OperationError;
use holdfast_control::operations::node_file_facts::{NodeFileFacts, Reread};
use holdfast_control::operations::pki::{NodePki, PkiJob, PkiRequest};
use holdfast_control::operations::wrapping_keys;
use holdfast_events::maillog::MailLog;
use holdfast_events::trace::signature::Signer;
use holdfast_relay::receive::context::ListenerContext;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::acme::{self, Acme};
use super::certificate_store::{CertificateStore, self_renew};
use super::listeners::ListenerFactory;
use super::panel::{Panel, PanelSettings};
use super::settings::delivery_config;
use super::signals::{SignalAction, Signals};
use super::{open_relay, preflight, supervisor, tls};

/// Prefixes of the settings that a reload applies. All others wait for the next start.
const RELOADABLE: [&str; 61] = [
    "acme.ca",
    "acme.contact",
    "acme.directory",
    "acme.key_file",
    "admin.ca",
    "admin.cert",
    "admin.key",
    "admin.us_persons_only",
    "authentication.",
    "cluster.ca",
    "cluster.cert",
    "cluster.key",
    "delivery.",
    "dns.",
    "drill.",
    "filter.",
    "fleet.",
    "quarantine.",
    "log.",
    "panel.extra_ports",
    "panel.logo",
    "panel.mx",
    "panel.name",
    "panel.private_networks",
    "panel.proxy_from",
    "panel.routing_needs_consent",
    "panel.sender",
    "panel.smarthost",
    "panel.microsoft_smarthost",
    "panel.support",
    "panel.tls_",
    "panel.url",
    "pki.",
    "queue.lifetime",
    "queue.delay_notice",
    "queue.messages_max",
    "queue.notice_lifetime",
    "queue.notices_max",
    "queue.postmaster_notice",
    "smtp.bare_line_ends",
    "smtp.block_lists",
    "smtp.certificate",
    "smtp.check_senders",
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
    "smtp.reverse_dns",
    "smtp.submission",
    "smtp.tls_cert",
    "smtp.tls_key",
    "smtp.tls_networks",
    "trace.",
];

/// Settings that the membership in the log overrides, so a restart changes nothing.
const MEMBERSHIP: [&str; 2] = ["cluster.peers", "node.placement"];

/// Pause between checks for changed certificate files.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Most characters of a failure in the node's status.
const FAILURE_CHARS_MAX: usize = 500;

/// The parts of a running node that a reload replaces.
pub(super) struct Reload {
    /// The node file.
    pub(super) file: PathBuf,
    /// The settings at the start.
    pub(super) config: Config,
    /// The settings and file stamps at the last reload.
    pub(super) newest: (Config, FileStamps),
    /// TLS on the peer port.
    pub(super) peer_tls: PeerTls,
    /// The client that orders the public certificate.
    pub(super) acme: Arc<Acme>,
    /// TLS for operators.
    pub(super) admin_tls: Arc<Reloadable<TlsAcceptor>>,
    /// Holds the delivery engine and the node file's facts.
    pub(super) operations: Arc<Operations>,
    /// The mail log.
    pub(super) log: Arc<MailLog>,
    /// Builds new listener contexts.
    pub(super) factory: ListenerFactory,
    /// The current context of each listener.
    pub(super) listeners: BTreeMap<SocketAddr, Arc<Reloadable<ListenerContext>>>,
    /// The panel and its API.
    pub(super) panel: Panel,
}

/// Modification time and length of each watched file; `None` for a missing file.
pub(super) type FileStamps = Vec<Option<(SystemTime, u64)>>;

/// Returns the current stamps of the watched files.
pub(super) fn stamps(config: &Config) -> FileStamps {
    let stamp = |path: PathBuf| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.modified().ok()?, found.len()))
    };
    let installed = Port::ALL.map(|port| config.installed_files(port));
    let installed = installed.into_iter().flat_map(|files| [files.ca, files.identity, files.successors]);
    let ordered = config.acme_certificate_files();
    config.watched_files().into_iter().chain(installed).chain(ordered).map(stamp).collect()
}

impl Reload {
    /// Reloads everything. Returns the changed settings that wait for the next start.
    ///
    /// # Errors
    /// If any part is unusable. Nothing has changed then.
    fn run(&mut self) -> anyhow::Result<Vec<String>> {
        let new = Config::load(&self.file)?;
        self.apply(&new)
    }

    /// Reloads certificates, keys, passwords and name servers if a watched file has changed.
    /// Returns true if one has.
    ///
    /// # Errors
    /// If a file is unusable, such as half of a new pair. Nothing changes, and the next poll
    /// retries.
    fn renew_certificates(&mut self) -> anyhow::Result<bool> {
        if self_renew(&self.newest.0) || self.operations.steering.are_keys_due() {
            self.newest.1.clear();
        }
        if stamps(&self.newest.0) == self.newest.1 {
            return Ok(false);
        }
        self.apply(&self.newest.0.clone())?;
        Ok(true)
    }

    /// Reopens the mail log under the settings in effect.
    fn reopen_log(&mut self) {
        let config = &self.newest.0;
        match self.log.reopen(&config.log.name, config.log.format, &config.log_output()) {
            Ok(()) => {
                self.set_failure(Reread::MailLog, None);
                tracing::info!("the mail log was reopened");
            }
            Err(e) => {
                let failure = format!("the mail log stays in its old file: {}: {e}", config.log.output);
                self.set_failure(Reread::MailLog, Some(&failure));
                tracing::error!("{failure}");
            }
        }
    }

    /// Reloads on SIGHUP, and reports the result.
    fn on_hangup(&mut self) {
        let result = self.run();
        let failure = result
            .as_ref()
            .err()
            .map(|e| format!("its last reload failed, and the settings stay as they were: {e:#}"));
        self.set_failure(Reread::NodeFile, failure.as_deref());
        if failure.is_none() {
            open_relay::warn(&self.newest.0);
            self.acme.hurry();
        }
        match result {
            Ok(waiting) if waiting.is_empty() => tracing::info!("settings and certificates were read again"),
            Ok(waiting) => {
                tracing::warn!(
                    "settings and certificates were read again; changed, and waiting for the next start: {}",
                    waiting.join(", ")
                );
            }
            Err(e) => {
                // The signal may come from a rotation, which must not depend on the node file.
                self.reopen_log();
                tracing::error!("settings stay as they were: {e:#}");
            }
        }
        supervisor::reloaded(self.operations.facts.get().failures.values());
    }

    /// Looks for changed certificates, and reports the result.
    fn on_poll(&mut self) {
        let result = self.renew_certificates();
        let failure = result
            .as_ref()
            .err()
            .map(|e| format!("certificates or name servers have changed, and cannot be used yet: {e:#}"));
        self.set_failure(Reread::Certificates, failure.as_deref());
        if let Some(failure) = failure {
            tracing::warn!("{failure}");
        } else if matches!(result, Ok(true)) {
            tracing::info!("certificates or name servers have changed, and were read again");
        }
    }

    /// Publishes a failure in the node's status, or withdraws it.
    fn set_failure(&self, reread: Reread, failure: Option<&str>) {
        let mut facts = NodeFileFacts::clone(&self.operations.facts.get());
        let printable = |c: char| if c.is_control() { ' ' } else { c };
        match failure {
            Some(text) => {
                facts.failures.insert(reread, text.chars().take(FAILURE_CHARS_MAX).map(printable).collect())
            }
            None => facts.failures.remove(&reread),
        };
        self.operations.facts.set(facts);
    }

    /// Records the members in the data directory, and updates the facts that depend on them.
    fn follow_members(&self, members: &BTreeMap<u64, Member>) {
        let config = &self.newest.0;
        if let Err(error) = config.record_members(members) {
            tracing::warn!("the members cannot be recorded yet: {error:#}");
        }
        let facts = NodeFileFacts::clone(&self.operations.facts.get());
        let unnamed_host = unnamed_host(config, members);
        let members = config.unconfirmed_members();
        self.operations.facts.set(NodeFileFacts { members, unnamed_host, ..facts });
    }

    /// Carries out an operator's request, and loads its result before answering.
    fn answer(
        &mut self,
        store: &mut CertificateStore,
        request: &PkiRequest,
    ) -> Result<NodePki, OperationError> {
        let state =
            store.answer(&self.newest.0, request).map_err(|e| OperationError::Refused(format!("{e:#}")))?;
        let has_written = !matches!(request, PkiRequest::Status | PkiRequest::NewKey);
        if has_written {
            // Two writes within one tick of the file system's clock can have the same stamp.
            self.newest.1.clear();
        }
        let reload_error = self.renew_certificates().err().map(|e| format!("{e:#}"));
        if let Some(why) = reload_error.as_ref().filter(|_| has_written) {
            return Err(OperationError::Incomplete(format!("stored, but not in use yet: {why}")));
        }
        let cluster = &self.operations.cluster;
        let facts = self.operations.facts.get();
        let (mut smtp, ports): (Vec<_>, Vec<_>) = facts
            .certificates
            .iter()
            .cloned()
            .partition(|own| own.setting.contains("[smtp") || own.setting.contains("[panel"));
        smtp.retain(|own| ports.iter().all(|port| port.path != own.path));
        let members = cluster.members().into_iter().map(|(id, member)| (id, member.admin)).collect();
        let host = cluster.members().get(&cluster.id()).map(|own| host_of(&own.address).into());
        Ok(NodePki {
            smtp,
            host,
            reload_error,
            members,
            applied_index: cluster.own_report().applied_index,
            ..state
        })
    }

    /// Returns the time until the next poll, which comes early if a self-renewal is due.
    fn pause(&self) -> Duration {
        let facts = self.operations.facts.get();
        let now = clock::unix_s() as i64;
        let due = facts.certificates.iter().filter_map(|own| own.renews_unix_s).filter(|due| *due >= now);
        due.map(|due| Duration::from_secs((due - now).max(1) as u64)).fold(POLL_INTERVAL, Duration::min)
    }

    /// Gives the new `contexts` the certificates in use. A later poll changes them, once their keys are due.
    fn keep_smtp_certificates(&self, contexts: &mut [(SocketAddr, ListenerContext)]) {
        tracing::info!("the new SMTP key is served once resolvers have its TLSA record");
        for (address, context) in contexts.iter_mut().filter(|(_, it)| it.tls.is_some()) {
            let in_use = self.listeners.get(address).and_then(|it| it.get().tls.clone());
            context.tls = in_use.or(context.tls.take());
        }
    }

    fn apply(&mut self, new: &Config) -> anyhow::Result<Vec<String>> {
        let seen = stamps(new);
        if (&new.cluster.id, new.node.id) != (&self.config.cluster.id, self.config.node.id) {
            anyhow::bail!("{}: [node] id and [cluster] id cannot change", self.file.display());
        }
        // All steps that can fail come first.
        let (peer_tls, certificates) = tls::peer_tls(new, &self.operations.facts.get().certificates)?;
        let admin_tls = tls::admin_tls(new)?;
        let panel = PanelSettings::load(new)?;
        let link = self.operations.fleet().link().prepare(new)?;
        let acme = self.acme.prepare(new)?;
        let signer = Signer::of(&new.with_installed_certificates()?);
        let mut contexts = self.factory.contexts(new)?;
        let keys = tls::smtp_keys(new)?;
        let old = self.operations.delivery.config();
        let setup = delivery_config(new, old.resolver.policies(), old.dialer.reports.clone())?;
        wrapping_keys::check_change(&old.signing, &setup.signing, &self.operations.queue)
            .map_err(anyhow::Error::msg)?;
        let mut facts = facts(&self.file, &self.config, new, certificates)?;
        self.log
            .reopen(&new.log.name, new.log.format, &new.log_output())
            .with_context(|| format!("[log] output = {}", new.log.output))?;
        if !self.operations.steering.offer_keys(keys, new.fleet.dns.as_ref().is_some_and(|dns| dns.tlsa)) {
            self.keep_smtp_certificates(&mut contexts);
        }
        self.peer_tls.replace_by(&peer_tls);
        self.admin_tls.set(admin_tls);
        self.operations.fleet().link().apply(link);
        self.panel.apply(panel);
        self.operations.handles.scanners.configure(&new.filter);
        self.operations.signer.set(signer);
        self.operations.journal.set_retention(new.trace.clone());
        // Only a reload of the node file shows that the file is usable again.
        let before = self.operations.facts.get();
        facts.acme = before.acme.clone();
        facts.start_check = before.start_check.clone();
        facts
            .failures
            .extend(before.failures.get(&Reread::NodeFile).map(|it| (Reread::NodeFile, it.clone())));
        facts.unnamed_host = unnamed_host(new, &self.operations.cluster.members());
        self.operations.facts.set(facts);
        let misplaced = self.operations.facts.get().misplaced(&self.operations.cluster.members());
        misplaced.iter().for_each(|warning| tracing::warn!("{warning}"));
        let lost_name_servers = old.resolver.has_name_servers() && !setup.resolver.has_name_servers();
        if lost_name_servers {
            tracing::warn!(
                "the machine names no name server any more: [delivery], [dns], [queue] and block_lists stay as they were"
            );
        } else {
            self.operations.delivery.set_config(setup);
        }
        let mut waiting = waiting(&self.config, new);
        let mut contexts: BTreeMap<SocketAddr, ListenerContext> = contexts.into_iter().collect();
        for (address, listener) in &self.listeners {
            // The next client shows whether these faults are over.
            listener.get().intake.forget_signing_failure();
            listener.get().intake.follow_block_lists(None);
            match contexts.remove(address) {
                Some(context) if lost_name_servers => {
                    let old = listener.get();
                    let block_lists = old.block_lists.clone();
                    let reverse_dns = context.reverse_dns.and(old.reverse_dns.clone());
                    let sender_checker = old.sender_checker.clone();
                    listener.set(ListenerContext { block_lists, reverse_dns, sender_checker, ..context });
                }
                Some(context) => listener.set(context),
                None => waiting.push(format!("listener {address}, gone from the file")),
            }
        }
        waiting.extend(contexts.keys().map(|address| format!("listener {address}, new in the file")));
        self.acme.apply(acme);
        self.newest = (new.clone(), seen);
        // `self.config` stays, so the next reload reports these settings again.
        Ok(waiting)
    }
}

/// Reloads on SIGHUP and on changed certificates, until SIGTERM or SIGINT arrives.
pub(super) async fn until_stop(
    mut signals: Signals,
    mut pki_jobs: mpsc::Receiver<PkiJob>,
    mut reload: Reload,
) {
    let mut store = CertificateStore::default();
    let mut members = BTreeMap::new();
    let cluster = reload.operations.cluster.clone();
    let acme = reload.acme.clone();
    loop {
        tokio::select! {
            action = signals.next() => match action {
                SignalAction::Stop => return,
                SignalAction::Reload => reload.on_hangup(),
                SignalAction::ReopenLog => reload.reopen_log(),
            },
            Some((request, reply)) = pki_jobs.recv() => drop(reply.send(reload.answer(&mut store, &request))),
            changed = other_members(&cluster, &members) => members = changed,
            () = acme.written.notified() => reload.on_poll(),
            () = tokio::time::sleep(reload.pause()) => reload.on_poll(),
        }
        // Runs after each event, which repeats a failed write and confirms a reloaded file's entries.
        reload.follow_members(&members);
    }
}

/// Waits until the log names other members than `known`, and returns them.
async fn other_members(cluster: &Cluster, known: &BTreeMap<u64, Member>) -> BTreeMap<u64, Member> {
    // Before its first entry, a node knows only the members in its file.
    if !cluster.wait_until_applied(1).await {
        return std::future::pending().await;
    }
    let mut role = cluster.role_watch();
    loop {
        let members = cluster.members();
        if members != *known {
            return members;
        }
        role.changed().await;
    }
}

/// Returns this node's host if it has moved there, and its certificate names only the former one.
fn unnamed_host(config: &Config, members: &BTreeMap<u64, Member>) -> Option<String> {
    let former = config.cluster.peers.iter().find(|peer| peer.id == config.node.id)?;
    let former = host_of(&former.address);
    let host = host_of(&members.get(&config.node.id)?.address);
    if former == host {
        return None;
    }
    let certificate = X509::read(&config.with_installed_certificates().ok()?.cluster.cert).ok()?;
    (certificate.has_name(former) && !certificate.has_name(host)).then(|| host.into())
}

/// Returns the facts of a node that started with `old` and has last read `new` from `file`.
///
/// # Errors
/// If a password file cannot be read.
pub(super) fn facts(
    file: &Path,
    old: &Config,
    new: &Config,
    certificates: Vec<Certificate>,
) -> anyhow::Result<NodeFileFacts> {
    let mut effective = old.clone();
    effective.fleet = new.fleet.clone();
    effective.admin.us_persons_only = new.admin.us_persons_only;
    effective.trace = new.trace.clone();
    effective.authentication = new.authentication.clone();
    effective.filter = new.filter.clone();
    effective.quarantine = new.quarantine.clone();
    effective.queue = new.queue.clone();
    effective.queue.erase_within = old.queue.erase_within;
    effective.queue.accept_timeout = old.queue.accept_timeout;
    let keyring =
        super::at_rest_keys::named_keyring("[authentication] key_file", &new.authentication.key_file)?;
    let wrapping_key =
        keyring.active_key().map(|id| format!("authentication.key_file.id = {id}\n")).unwrap_or_default();
    let account = acme::Settings::load(new)?.map(|it| it.common_line()).unwrap_or_default();
    Ok(NodeFileFacts {
        config: Some(effective),
        text: text_in_effect(old, new)?,
        dir: std::path::absolute(file)?.parent().map(PathBuf::from).unwrap_or_default(),
        start_check: None,
        acme: Arc::default(),
        failures: preflight::corpus_failure(new).map(|why| (Reread::Corpus, why)).into_iter().collect(),
        risks: open_relay::findings(new),
        unnamed_host: None,
        members: new.unconfirmed_members(),
        certificates,
        settings: common_settings(in_effect(old, new)) + &new.password_digests()? + &wrapping_key + &account,
        reserve_bytes: old.storage.reserve_bytes.0,
    })
}

/// Returns the text of `new` without comments, and with the settings of `old` that need a restart.
fn text_in_effect(old: &Config, new: &Config) -> anyhow::Result<String> {
    let (before, mut file): (toml::Table, toml::Table) =
        (toml::from_str(&old.text)?, toml::from_str(&new.text)?);
    for (section, key) in waiting(old, new).iter().filter_map(|name| name.split_once('.')) {
        let Some(keys) = file.entry(section).or_insert(toml::Table::new().into()).as_table_mut() else {
            continue;
        };
        match before.get(section).and_then(|keys| keys.get(key)) {
            Some(value) => keys.insert(key.into(), value.clone()),
            None => keys.remove(key),
        };
    }
    Ok(toml::to_string(&file)?)
}

/// Settings that differ and are not reloadable.
pub(super) fn waiting(old: &Config, new: &Config) -> Vec<String> {
    let old = old.settings();
    let new = new.settings();
    let names: std::collections::BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let differs = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    differs.filter(|name| !is_reloadable(name) && !MEMBERSHIP.contains(&name.as_str())).cloned().collect()
}

fn is_reloadable(name: &str) -> bool {
    RELOADABLE.iter().any(|known| name.starts_with(known))
}

/// Returns the settings that are in effect on a node that started with `old` and reloaded `new`.
fn in_effect(old: &Config, new: &Config) -> BTreeMap<String, toml::Value> {
    let kept = old.settings().into_iter().filter(|(name, _)| !is_reloadable(name));
    kept.chain(new.settings().into_iter().filter(|(name, _)| is_reloadable(name))).collect()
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
                .replace("routing_needs_consent = true", "routing_needs_consent = false")
                .replace("max_sessions = 2000", "max_sessions = 20")
                .replace("retry_min = \"1m\"", "retry_min = \"2m\""),
        );
        assert_eq!(waiting(&old, &new), ["queue.erase_within", "smtp.max_sessions"]);
        assert_eq!(waiting(&old, &old), [""; 0]);
        let running = load(&text_in_effect(&old, &new).unwrap());
        assert_eq!(running.settings(), in_effect(&old, &new));
        let known = old.settings();
        for name in RELOADABLE {
            assert!(known.keys().any(|key| key.starts_with(name)), "{name} is no setting");
        }
    }

    #[test]
    fn the_playbook_reloads_only_what_a_reload_applies() {
        let role = include_str!("../../config/ansible/roles/holdfast/filter_plugins/holdfast.py");
        let list = role.split("RELOADABLE = (").nth(1).unwrap().split(')').next().unwrap();
        let names = Vec::from_iter(list.split('"').skip(1).step_by(2));
        assert!(names.len() > 50);
        for name in names {
            assert!(is_reloadable(name) || MEMBERSHIP.contains(&name), "{name}");
        }
    }
}
