//! A simulated node: the product's own wiring over the simulated disk, index and network.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::config::{Config, DeliverySection, Size, Span};
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cli::run_init;
use holdfast_cluster::{Bytes, Cluster, Fence, PeerTls};
use holdfast_control::operations::Operations;
use holdfast_control::operations::fleet_call::Topic;
use holdfast_control::operations::journal_answers::recorded_owners;
use holdfast_control::operations::node_file_facts::NodeFileFacts;
use holdfast_control::operations::pki::PkiHandle;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::Queue;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::tables::routes::{RouteChange, TlsPolicy};
use holdfast_events::maillog::MailLog;
use holdfast_events::trace::journal::Journal;
use holdfast_fleet::Fleet;
use holdfast_node::tls::peer_tls;
use holdfast_node::{MailService, NodeStorage, cluster_settings};
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::intake::Intake;
use holdfast_storage::Keyring;
use holdfast_storage::disk::sim::SimDisk;
use holdfast_storage::index::sim::SimIndexStore;
use tokio::sync::mpsc;

use super::mail::Ledger;
use super::{judged_mail, record_writers, sites, submitters};

/// Nodes of a cluster. In a fleet, the world numbers the nodes of all clusters in one row.
pub const NODES: u64 = 3;
/// The datacenters. Three places in a row are a cell, with one cluster in each.
pub const NAMES: [&str; 3] = ["la", "lv", "ny"];
/// Octets of each disk that are kept for draining.
pub const RESERVE_BYTES: u64 = 16 << 20;

/// Where node `id` is.
pub fn address(id: u64) -> IpAddr {
    IpAddr::from([10, 0, 0, id as u8])
}

/// Returns the cell of the cluster at `place`.
pub fn cell_of(place: u64) -> Cell {
    Cell(1 + (place / NAMES.len() as u64) as u8)
}

/// Returns the datacenter of the cluster at `place`.
pub fn datacenter_of(place: u64) -> &'static str {
    NAMES[place as usize % NAMES.len()]
}

/// Returns the name of the cluster at `place`: `la` in the first cell, `la2` in the second.
pub fn name_of(place: u64) -> String {
    let cell = Some(cell_of(place)).filter(|it| !it.is_first());
    format!("{}{}", datacenter_of(place), cell.map(|it| it.to_string()).unwrap_or_default())
}

/// Returns the nodes of the cluster at `place`.
pub fn nodes_of(place: u64) -> RangeInclusive<u64> {
    place * NODES + 1..=(place + 1) * NODES
}

/// Returns the place of a node's cluster.
pub fn place_of(id: u64) -> u64 {
    (id - 1) / NODES
}

/// The node that is there, if any is.
pub fn number(address: IpAddr) -> Option<u64> {
    (1..=NODES * NAMES.len() as u64 * u64::from(Cell::LAST.0)).find(|id| self::address(*id) == address)
}

/// What a running node shows.
#[derive(Clone)]
pub struct Running {
    pub cluster: Cluster,
    pub queue: Arc<Mutex<Queue>>,
    pub fleet: Fleet,
    pub intake: Arc<Intake>,
    pub delivery: Arc<DeliveryEngine>,
    /// Set after [`Files::serve_operators`].
    pub operations: Option<Arc<Operations>>,
}

/// What an operator may have a node do.
pub enum Order {
    /// As after SIGTERM.
    Stop,
    /// If it leads, it hands over to this one, whatever is open.
    HandOver(u64),
    /// As after `cluster transfer`.
    Transfer(u64),
}

/// What becomes of a node's process.
#[derive(Default)]
pub struct Seen {
    pub running: Option<Running>,
    pub orders: Option<mpsc::UnboundedSender<Order>>,
    /// Why it ended by itself.
    pub ended: Option<String>,
    /// It was told to stop, and has done what it does before it ends.
    pub has_stopped: bool,
    /// Its history has given way to another, and it wants to be started again.
    pub has_given_way: bool,
}

pub type Shown = Arc<Mutex<Seen>>;

/// The settings and certificates of all nodes.
pub struct Files {
    configs: BTreeMap<u64, (Config, PeerTls)>,
    keys: Keyring,
    has_journals: bool,
    has_operations: bool,
    /// True if the mail log goes to a simulated host, instead of nowhere.
    pub has_log_reader: bool,
    _dir: tempfile::TempDir,
}

impl Files {
    pub fn new(clusters: u64) -> Files {
        let dir = tempfile::tempdir().unwrap();
        let of = |place: u64| Files::of_cluster(&dir.path().join(place.to_string()), place, clusters > 1);
        let configs = (0..clusters).flat_map(of).collect();
        Files {
            configs,
            keys: Keyring::default(),
            has_journals: false,
            has_operations: false,
            has_log_reader: false,
            _dir: dir,
        }
    }

