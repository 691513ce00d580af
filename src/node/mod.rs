//! A node: the only file that sees every layer. The order of its start is the order of this file: settings and keys, the log
//! and the cluster, then delivery, operators, and last the doors for mail.

pub mod at_rest_keys;
pub mod capacity;
pub mod cluster_readiness;
pub mod feature_level;
pub mod leadership;
pub mod reload;
pub(crate) mod signals;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_cluster::{Cluster, LogIndex, PeerTls};
use holdfast_storage::disk::Disk;
use holdfast_storage::disk::os::OsDisk;
use holdfast_storage::index::EncryptedIndexStore;
use holdfast_storage::index::sled::SledDirectory;
use holdfast_storage::{IndexStore, Keyring, Options, ScrubReport};
use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, setrlimit, umask};
use tokio::sync::watch;

use crate::admin::server as admin_server;
use crate::clock;
use crate::config::{Config, Listener, ListenerTls, parse_networks};
use crate::deliver::client::connection::Dialer;
use crate::deliver::client::credentials::HostCredentials;
use crate::deliver::engine::{DeliveryConfig, DeliveryEngine, Settings as DeliverySettings};
use crate::deliver::host::next_hop::Lifetimes;
use crate::deliver::host::resolve::HostResolver;
use crate::deliver::tls::client::ClientTls;
use crate::deliver::tls::report_sender::{self, TlsReportCounts};
use crate::deliver::tls::sts_cache::StsCache;
use crate::maillog::{MailLog, Service};
use crate::node::reload::{FileStamps, Reload, stamps};
use crate::node::signals::{SignalAction, Signals};
use crate::operations::Operations;
use crate::operations::node_file_facts::NodeFileFacts;
use crate::operations::node_status::{AtRest, NodeStatus, Scrub};
use crate::operations::succession::successor;
use crate::queue::Queue;
use crate::queue::retry::Backoff;
use crate::receive::connection::ListenerContext;
use crate::receive::health;
use crate::receive::intake::Intake;
use crate::receive::limits::admission::{Admission, AdmissionState};
use crate::receive::limits::client_rates::{ClientRates, PerMinute};
use crate::receive::listener::{self, SessionLimits};
use crate::receive::not_accepting::{NotAccepting, Readiness};
use crate::receive::policy::dnsbl::Dnsbl;
use crate::receive::policy::greylist::Greylist;
use crate::receive::policy::users::Users;
use crate::receive::session::Settings as SessionSettings;
use crate::receive::tls;
use crate::reloadable::Reloadable;
use crate::schedule;
use crate::smtp::address::Mailbox;
use crate::sync::lock;
use crate::tls::certificate;

/// A node may take this long to end after SIGTERM.
const STOP: Duration = Duration::from_secs(28);

/// Files that a node has open beside its sessions: the log's segments, the index, its peers, questions to name servers.
const FILES_BESIDE: usize = 1000;

/// Exit status after the log has stopped: the disk cannot be trusted.
const EXIT_DISK: i32 = 4;

/// Tells the mail log of erasures, with the time since settlement.
struct ErasureLog {
    log: Arc<MailLog>,
    queue: Arc<Mutex<Queue>>,
    within: Duration,
}

impl ErasureLog {
    fn note(&self, erased: &[(LogIndex, Duration)]) {
        let mut lines = Vec::with_capacity(erased.len());
        for (body, lag) in erased {
            let id = lock(&self.queue).erased(*body);
            let Some(id) = id else { continue };
            if *lag > self.within {
                tracing::error!(%id, lag_s = lag.as_secs(), "erased later than erase_within allows");
            }
            lines.push((Service::Erase, format!("{id}: erased, lag={:.1}", lag.as_secs_f64())));
        }
        if !lines.is_empty() {
            self.log.write(0, &lines);
        }
    }
}

