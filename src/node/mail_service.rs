//! Starts and stops intake, delivery and their background tasks. The simulation runs the same code.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::{Background, RunsOn};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::Cluster;
use holdfast_control::operations::Operations;
use holdfast_control::operations::audit_recorder::AuditRecorder;
use holdfast_control::operations::drill::state::DrillState;
use holdfast_control::operations::node_file_facts::NodeFileFacts;
use holdfast_control::operations::pki::PkiHandle;
use holdfast_control::operations::steering::Steering;
use holdfast_control::operations::succession::successor;
use holdfast_core::queue::Queue;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::MailLog;
use holdfast_events::trace::journal::Journal;
use holdfast_events::trace::signature::Signer;
use holdfast_filter::upkeep::Upkeep;
use holdfast_fleet::{Fleet, FleetSettings};
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::deliver::tls::sts_cache::StsCache;
use holdfast_relay::receive::context::ListenerContext;
use holdfast_relay::receive::handles::Handles;
use holdfast_relay::receive::intake::Intake;
use holdfast_relay::receive::limits::admission::Admission;
use holdfast_relay::receive::limits::sessions::SessionLimits;
use holdfast_relay::receive::listener::{self};
use holdfast_relay::receive::not_accepting::{Listed, NotAccepting, Readiness};

use super::listeners::ListenerFactory;
use super::settings::delivery_config;
use super::status::{StatusSources, learn_own_hosts, publish_status};
use super::{capacity, cluster_readiness, feature_level, fork, leadership, probes};
use crate::version;

/// Time for a node to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(28);
/// A file in the data directory. If it exists at the start, a blank cluster defers all mail.
const AWAIT_RESTORE_FILE: &str = "await-restore";

/// The mail-handling parts of a running node.
pub struct MailService {
    background: Background,
    cluster: Cluster,
    pub(super) queue: Arc<Mutex<Queue>>,
    pub(super) readiness: Readiness,
    pub(super) delivery: Arc<DeliveryEngine>,
    pub(super) listeners: ListenerFactory,
    pub(super) steering: Arc<Steering>,
    /// True once the SMTP ports take connections. Until then the node's status says that it starts.
    is_listening: Arc<AtomicBool>,
    /// Tasks that hand leadership over. A stop aborts them, so that they cannot resume delivery.
    leadership_tasks: [tokio::task::JoinHandle<()>; 2],
}

impl MailService {
    /// Starts delivery, which is active while this node leads. The listeners stay closed.
    ///
    /// # Errors
    /// If a file that the settings name cannot be read.
    pub fn new(
        config: &Config,
        log: Arc<MailLog>,
        counters: Arc<Counters>,
        queue: Arc<Mutex<Queue>>,
        cluster: Cluster,
        facts: Arc<Reloadable<NodeFileFacts>>,
        background: &Background,
    ) -> anyhow::Result<MailService> {
        background.follow(&cluster, &queue);
        let admission = Arc::new(Admission::new(config.smtp.stop_delay.0));
        let from_peers: Arc<Reloadable<Option<NotAccepting>>> = Arc::default();
        let reason = from_peers.clone();
        let settings = FleetSettings {
            is_configured: config.fleet.listen.is_some(),
            reserve_bytes: config.storage.reserve_bytes.0,
            health: Arc::default(),
            why_unplaced: Box::new(move || Option::clone(&reason.get()).map(String::from)),
        };
        let fleet = Fleet::start(cluster.clone(), queue.clone(), log.clone(), settings, background);
        let handles = Handles::new(&cluster, &queue, fleet);
        let intake = Intake::new(
            cluster.clone(),
            queue.clone(),
            handles.clone(),
            config.queue.accept_timeout.0,
            config.storage.reserve_bytes.0,
            config.smtp.receive_memory.0,
        );
        let intake =
            Arc::new(intake.expecting_restore(config.node.data_dir.join(AWAIT_RESTORE_FILE).exists()));
        let policies = Arc::new(StsCache::new(cluster.clone(), queue.clone()));
        let setup = delivery_config(config, policies, Arc::default())?;
        let ids = intake.clone();
        let new_id = Box::new(move || ids.new_id());
        let shared_settings = handles.shared_settings.clone();
        shared_settings.start(new_id.clone());
        handles.model.set_seed(holdfast_filter::rules::seed::MODEL);
        handles.scanners.configure(&config.filter);
        handles.scanners.keys.set(super::at_rest_keys::keyring(&config.storage.key_file)?);
        handles.scanners.watch(&queue, background);
        let settings = shared_settings.clone();
        Upkeep { cluster: cluster.clone(), queue: queue.clone(), settings, log: log.clone() }
            .start(background);
        let delivery = DeliveryEngine::new(
            cluster.clone(),
            queue.clone(),
            shared_settings,
            log.clone(),
            counters.clone(),
            new_id,
            setup,
        );
        let delivery = Arc::new(delivery);
        delivery.clone().spawn();
        let sessions =
            Arc::new(SessionLimits::new(config.smtp.max_sessions, config.smtp.max_sessions_per_client));
        let steering = Arc::new(Steering::new(&config.node.data_dir));
        let listed = Arc::new(Reloadable::new(Listed::Undecided));
        let readiness =
            Readiness { admission, intake, from_peers, sessions, listed, handicap: Arc::default() };
        let is_listening = Arc::<AtomicBool>::default();
        let sources = StatusSources {
            background: background.clone(),
            facts,
            steering: steering.clone(),
            is_listening: is_listening.clone(),
            forks: fork::start(&cluster, &readiness.intake, &log, background)?,
        };
        publish_status(&cluster, &delivery, &readiness, sources);
        let state = (cluster.clone(), queue.clone(), handles.fleet.clone());
        background.start("feature_level", RunsOn::Leader, &state, |(cluster, queue, fleet), job| {
            feature_level::run(cluster, queue, fleet, job)
        });
        let own_hosts = delivery.own_hosts().clone();
        background.start("own_hosts", RunsOn::Node, &cluster, move |cluster, job| {
            learn_own_hosts(cluster, own_hosts.clone(), job)
        });
        let parts = (cluster.clone(), readiness.intake.clone(), delivery.clone());
        background.start("probes", RunsOn::Node, &parts, probes::run);
        let parts = (cluster.clone(), readiness.clone());
        background.start("cluster_readiness", RunsOn::Node, &parts, cluster_readiness::run);
        let reserve = config.storage.reserve_bytes.0;
        // These two are vital, because a panic during a hand-over would leave delivery paused.
        let when_unfit =
            capacity::run(cluster.clone(), queue.clone(), delivery.clone(), reserve, background.clone());
        let when_unfit = tokio::spawn(background.vital("capacity", Box::pin(when_unfit)));
        let when_removed =
            leadership::hand_over_when_removed(cluster.clone(), delivery.clone(), background.clone());
        let when_removed = tokio::spawn(background.vital("leaving", Box::pin(when_removed)));
        let listeners = ListenerFactory::start(log, counters, &readiness, &delivery, background);
        Ok(MailService {
            background: background.clone(),
            cluster,
            queue,
            readiness,
            delivery,
            listeners,
            steering,
            is_listening,
            leadership_tasks: [when_unfit, when_removed],
        })
    }