    /// Turns on what customers' mail passes: the checks, a scanner, the journal and encryption at rest.
    ///
    /// The first two need [`holdfast_base::stand_ins`]. The journals are real files.
    pub fn serve_customers(&mut self) {
        self.keys = Keyring::new(&[[7; _]]).unwrap();
        self.has_journals = true;
        self.scan_mail();
    }

    /// Turns on the checks and a scanner alone.
    pub fn scan_mail(&mut self) {
        for (config, _) in self.configs.values_mut() {
            config.smtp.relay_networks.clear();
            config.authentication.domain = "service.test".into();
            config.filter.local = "stand-in".into();
            std::fs::create_dir_all(&config.node.data_dir).unwrap();
        }
    }

    /// Turns on what a real node has beside mail: its status, the jobs of operations, and the watchdog.
    ///
    /// Delivery gets its default pauses, so that the times of a run are those of production.
    pub fn serve_operators(&mut self) {
        self.has_operations = true;
        for (config, _) in self.configs.values_mut() {
            let defaults = DeliverySection::default();
            config.delivery = DeliverySection { bind: config.delivery.bind.clone(), ..defaults };
            // A connection that stays open would need no name server.
            config.delivery.max_connection_age = Span(Duration::from_secs(3));
            config.panel.private_networks = vec!["10.0.2.0/24".into()];
            std::fs::create_dir_all(&config.node.data_dir).unwrap();
        }
    }

    fn of_cluster(dir: &Path, place: u64, is_in_fleet: bool) -> Vec<(u64, (Config, PeerTls))> {
        let address = |id| address(place * NODES + id);
        let label = |id: u64| char::from(b'A' + id as u8 - 1);
        let node = |id| format!("--node={id}={},power={},network={id}", address(id), label(id));
        let mut arguments = vec![dir.display().to_string(), "--no-panel".into()];
        arguments.extend((1..=NODES).map(node));
        arguments.extend(is_in_fleet.then(|| "--fleet".into()));
        run_init(&arguments).unwrap();
        let configs = (1..=NODES).map(|id| {
            let mut config = Config::load(&dir.join(format!("node-{id}.toml"))).unwrap();
            let (tls, _) = peer_tls(&config, &[]).unwrap();
            config.smtp.relay_networks = vec!["10.0.0.0/16".into()];
            // DNS is not simulated.
            config.smtp.reverse_dns = false;
            config.smtp.check_senders = false;
            config.delivery.bind = vec![address(id)];
            config.delivery.retry_min = Span(Duration::from_secs(1));
            config.delivery.retry_max = Span(Duration::from_secs(8));
            config.delivery.probe_max = Span(Duration::from_secs(8));
            config.storage.segment_bytes = Size(4 << 20);
            config.storage.reserve_bytes = Size(RESERVE_BYTES);
            config.storage.young_horizon = Span(Duration::from_secs(3));
            config.storage.keep_entries = 200;
            config.storage.scrub_rate = Size(1 << 20);
            config.storage.scrub_interval = Span(Duration::from_secs(1));
            (place * NODES + id, (config, tls))
        });
        configs.collect()
    }