/// Runs a node until it is told to stop.
///
/// # Errors
/// One clear line about what keeps it from running.
pub fn run(file: &Path) -> anyhow::Result<()> {
    // Keeps every new file private, including those that libraries create.
    umask(Mode::RWXG | Mode::RWXO);
    let config = Config::load(file)?;
    // As they are when they are read, or a little before.
    let stamps = stamps(&config);
    let (peer_tls, certificates) = certificate::peer_tls(&config, &[])?;
    let log = MailLog::open(&config.node.name, &config.log.name, config.log.format, &config.log_output())
        .with_context(|| format!("[log] output = {}", config.log.output))?;
    let log = Arc::new(log);
    let queue = Arc::new(Mutex::new(Queue::default()));
    // Before the log: it has a file open for each segment.
    raise_file_limit(&config);
    let disk = OsDisk::open(&config.node.data_dir, config.storage.sync_delay.0)?;
    let keys = at_rest_keys::keyring(&config.storage.key_file)?;
    let shelf = SledDirectory::within(&config.node.data_dir, keys.active_key());
    let index = EncryptedIndexStore { shelf, keys: keys.clone() };
    let name = config.node.name.clone();
    // After a failed fsync nothing may be claimed any more: the process ends at once (ATC'20).
    let end = move |why: &str| {
        eprintln!("holdfast: {name}: ending: {why}");
        std::process::exit(EXIT_DISK);
    };
    let place = NodeStorage { disk: Arc::new(disk), index: Box::new(index), keys, end: Arc::new(end) };
    let settings = cluster_settings(&config, peer_tls.clone(), place, &log, &queue);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    // That may take long, and wait for others: who stops it meanwhile need not wait, and SIGHUP does no harm.
    let (signals, stopping) = {
        let _within = runtime.enter();
        let early = Signals::new()?;
        let stopping = runtime.spawn(early.exit_on_stop(config.node.name.clone()));
        (Signals::new()?, stopping)
    };
    let readiness = Arc::new(OnceLock::new());
    if let Some(address) = config.smtp.health {
        let listener = runtime.block_on(listener::bind(address)).map_err(anyhow::Error::msg)?;
        runtime.spawn(health::run(listener, readiness.clone()));
    }
    let cluster = holdfast_cluster::start(settings, queue.clone())?;
    stopping.abort();
    let started = (cluster, signals, readiness);
    runtime.block_on(serve(file, (config, stamps), (peer_tls, certificates), log, queue, started))
}

/// Each session is a file to the system, which lets a process have few of them (often 1024) unless it asks for more.
fn raise_file_limit(config: &Config) {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let raised = setrlimit(Resource::Nofile, limit).is_ok();
    let wanted = (config.smtp.max_sessions + config.delivery.max_connections + FILES_BESIDE) as u64;
    if !raised || limit.maximum.is_some_and(|most| most < wanted) {
        tracing::warn!(
            wanted,
            most = limit.maximum,
            "the system allows fewer open files than max_sessions and max_connections may need"
        );
    }
}

/// Where a node's state stands.
pub(crate) struct NodeStorage {
    /// Its data directory.
    pub(crate) disk: Arc<dyn Disk>,
    /// Its index.
    pub(crate) index: Box<dyn IndexStore>,
    /// What it is sealed with.
    pub(crate) keys: Keyring,
    /// Ends the node: the log or consensus has stopped for good, for this reason.
    pub(crate) end: Arc<dyn Fn(&str) + Send + Sync>,
}

/// What the node's part in the cluster needs, by the settings.
pub(crate) fn cluster_settings(
    config: &Config,
    tls: PeerTls,
    place: NodeStorage,
    log: &Arc<MailLog>,
    queue: &Arc<Mutex<Queue>>,
) -> holdfast_cluster::Settings {
    let NodeStorage { disk, index, keys, end } = place;
    let erasures = ErasureLog { log: log.clone(), queue: queue.clone(), within: config.queue.erase_within.0 };
    let failed = end.clone();
    holdfast_cluster::Settings {
        cluster: config.cluster.id.clone(),
        id: config.node.id,
        members: config.members(),
        listen: config.cluster.listen.to_string(),
        tls,
        disk,
        index,
        reserve_bytes: config.storage.reserve_bytes.0,
        log: Options {
            segment_bytes: config.storage.segment_bytes.0,
            move_below_percent: holdfast_storage::limits::MOVE_BELOW_PERCENT,
            scrub_bytes_per_second: config.storage.scrub_rate.0,
            keys,
            on_erased: Arc::new(move |erased| erasures.note(erased)),
            on_failure: Arc::new(move |why| failed(&format!("the log has stopped: {why}"))),
        },
        election_ms: (config.cluster.election_min.ms(), config.cluster.election_max.ms()),
        heartbeat_ms: config.cluster.heartbeat.ms(),
        on_fatal: Box::new(move |why| end(why)),
        keep_entries: config.storage.keep_entries,
        checkpoint_after: config.storage.young_horizon.0,
    }
}

