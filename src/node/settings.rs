//! Translates the node file into the settings of the cluster, the log and delivery.

use std::sync::{Arc, Mutex};

use anyhow::Context;
use holdfast_base::config::Config;
use holdfast_base::own_hosts::Identity;
use holdfast_base::tls::certificate;
use holdfast_cluster::PeerTls;
use holdfast_core::queue::retry::Backoff;
use holdfast_core::queue::tables::routes::AddressFamily;
use holdfast_core::queue::{Command, Queue};
use holdfast_events::maillog::MailLog;
use holdfast_relay::deliver::client::connection::Dialer;
use holdfast_relay::deliver::client::credentials::HostCredentials;
use holdfast_relay::deliver::config::{DeliveryConfig, DeliverySettings};
use holdfast_relay::deliver::host::guard::Guard;
use holdfast_relay::deliver::host::next_hop::Lifetimes;
use holdfast_relay::deliver::host::resolve::HostResolver;
use holdfast_relay::deliver::tls::client::ClientTls;
use holdfast_relay::deliver::tls::report_counts::TlsReportCounts;
use holdfast_relay::deliver::tls::sts_cache::StsCache;
use holdfast_relay::schedule;
use holdfast_relay::signing::Signing;
use holdfast_storage::disk::Disk;
use holdfast_storage::{IndexStore, Keyring, Options};

use super::erasure_log::ErasureLog;
use super::tls::delivery_authorities;

/// The storage of a node, real or simulated.
pub struct NodeStorage {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// The store of the message index.
    pub index: Box<dyn IndexStore>,
    /// The at-rest keys.
    pub keys: Keyring,
    /// Ends the node: the log or consensus has stopped for good, for this reason.
    pub end: Arc<dyn Fn(&str) + Send + Sync>,
    /// Starts the node again at once.
    pub restart: Box<dyn Fn() + Send + Sync>,
}

/// Builds the settings of this node's Raft member and its log.
pub fn cluster_settings(
    config: &Config,
    tls: PeerTls,
    storage: NodeStorage,
    log: &Arc<MailLog>,
    queue: &Arc<Mutex<Queue>>,
) -> holdfast_cluster::ClusterSettings {
    let NodeStorage { disk, index, keys, end, restart } = storage;
    let erasures = ErasureLog { log: log.clone(), queue: queue.clone(), within: config.queue.erase_within.0 };
    let failed = end.clone();
    holdfast_cluster::ClusterSettings {
        cluster: config.cluster.id.clone(),
        id: config.node.id,
        members: config.members(),
        file_addresses: config.members().into_iter().map(|(id, member)| (id, member.address)).collect(),
        shared_settings: config.shared_settings(),
        listen: config.cluster.listen.to_string(),
        tls,
        disk,
        index,
        reserve_bytes: config.storage.reserve_bytes.0,
        log: Options {
            segment_bytes: config.storage.segment_bytes.0,
            move_below_percent: holdfast_storage::limits::MOVE_BELOW_PERCENT,
            erase_within: config.queue.erase_within.0,
            scrub_bytes_per_second: config.storage.scrub_rate.0,
            scrub_interval: config.storage.scrub_interval.0,
            full_read_bytes_max: config.storage.full_read_max.0,
            keys,
            on_erased: Arc::new(move |erased| erasures.record(erased)),
            on_failure: Arc::new(move |why| failed(&format!("the log has stopped: {why}"))),
        },
        election_ms: (config.cluster.election_min.ms(), config.cluster.election_max.ms()),
        heartbeat_ms: config.cluster.heartbeat.ms(),
        is_routine: Command::is_routine,
        on_fatal: Box::new(move |why| end(why)),
        on_fork: restart,
        keep_entries: config.storage.keep_entries,
        checkpoint_after: config.storage.young_horizon.0,
    }
}

/// Returns the suffix of this cluster's greetings, by which delivery detects a loop under any name.
pub fn cluster_marker(config: &Config) -> String {
    holdfast_base::own_hosts::cluster_marker(&config.cluster.id)
}

/// Loads the TLS of delivery: without the client certificate, and with it if one is set.
///
/// # Errors
/// If a file cannot be read, or the key does not fit.
pub(crate) fn delivery_tls(config: &Config) -> anyhow::Result<(ClientTls, Option<ClientTls>)> {
    let tls = ClientTls::new(delivery_authorities(config)?).context("[delivery] ca")?;
    let cert = &config.delivery.client_cert;
    let key = &config.delivery.client_key;
    if cert.as_os_str().is_empty() {
        return Ok((tls, None));
    }
    let chain = certificate::chain("[delivery] client_cert", cert)?;
    let presenting =
        tls.presenting(chain, certificate::key("[delivery] client_key", key)?).with_context(|| {
            format!("[delivery] client_cert = {}, client_key = {}", cert.display(), key.display())
        })?;
    Ok((tls, Some(presenting)))
}