    /// Runs node `id`.
    pub fn main(
        &self,
        id: u64,
        disk: SimDisk,
        shelf: SimIndexStore,
        shown: Shown,
        ledger: Arc<Mutex<Ledger>>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let (config, tls) = self.configs[&id].clone();
        let keys = self.keys.clone();
        let has_journal = self.has_journals;
        let has_operations = self.has_operations;
        let has_log_reader = self.has_log_reader;
        async move {
            let queue = Arc::new(Mutex::new(Queue::default()));
            let journal = has_journal
                .then(|| Journal::open(&config.node.data_dir, keys.clone(), config.trace.clone(), 0));
            let log = MailLog::discarding("sim");
            let log = Arc::new(match &journal {
                Some(journal) => log.with_journal(journal.feed()),
                None => log,
            });
            if has_log_reader {
                tokio::spawn(log.clone().simulate_output(crate::services::write_log));
            }
            let end = {
                let shown = shown.clone();
                move |why: &str| lock(&shown).ended = Some(why.to_owned())
            };
            let restart = {
                let shown = shown.clone();
                Box::new(move || lock(&shown).has_given_way = true)
            };
            let end = Arc::new(end);
            let place = NodeStorage { disk: Arc::new(disk), index: Box::new(shelf), keys, end, restart };
            let settings = cluster_settings(&config, tls, place, &log, &queue);
            let (tell, told) = tokio::sync::oneshot::channel();
            tokio::spawn(holdfast_cluster::run(settings, queue.clone(), |started| drop(tell.send(started))));
            let cluster = match told.await {
                Ok(Ok(cluster)) => cluster,
                Ok(Err(e)) => return lock(&shown).ended = Some(e.to_string()),
                Err(_) => return lock(&shown).ended = Some("it did not start".into()),
            };
            if let Some(journal) = journal {
                journal.set_ownership(recorded_owners(&cluster, queue.clone()));
                tokio::spawn(write_batches(journal));
            }
            let ended = shown.clone();
            let facts =
                NodeFileFacts { config: has_operations.then(|| config.clone()), ..Default::default() };
            let facts = Arc::new(Reloadable::new(facts));
            let relay = MailService::new(
                &config,
                log,
                Arc::default(),
                queue.clone(),
                cluster.clone(),
                facts.clone(),
                &Background::new(Arc::new(move |why| lock(&ended).ended = Some(why.to_owned()))),
            )
            .unwrap();
            if let Err(e) = relay.open(&config).await {
                return lock(&shown).ended = Some(e.to_string());
            }
            let operations =
                if has_operations { Some(start_operations(&relay, &config, facts).await) } else { None };
            // A cluster of a fleet has its routes from the founder's first start.
            // A script with operations sets routes of its own, which a restart must not undo.
            let is_first_start = lock(&ledger).mails.is_empty();
            if config.fleet.listen.is_none() && !has_operations || id <= NODES && is_first_start {
                tokio::spawn(routes(cluster.clone()));
            }
            lock(&ledger).are_clients_strangers = config.smtp.relay_networks.is_empty();
            if lock(&ledger).outgoing.is_some() {
                tokio::spawn(submitters::run(cluster.clone(), relay.intake_and_delivery().0, ledger.clone()));
            }
            tokio::spawn(judged_mail::run(cluster.clone(), relay.intake_and_delivery(), ledger.clone()));
            tokio::spawn(super::operator::run(
                cluster.clone(),
                relay.intake_and_delivery().0,
                ledger.clone(),
            ));
            tokio::spawn(record_writers::run(cluster.clone(), relay.intake_and_delivery(), ledger));
            let (orders, mut given) = mpsc::unbounded_channel();
            {
                let mut shown = lock(&shown);
                shown.orders = Some(orders);
                let (intake, delivery) = relay.intake_and_delivery();
                let fleet = intake.handles.fleet.clone();
                shown.running =
                    Some(Running { cluster: cluster.clone(), queue, fleet, intake, delivery, operations });
            }
            while let Some(order) = given.recv().await {
                match order {
                    Order::HandOver(to) => {
                        cluster.hand_over(Some(to), Duration::from_secs(5)).await;
                    }
                    Order::Transfer(to) => {
                        relay.hand_over(to, Duration::from_secs(10)).await;
                    }
                    Order::Stop => {
                        relay.stop(&cluster).await;
                        lock(&shown).has_stopped = true;
                    }
                }
            }
            std::future::pending::<()>().await;
        }
    }
}

/// Starts the jobs of operations and the watchdog, and carries other datacenters' connections.
async fn start_operations(
    relay: &MailService,
    config: &Config,
    facts: Arc<Reloadable<NodeFileFacts>>,
) -> Arc<Operations> {
    // No event reaches this journal.
    let unused = config.node.data_dir.join("unused");
    let journal = Journal::open(&unused, Keyring::default(), config.trace.clone(), 0);
    let operations = relay.operations(config, facts, Arc::new(journal), PkiHandle::channel().0).unwrap();
    let own = operations.clone();
    operations.serve_clusters(Box::new(move |topic, call| {
        let operations = own.clone();
        Box::pin(async move {
            match topic {
                Topic::Tunnel => operations.answer_tunnel(call).await,
                _ => Err("the simulation has no panel".into()),
            }
        })
    }));
    operations.start_jobs(config.node.data_dir.clone()).await;
    relay.start_watchdog();
    operations
}

/// Does the work of the journal's thread, by the simulated clock.
async fn write_batches(journal: Journal) {
    loop {
        journal.flush();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// An operator sets the routes, as soon as somebody leads.
async fn routes(cluster: Cluster) {
    for (domain, host) in sites::DOMAINS.iter().zip(1..) {
        let address: SocketAddr = (sites::address(host), 25).into();
        let route = DomainSettings {
            hosts: vec![(address.ip().to_string(), address.port())],
            tls: TlsPolicy::None,
            ..DomainSettings::default()
        };
        let change = RouteChange::Set(route);
        let command = Command::Route { domain: (*domain).into(), change, only_if: None };
        loop {
            let deadline = clock::after(Duration::from_secs(5));
            let command = command.encode().into();
            if cluster.leader().is_none()
                || cluster.propose(command, Bytes::new(), Fence::Any, false, deadline).await.is_err()
            {
                tokio::time::sleep(Duration::from_millis(200)).await;
                continue;
            }
            break;
        }
    }
}