/// What a node does for mail.
pub(crate) struct MailService {
    gate: Arc<Admission>,
    intake: Arc<Intake>,
    delivery: Arc<DeliveryEngine>,
    limits: Arc<SessionLimits>,
    doors: ListenerFactory,
    moving: [tokio::task::JoinHandle<()>; 2],
}

impl MailService {
    /// Delivers from now on, if this node leads; nobody can hand in anything yet.
    ///
    /// # Errors
    /// If a file that the settings name cannot be read.
    pub(crate) fn new(
        config: &Config,
        log: Arc<MailLog>,
        queue: Arc<Mutex<Queue>>,
        cluster: Cluster,
        facts: Arc<Reloadable<NodeFileFacts>>,
    ) -> anyhow::Result<MailService> {
        let gate = Arc::new(Admission::new(config.smtp.stop_delay.0));
        let intake = Arc::new(Intake::new(
            cluster.clone(),
            queue.clone(),
            cluster.starts(),
            config.queue.accept_timeout.0,
            config.storage.reserve_bytes.0,
            config.smtp.receive_memory.0,
        ));
        let policies = Arc::new(StsCache::new(cluster.clone(), queue.clone()));
        let setup = delivery_setup(config, policies, Arc::default())?;
        let delivery =
            DeliveryEngine::new(cluster.clone(), queue.clone(), log.clone(), intake.clone(), setup);
        let delivery = Arc::new(delivery);
        tokio::spawn(delivery.clone().run());
        publish_status(&cluster, &delivery, (&intake, gate.clone()), facts);
        tokio::spawn(feature_level::run(cluster.clone(), queue.clone()));
        let reserve = config.storage.reserve_bytes.0;
        let room = tokio::spawn(capacity::run(cluster.clone(), queue, delivery.clone(), reserve));
        let leaving = tokio::spawn(leadership::hand_over_when_removed(cluster, delivery.clone()));
        let limits =
            Arc::new(SessionLimits::new(config.smtp.max_sessions, config.smtp.max_sessions_per_client));
        let greylist = Arc::new(Greylist::new(intake.clone()));
        tokio::spawn(greylist.clone().run());
        let entry = gate.watch();
        let (paces, intake_too, limits_too) = (ClientRates::default(), intake.clone(), limits.clone());
        let doors = ListenerFactory { log, intake: intake_too, limits: limits_too, entry, paces, greylist };
        Ok(MailService { gate, intake, delivery, limits, doors, moving: [room, leaving] })
    }

    /// Opens the doors: mail comes in from now on.
    ///
    /// # Errors
    /// If a certificate cannot be read or an address is taken.
    pub(crate) async fn open(
        &self,
        config: &Config,
    ) -> anyhow::Result<BTreeMap<SocketAddr, Arc<Reloadable<ListenerContext>>>> {
        let mut listeners = BTreeMap::new();
        for (address, shared) in self.doors.open(config)? {
            let listener = listener::bind(address).await.map_err(anyhow::Error::msg)?;
            let shared = Arc::new(Reloadable::new(shared));
            tokio::spawn(listener::run(listener, shared.clone()));
            listeners.insert(address, shared);
        }
        Ok(listeners)
    }

    /// What load balancers ask about.
    fn readiness(&self, outlook: Arc<Reloadable<Option<NotAccepting>>>) -> Readiness {
        let (intake, gate, limits) = (self.intake.clone(), self.gate.clone(), self.limits.clone());
        Readiness { intake, admission: gate, sessions: limits, from_peers: outlook }
    }