/// Builds the configuration of delivery.
///
/// # Errors
/// If a file that the settings name cannot be read.
pub(crate) fn delivery_config(
    config: &Config,
    policies: Arc<StsCache>,
    reports: Arc<TlsReportCounts>,
) -> anyhow::Result<DeliveryConfig> {
    let d = &config.delivery;
    let (tls, tls_with_certificate) = delivery_tls(config)?;
    let helo = if d.helo.is_empty() { config.smtp.hostname.clone() } else { d.helo.clone() };
    let dialer = Dialer {
        tunnel: None,
        bind: d.bind.clone(),
        helo,
        cluster_marker: cluster_marker(config),
        fleet_markers: Default::default(),
        connect_timeout: d.connect_timeout.0,
        reply_timeout: d.reply_timeout.0,
        tls: tls.clone(),
        reports,
        credentials: HostCredentials::read(&d.credentials)?,
        hints: Arc::default(),
    };
    let pace = schedule::ConcurrencyPolicy {
        connections_initial: 5,
        connections_max: d.max_connections_per_destination,
        probe: Backoff { min_ms: d.probe_min.ms(), max_ms: d.probe_max.ms() },
    };
    let settings = DeliverySettings {
        hostname: config.smtp.hostname.clone(),
        postmaster: config.smtp.postmaster.clone(),
        public_addresses: d.public_addresses.clone(),
        rejected_bytes_max: config.quarantine.max_bytes.0,
        reserve_bytes: config.storage.reserve_bytes.0,
        tls_reports: d.tls_reports,
        connection_age_max: d.max_connection_age.0,
        pipeline_messages: d.pipeline_messages,
        eight_bit: d.eight_bit,
        utf8_header: d.utf8_header,
        lifetimes: Lifetimes { mail: config.queue.lifetime.ms(), notices: config.queue.notice_lifetime.ms() },
        messages_max: config.queue.messages_max,
        notices_max: config.queue.notices_max,
        postmaster_notice_ms: config.queue.postmaster_notice.ms(),
        delay_notice_ms: config.queue.delay_notice.ms(),
        retry: Backoff { min_ms: d.retry_min.ms(), max_ms: d.retry_max.ms() },
        limits: schedule::ConnectionLimits { connections_max: d.max_connections, per_destination: pace },
    };
    let binds_only_ipv6 = !d.bind.is_empty() && d.bind.iter().all(|address| address.is_ipv6());
    let family = if binds_only_ipv6 { AddressFamily::PreferIpv6 } else { AddressFamily::PreferIpv4 };
    let resolver =
        HostResolver::new(&config.dns, tls, policies, d.address_family.or(family)).context("[dns]")?;
    let listeners = config.smtp.listener.iter().map(|listener| &listener.address).chain(&config.smtp.listen);
    let own: Vec<_> = listeners.map(|address| address.ip()).chain(d.bind.iter().copied()).collect();
    let guard = Guard::new(&config.panel.private_networks, &config.panel.extra_ports).with_own(&own);
    let own_names = config.panel.mx.clone();
    let identity = Identity {
        names: own_names.iter().chain([&config.smtp.hostname, &dialer.helo]).cloned().collect(),
        addresses: own
            .iter()
            .chain(&d.public_addresses)
            .copied()
            .filter(|it| !it.is_unspecified() && !it.is_loopback())
            .collect(),
    };
    let signing = signing(config)?;
    Ok(DeliveryConfig {
        detours: Default::default(),
        late_denials: Default::default(),
        dialer,
        resolver,
        settings,
        guard,
        own_names,
        identity,
        tls_with_certificate,
        signing,
    })
}

/// Reads the keys that wrap DKIM keys. Without a file there are none.
///
/// # Errors
/// If the file cannot be read, anybody may read it, or it is no keyring.
pub(super) fn signing(config: &Config) -> anyhow::Result<Signing> {
    let section = &config.authentication;
    let keyring = super::at_rest_keys::named_keyring("[authentication] key_file", &section.key_file)?;
    Ok(Signing::new(section.domain.clone(), keyring))
}