    /// Opens the SMTP listeners. In a new cluster, clients wait in the listen backlog until the
    /// feature level is set.
    ///
    /// # Errors
    /// If a certificate cannot be read or an address is taken.
    pub async fn open(
        &self,
        config: &Config,
    ) -> anyhow::Result<BTreeMap<SocketAddr, Arc<Reloadable<ListenerContext>>>> {
        self.readiness.intake.handles.fleet.link().open(config).await?;
        let mut bound = Vec::new();
        for (address, context) in self.listeners.contexts(config)? {
            let listener = if config.is_ipv6_only(address) {
                listener::bind_ipv6_only(address)
            } else {
                listener::bind(address).await
            };
            bound.push((address, listener.map_err(anyhow::Error::msg)?, context));
        }
        self.is_listening.store(true, Ordering::Relaxed);
        feature_level::wait_for_first(&self.cluster, &self.queue).await;
        let mut listeners = BTreeMap::new();
        for (address, listener, context) in bound {
            let context = Arc::new(Reloadable::new(context));
            listener::spawn(listener, context.clone(), &self.background);
            listeners.insert(address, context);
        }
        Ok(listeners)
    }

    /// Assembles the entry point of operators' requests. Its jobs are not started yet.
    ///
    /// # Errors
    /// If the installed certificates cannot be read.
    pub fn operations(
        &self,
        config: &Config,
        facts: Arc<Reloadable<NodeFileFacts>>,
        journal: Arc<Journal>,
        pki: PkiHandle,
    ) -> anyhow::Result<Arc<Operations>> {
        let MailService { background, cluster, queue, .. } = self;
        Ok(Arc::new(Operations {
            background: background.clone(),
            pki,
            audit: AuditRecorder::start(cluster.clone(), queue.clone(), &config.node.data_dir, background),
            cluster: cluster.clone(),
            queue: queue.clone(),
            delivery: self.delivery.clone(),
            handles: self.readiness.intake.handles.clone(),
            readiness: self.readiness.clone(),
            steering: self.steering.clone(),
            drill: DrillState::new(config),
            route_set_lock: tokio::sync::Mutex::default(),
            drain_lock: tokio::sync::Mutex::default(),
            journal,
            signer: Reloadable::new(Signer::of(&config.with_installed_certificates()?)),
            cluster_id: config.cluster.id.clone(),
            commit: version::commit(),
            facts,
            stores: Default::default(),
            tunnels: Default::default(),
            uptime: Default::default(),
            sole_wrapping_key: Default::default(),
            looks: Default::default(),
        }))
    }

    /// Does the work of the watchdog's thread.
    #[cfg(feature = "sim")]
    pub fn start_watchdog(&self) {
        let cluster = self.cluster.clone();
        let delivery = self.delivery.clone();
        let watch = async move { super::watchdog::watch(&cluster, &delivery).await };
        tokio::spawn(self.background.vital("watchdog", Box::pin(watch)));
    }

    /// Returns the parts that a change of records needs.
    #[cfg(feature = "sim")]
    pub fn intake_and_delivery(&self) -> (Arc<Intake>, Arc<DeliveryEngine>) {
        (self.readiness.intake.clone(), self.delivery.clone())
    }

    /// Transfers leadership as `cluster transfer` does.
    #[cfg(feature = "sim")]
    pub async fn hand_over(&self, to: u64, timeout: Duration) {
        self.delivery.hand_over(Some(to), timeout).await;
    }

    /// Refuses new clients, finishes open transactions, and hands leadership over.
    pub async fn stop(&self, cluster: &Cluster) {
        self.leadership_tasks.iter().for_each(tokio::task::JoinHandle::abort);
        let began = clock::now();
        self.readiness.admission.stop().await;
        let left = STOP_TIMEOUT.saturating_sub(clock::now().duration_since(began));
        let stop = async {
            self.delivery.prepare_hand_over(left / 2).await;
            cluster.hand_over(successor(&cluster.report().await), left / 4).await;
            // Clients that have sent a message still get their reply, and hosts may still give theirs.
            while self.readiness.sessions.sessions() > 0 || self.delivery.has_open_hand_offs() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        if tokio::time::timeout(left, stop).await.is_err() {
            tracing::warn!("stopping took too long; what was open is done again by the next leader");
        }
    }
}