    /// As an operator asks for it.
    #[cfg(test)]
    pub(crate) async fn hand_over(&self, to: u64, patience: Duration) {
        self.delivery.hand_over(Some(to), patience).await;
    }

    /// Takes nothing new, ends what is under way, and hands leadership over.
    pub(crate) async fn stop(&self, cluster: &Cluster) {
        self.moving.iter().for_each(tokio::task::JoinHandle::abort);
        let began = clock::now();
        self.gate.stop().await;
        let left = STOP.saturating_sub(clock::now().duration_since(began));
        let stop = async {
            self.delivery.drain(left / 2).await;
            cluster.hand_over(successor(&cluster.report().await), left / 4).await;
            // Whoever has sent a message hears what became of it.
            while self.limits.sessions() > 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        if tokio::time::timeout(left, stop).await.is_err() {
            tracing::warn!("stopping took too long; what was open is done again by the next leader");
        }
    }
}

async fn serve(
    file: &Path,
    (config, stamps): (Config, FileStamps),
    (peer_tls, certificates): (PeerTls, Vec<certificate::Certificate>),
    log: Arc<MailLog>,
    queue: Arc<Mutex<Queue>>,
    (cluster, signals, readiness): (Cluster, Signals, Arc<OnceLock<Readiness>>),
) -> anyhow::Result<()> {
    let facts = Arc::new(Reloadable::new(NodeFileFacts {
        config_hash: config.hash(),
        members: config.members(),
        certificates,
    }));
    facts.get().misplaced(&cluster.members()).iter().for_each(|warning| tracing::warn!("{warning}"));
    let relay = MailService::new(&config, log.clone(), queue.clone(), cluster.clone(), facts.clone())?;
    let outlook = Arc::new(Reloadable::default());
    tokio::spawn(cluster_readiness::run(cluster.clone(), outlook.clone()));
    let admin = Arc::new(Operations {
        cluster: cluster.clone(),
        queue: queue.clone(),
        delivery: relay.delivery.clone(),
        readiness: relay.readiness(outlook.clone()),
        route_set_lock: tokio::sync::Mutex::default(),
        cluster_id: config.cluster.id.clone(),
        facts,
    });
    let admin_listener = admin_server::bind(config.admin.listen).await.map_err(anyhow::Error::msg)?;
    let admin_tls = Arc::new(Reloadable::new(certificate::admin_tls(&config)?));
    tokio::spawn(admin_server::run(admin_listener, admin_tls.clone(), admin.clone()));
    tokio::spawn(report_sender::run(Arc::downgrade(&admin.delivery)));
    let listeners = relay.open(&config).await?;
    drop(readiness.set(relay.readiness(outlook)));
    tracing::info!(node = config.node.id, "serving");
    let file = file.to_path_buf();
    let newest = (config.clone(), stamps);
    stop_signal(
        signals,
        Reload {
            file,
            config,
            newest,
            peer_tls,
            admin_tls,
            admin,
            log,
            doors: relay.doors.clone(),
            listeners,
        },
    )
    .await;
    tracing::info!("stopping");
    relay.stop(&cluster).await;
    Ok(())
}

/// Has this node's report say what it does for mail.
fn publish_status(
    cluster: &Cluster,
    delivery: &Arc<DeliveryEngine>,
    (intake, gate): (&Arc<Intake>, Arc<Admission>),
    facts: Arc<Reloadable<NodeFileFacts>>,
) {
    // The cluster must not keep alive what holds the cluster.
    let (delivery, intake) = (Arc::downgrade(delivery), Arc::downgrade(intake));
    cluster.tell_about(move |cluster| {
        let (Some(delivery), Some(intake)) = (delivery.upgrade(), intake.upgrade()) else {
            return Vec::new();
        };
        let egress = delivery.setup().dialer.egress();
        let why_not = intake.not_accepting().map(|(why, _)| why);
        let scrub = Some(scrub(&cluster.scrubbed()));
        let (key, other_key_bytes) = cluster.at_rest();
        let at_rest = Some(AtRest { key: key.map(|key| key.to_string()), other_key_bytes });
        let held = delivery.held();
        let drained = !gate.state().is_in_service();
        let facts = facts.get();
        let (certificates, config_hash) = (facts.certificates.clone(), facts.config_hash.clone());
        let level = crate::queue::feature_level::NEWEST;
        let about =
            NodeStatus { egress, why_not, scrub, at_rest, level, held, drained, certificates, config_hash };
        serde_json::to_vec(&about).unwrap_or_default()
    });
}

fn scrub((report, to_mend): &(ScrubReport, usize)) -> Scrub {
    Scrub {
        passes: report.passes,
        percent: report.percent,
        bytes: report.bytes,
        damaged: report.damaged,
        to_mend: *to_mend as u64,
        last_pass_s: report.last_pass.map(|took| took.as_secs()),
    }
}

/// What greetings of this cluster end with, so that it knows itself whatever its addresses and names are.
fn cluster_marker(config: &Config) -> String {
    format!("Holdfast {:08x}", crc32fast::hash(config.cluster.id.as_bytes()))
}

/// How to deliver, by the settings.
///
/// # Errors
/// If a file that they name cannot be read.
pub(crate) fn delivery_setup(
    config: &Config,
    policies: Arc<StsCache>,
    reports: Arc<TlsReportCounts>,
) -> anyhow::Result<DeliveryConfig> {
    let d = &config.delivery;
    let tls = ClientTls::new(certificate::more_authorities(config)?).context("[delivery] ca")?;
    let helo = if d.helo.is_empty() { config.smtp.hostname.clone() } else { d.helo.clone() };
    let dialer = Dialer {
        bind: d.bind.clone(),
        helo,
        mark: cluster_marker(config),
        connect_timeout: d.connect_timeout.0,
        reply_timeout: d.reply_timeout.0,
        tls: tls.clone(),
        reports,
        keychain: HostCredentials::read(&d.credentials)?,
        quirks: Arc::default(),
    };
    let pace = schedule::ConcurrencyPolicy {
        connections_initial: 5,
        connections_max: d.max_connections_per_destination,
        probe: Backoff { min_ms: d.probe_min.ms(), max_ms: d.probe_max.ms() },
    };
    let settings = DeliverySettings {
        hostname: config.smtp.hostname.clone(),
        postmaster: config.smtp.postmaster.clone(),
        tls_reports: d.tls_reports,
        connection_age_max: d.max_connection_age.0,
        eight_bit: d.eight_bit,
        lifetimes: Lifetimes { mail: config.queue.lifetime.ms(), notices: config.queue.notice_lifetime.ms() },
        messages_max: config.queue.messages_max,
        notices_max: config.queue.notices_max,
        delay_notice_ms: config.queue.delay_notice.ms(),
        retry: Backoff { min_ms: d.retry_min.ms(), max_ms: d.retry_max.ms() },
        limits: schedule::ConnectionLimits { connections_max: d.max_connections, pace },
    };
    let resolve = HostResolver::new(&config.dns, tls, policies).context("[dns]")?;
    Ok(DeliveryConfig { dialer, resolve, settings })
}

/// What the listeners for mail have in common.
#[derive(Clone)]
pub struct ListenerFactory {
    log: Arc<MailLog>,
    intake: Arc<Intake>,
    limits: Arc<SessionLimits>,
    entry: watch::Receiver<AdmissionState>,
    paces: ClientRates,
    greylist: Arc<Greylist>,
}

impl ListenerFactory {
    /// What the sessions of each listener share, by the settings.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub(crate) fn open(&self, config: &Config) -> anyhow::Result<Vec<(SocketAddr, ListenerContext)>> {
        let smtp = &config.smtp;
        let block_lists = Dnsbl::new(&smtp.block_lists, &config.dns).context("[dns]")?.map(Arc::new);
        let public = smtp.listen.iter().map(|address| Listener::public(*address, &smtp.relay_networks));
        let all = public.chain(smtp.listener.iter().cloned());
        all.map(|l| {
            Ok((
                l.address,
                self.listener_context(config, &l, &block_lists)
                    .with_context(|| format!("listener {}", l.name))?,
            ))
        })
        .collect()
    }

    fn listener_context(
        &self,
        config: &Config,
        l: &Listener,
        block_lists: &Option<Arc<Dnsbl>>,
    ) -> anyhow::Result<ListenerContext> {
        let smtp = &config.smtp;
        let Ok(postmaster) = Mailbox::parse(&smtp.postmaster) else { bail!("smtp.postmaster was checked") };
        let certificates: Vec<(&Path, &Path)> = match (&l.tls_cert, &l.tls_key) {
            (Some(cert), Some(key)) => vec![(cert, key)],
            _ => {
                let first = smtp.tls_cert.as_deref().zip(smtp.tls_key.as_deref());
                first.into_iter().chain(smtp.certificate.iter().map(|own| (&*own.cert, &*own.key))).collect()
            }
        };
        let tls = tls::acceptor(&certificates, !l.client_keys.is_empty(), l.tls_min)?;
        let users = l.users.as_ref().map(|file| Users::read("users", file)).transpose()?;
        let keys =
            l.client_keys.iter().map(|text| certificate::parse_key_digest(text).map_err(anyhow::Error::msg));
        let settings = SessionSettings {
            hostname: smtp.hostname.clone(),
            mark: cluster_marker(config),
            postmaster,
            message_bytes_max: smtp.max_message_bytes.0,
            starttls: tls.is_some() && l.tls != ListenerTls::Implicit,
            require_tls: l.tls == ListenerTls::Require,
            logins: users.is_some(),
        };
        Ok(ListenerContext {
            strict: Arc::new(SessionSettings { require_tls: true, ..settings.clone() }),
            settings: Arc::new(settings),
            relay_networks: parse_networks(&l.relay_networks),
            proxy_from: parse_networks(&l.proxy_from),
            xclient_from: parse_networks(&l.xclient_from),
            users,
            client_keys: keys.collect::<anyhow::Result<_>>()?,
            tls,
            implicit_tls: l.tls == ListenerTls::Implicit,
            outbound_tls: l.outbound_tls,
            intake: self.intake.clone(),
            log: self.log.clone(),
            limits: self.limits.clone(),
            idle_timeout: smtp.idle_timeout.0,
            greet_pause: smtp.greet_pause.0,
            paces: self.paces.with(PerMinute {
                connections: smtp.connections_per_minute,
                commands: smtp.commands_per_minute,
                refusals: smtp.refusals_per_minute,
            }),
            strangers_messages_max: config.queue.messages_max - config.queue.messages_max / 8,
            block_lists: block_lists.clone(),
            greylist: (self.greylist.clone(), smtp.greylist_delay.0),
            exempt_networks: parse_networks(&smtp.exempt_networks),
            tls_networks: parse_networks(&smtp.tls_networks),
            entry: self.entry.clone(),
        })
    }
}

/// Files of certificates are looked at this often.
const LOOK_AT_CERTIFICATES: Duration = Duration::from_secs(10);

/// Waits for the end. SIGHUP meanwhile reads the node file and the certificates again.
async fn stop_signal(mut signals: Signals, mut reload: Reload) {
    loop {
        tokio::select! {
            said = signals.next() => match said {
                SignalAction::Stop => return,
                SignalAction::Reload => {}
            },
            () = tokio::time::sleep(LOOK_AT_CERTIFICATES) => {
                match reload.renew_certificates() {
                    Ok(true) => tracing::info!("certificates or name servers have changed, and were read again"),
                    Ok(false) => {}
                    Err(e) => tracing::warn!("certificates or name servers have changed, and cannot be used yet: {e:#}"),
                }
                continue;
            }
        }
        match reload.run() {
            Ok(waiting) if waiting.is_empty() => tracing::info!("settings and certificates were read again"),
            Ok(waiting) => {
                tracing::warn!(
                    "settings and certificates were read again; changed, and waiting for the next start: {}",
                    waiting.join(", ")
                );
            }
            Err(e) => tracing::error!("settings stay as they were: {e:#}"),
        }
    }
}
