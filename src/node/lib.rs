//! A running node: its start, reload and stop. No other crate sees every layer.
//!
//! [`run`] starts the parts in this order: settings and keys, log and cluster, delivery, the SMTP
//! listeners, the panel, and last the admin port.
//!
//! | file | content |
//! | --- | --- |
//! | `settings`, `listeners`, `tls`, `at_rest_keys` | from the node file to each part's settings |
//! | `file_system` | refusing a disk on which erasure cannot work |
//! | `mail_service` | start and stop of intake and delivery |
//! | `panel` | start and settings of the panel |
//! | `open_relay` | settings that let strangers relay |
//! | `preflight`, `start_check` | reading the files that a start needs; whether a restart would work |
//! | `supervisor` | readiness and signs of life for systemd |
//! | `signals`, `reload` | SIGTERM, SIGHUP, SIGUSR1, renewed certificates and changed members |
//! | `certificate_store`, `expired` | installing certificates; waiting for one at the start |
//! | `acme` | ordering and renewing the public certificate |
//! | `capacity`, `leadership` | disk space of the cluster; handing leadership over |
//! | `probes` | the work that fails on this node |
//! | `watchdog` | replacing a leader that makes no progress |
//! | `status`, `cluster_readiness` | what this node tells its peers, and learns from them |
//! | `version` | the version and commit of this build |
//! | `feature_level` | raising the feature level of a new or upgraded cluster |
//! | `removal` | the exit of a node that is no longer a member, and the erasure of its mail |
//! | `stopped_log`, `fork` | the mail in a log that is not open; saving that of a history which gave way |
//! | `drill` | faults on request, and their dead man's switch |
//! | `erasure_log` | the mail log's `erased` lines |

mod acme;
pub mod at_rest_keys;
mod capacity;
mod certificate_store;
mod cluster_readiness;
pub mod drill;
mod erasure_log;
mod expired;
mod feature_level;
pub mod file_system;
mod fork;
mod leadership;
mod listeners;
mod mail_service;
pub mod open_relay;
mod panel;
pub mod preflight;
mod probes;
mod reload;
mod removal;
mod settings;
mod signals;
mod start_check;
mod status;
pub mod stopped_log;
mod supervisor;
pub mod tls;
pub mod version;
mod watchdog;

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::Context;
use holdfast_base::background::{Background, EndProcess, RunsOn};
use holdfast_base::config::Config;
use holdfast_base::config::common::joining_name;
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::{Cluster, PeerTls, Removal, StartError};
use holdfast_control::admin::server as admin_server;
use holdfast_control::operations::node_file_facts::{NodeFileFacts, StartCheckFn};
use holdfast_control::operations::pki::PkiHandle;
use holdfast_core::queue::Queue;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::{MailLog, diagnostics};
use holdfast_events::trace::journal::Journal;
use holdfast_relay::deliver::tls::report_sender;
use holdfast_relay::receive::not_accepting::Readiness;
use holdfast_relay::receive::{health, listener};
use holdfast_storage::disk::os::OsDisk;
use holdfast_storage::index::EncryptedIndexStore;
use holdfast_storage::index::sled::SledDirectory;
use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, setrlimit, umask};

use crate::acme::Acme;
use crate::reload::{FileStamps, Reload, stamps};
use crate::signals::Signals;
use crate::start_check::StartCheck;

pub use listeners::all_listeners;
pub use mail_service::MailService;
pub use removal::RemovedNode;
pub use settings::cluster_marker;
pub use settings::{NodeStorage, cluster_settings};

/// Open files besides the SMTP connections: log segments, the index, peers and DNS queries.
const OTHER_OPEN_FILES: usize = 1000;
/// Lifetime of an idle thread for blocking work. With tokio's ten seconds, periodic tasks keep a
/// burst's threads and their heaps alive.
const IDLE_THREAD_LIFETIME: std::time::Duration = std::time::Duration::from_millis(700);

/// Time for the trace journal to be synced at a stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Exit status after the log, consensus or a vital background job has stopped.
const EXIT_DISK: i32 = 4;

/// Runs a node until it is told to stop.
///
/// # Errors
/// If the node cannot start; the message names the cause.
pub fn run(file: &Path) -> anyhow::Result<()> {
    // Keeps every new file private, including those that libraries create.
    umask(Mode::RWXG | Mode::RWXO);
    diagnostics::start()?;
    let config =
        Config::load_strict(file).or_else(|why| Config::load(file).inspect(|_| tracing::warn!("{why}")))?;
    tracing::info!(node = config.node.id, "starting Holdfast {}", version::version());
    file_system::check(&config)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(worker_threads())
        .thread_keep_alive(IDLE_THREAD_LIFETIME)
        .enable_all()
        .build()?;
    // Joining may wait long for peers. Meanwhile SIGTERM exits at once, and SIGHUP does no harm.
    let (signals, stopping) = {
        let _within = runtime.enter();
        let early = Signals::new()?;
        let stopping = runtime.spawn(early.exit_on_stop(config.node.name.clone()));
        (Signals::new()?, stopping)
    };
    let queue = Arc::new(Mutex::new(Queue::default()));
    let counters = Arc::new(Counters::default());
    let background = {
        let _within = runtime.enter();
        Background::new(end_process(&config))
    };
    runtime.spawn(background.guard("supervisor", Box::pin(supervisor::watch(queue.clone()))));
    runtime.block_on(Box::pin(expired::wait_for_renewal(&config)))?;
    // Taken before the files are read, so that no later change is missed.
    let stamps = stamps(&config);
    let (peer_tls, certificates) = tls::peer_tls(&config, &[])?;
    preflight::read_mail_files(&config)?;
    // It answers the challenges of other nodes also while this one waits for its peers.
    let acme = Acme::new(&background);
    runtime.block_on(async { acme.prepare(&config).map(|prepared| acme.apply(prepared)) })?;
    let facts =
        NodeFileFacts { acme: acme.state.clone(), ..reload::facts(file, &config, &config, certificates)? };
    facts.failures.values().for_each(|failure| tracing::warn!("{failure}"));
    open_relay::warn(&config);
    let key_ids = start_check::key_ids(&config)?;
    let log = MailLog::open(&config.node.name, &config.log.name, config.log.format, &config.log_output())
        .with_context(|| format!("[log] output = {}", config.log.output))?;
    // Raised first, because the log keeps each segment open.
    raise_file_limit(&config);
    let storage = open_storage(&config, counters.clone())?;
    removal::erase_if_relieved(&config, &storage.disk)?;
    let active_key = storage.keys.active_key();
    let data_dir = &config.node.data_dir;
    let reserve_bytes = config.storage.reserve_bytes.0;
    let journal =
        Journal::open(data_dir, storage.keys.clone(), config.trace.clone(), reserve_bytes).start()?;
    let log = Arc::new(log.with_journal(journal.feed()));
    let mut settings = cluster_settings(&config, peer_tls.clone(), storage, &log, &queue);
    settings.members = config.with_recorded_members().members();
    settings.shared_settings.insert(joining_name(config.node.id), facts.settings.clone());
    let readiness = Arc::new(OnceLock::new());
    if let Some(address) = config.smtp.health {
        let listener = runtime.block_on(listener::bind(address)).map_err(anyhow::Error::msg)?;
        runtime
            .spawn(background.guard("health_listener", Box::pin(health::run(listener, readiness.clone()))));
    }
    let cluster = match holdfast_cluster::start(settings, queue.clone()) {
        Err(StartError::Removed(why)) => return Err(RemovedNode::new(&config, why).into()),
        started => started?,
    };
    stopping.abort();
    if let Err(error) = at_rest_keys::note_place(&config, active_key) {
        tracing::warn!("an export of this node will need --key-file: {error:#}");
    }
    let node = JoinedNode {
        file,
        config,
        stamps,
        peer_tls,
        acme,
        facts,
        key_ids,
        log,
        counters,
        journal,
        queue,
        cluster,
    };
    runtime.block_on(node.serve(signals, &readiness, &background))
}

/// Returns the number of threads for SMTP and the panel. The other cores serve consensus and the log.
fn worker_threads() -> usize {
    std::thread::available_parallelism().map_or(2, |cores| (cores.get() / 2).clamp(2, 8))
}

fn open_storage(config: &Config, counters: Arc<Counters>) -> anyhow::Result<NodeStorage> {
    let disk = OsDisk::open(&config.node.data_dir, config.storage.sync_delay.0)?;
    let disk = disk.observed_by(Arc::new(move |took| counters.sync_seconds.observe(took.as_secs_f64())));
    let keys = at_rest_keys::keyring(&config.storage.key_file)?;
    let shelf = SledDirectory::within(&config.node.data_dir, keys.active_key());
    let index = EncryptedIndexStore { store: shelf, keys: keys.clone() };
    // After a failed fsync no write can be trusted, so the process exits at once (ATC'20).
    let end = end_process(config);
    Ok(NodeStorage {
        disk: Arc::new(disk),
        index: Box::new(index),
        keys,
        restart: restart_process(end.clone()),
        end,
    })
}

/// Replaces the process by a new one with the same arguments. For the files that is a crash.
fn restart_process(end: EndProcess) -> Box<dyn Fn() + Send + Sync> {
    // Read now, because the kernel changes the path of a program that an upgrade replaces.
    let program = std::env::current_exe().unwrap_or_default();
    Box::new(move || {
        diagnostics::line("holdfast: starting again");
        let error = drill::helpers::exec_node(&program, std::env::args_os().skip(1).collect());
        end(&format!("starting again: {error}"));
    })
}

fn end_process(config: &Config) -> EndProcess {
    let name = config.node.name.clone();
    Arc::new(move |why: &str| {
        diagnostics::line(&format!("holdfast: {name}: ending: {why}"));
        std::process::exit(EXIT_DISK);
    })
}

/// Starts the jobs that the simulation does without.
fn start_jobs(background: &Background, cluster: &Cluster, counters: Arc<Counters>, mail: &MailService) {
    background.start("leader_changes", RunsOn::Node, cluster, move |cluster, job| {
        status::count_leader_changes(cluster, counters.clone(), job)
    });
    background.start("tls_reports", RunsOn::Node, &Arc::downgrade(&mail.delivery), report_sender::run);
}

/// A node that has joined its cluster and does not serve yet.
struct JoinedNode<'a> {
    file: &'a Path,
    config: Config,
    stamps: FileStamps,
    peer_tls: PeerTls,
    acme: Arc<Acme>,
    facts: NodeFileFacts,
    /// The ids of the at-rest keys.
    key_ids: Vec<String>,
    log: Arc<MailLog>,
    counters: Arc<Counters>,
    journal: Arc<Journal>,
    queue: Arc<Mutex<Queue>>,
    cluster: Cluster,
}

impl JoinedNode<'_> {
    /// Starts delivery, the admin port and the SMTP listeners, and stops them on a signal.
    async fn serve(
        self,
        signals: Signals,
        readiness: &OnceLock<Readiness>,
        background: &Background,
    ) -> anyhow::Result<()> {
        let JoinedNode {
            file,
            config,
            stamps,
            peer_tls,
            acme,
            facts,
            key_ids,
            log,
            counters,
            journal,
            queue,
            cluster,
        } = self;
        facts.misplaced(&cluster.members()).iter().for_each(|warning| tracing::warn!("{warning}"));
        let facts = Arc::new(Reloadable::new(facts));
        let mail = MailService::new(
            &config,
            log.clone(),
            counters.clone(),
            queue,
            cluster.clone(),
            facts.clone(),
            background,
        )?;
        start_jobs(background, &cluster, counters, &mail);
        let (pki, pki_jobs) = PkiHandle::channel();
        let start_check = StartCheck {
            file: file.into(),
            started_with: config.clone(),
            key_ids,
            facts: Arc::downgrade(&facts),
            acme: acme.clone(),
            cluster: cluster.clone(),
            delivery: mail.delivery.clone(),
            queue: mail.queue.clone(),
            listeners: mail.listeners.clone(),
        };
        let start_check: StartCheckFn = Arc::new(move || start_check.run().map_err(|why| format!("{why:#}")));
        facts.set(NodeFileFacts { start_check: Some(start_check), ..NodeFileFacts::clone(&facts.get()) });
        let operations = mail.operations(&config, facts, journal.clone(), pki)?;
        operations.serve_journal();
        let admin_listener = admin_server::bind(config.admin.listen).await.map_err(anyhow::Error::msg)?;
        let admin_tls = Arc::new(Reloadable::new(tls::admin_tls(&config)?));
        // Comes first, so that operators also wait for a new cluster's feature level.
        let listeners = mail.open(&config).await?;
        let panel = panel::Panel::start(&config, operations.clone()).await?;
        operations.steering.offer_keys(tls::smtp_keys(&config)?, false);
        operations.start_jobs(config.node.data_dir.clone()).await;
        let admin =
            admin_server::run(admin_listener, admin_tls.clone(), operations.clone(), panel.service.clone());
        tokio::spawn(background.guard("admin_listener", Box::pin(admin)));
        acme.start();
        watchdog::start(cluster.clone(), mail.delivery.clone(), background)?;
        drop(readiness.set(mail.readiness.clone()));
        tracing::info!(node = config.node.id, "serving");
        supervisor::serving();
        let faults = drill::faults::Faults {
            operations: operations.clone(),
            file: file.into(),
            started_with: config.clone(),
        };
        let faults = tokio::spawn(faults.serve());
        let reload = Reload {
            file: file.into(),
            newest: (config.clone(), stamps),
            config: config.clone(),
            peer_tls,
            acme,
            admin_tls,
            operations,
            log,
            factory: mail.listeners.clone(),
            listeners,
            panel,
        };
        let mut restart = None;
        // Read now, because the kernel changes the path of a program that an upgrade replaces.
        let program = std::env::current_exe().unwrap_or_default();
        let removed = tokio::select! {
            ordered = faults => {
                // A panic could leave a fault in place.
                let ordered = ordered.inspect_err(|_| background.end_process("drill_faults", "panicked"));
                restart = ordered.ok().flatten();
                None
            }
            () = reload::until_stop(signals, pki_jobs, reload) => None,
            why = cluster.removed() => Some(why),
        };
        let is_relieved = matches!(removed, Some(Removal::Removed { by }) if cluster.is_relieved(by).await);
        shut_down(&mail, &cluster, journal, restart.is_some()).await;
        if let Some(restart) = restart {
            return restart.run();
        }
        if is_relieved {
            return removal::restart_to_erase(&config, &program);
        }
        removed.map_or(Ok(()), |why| Err(RemovedNode::new(&config, why).into()))
    }
}

/// Stops mail and closes the outputs. The supervisor is not told if the process `restarts` itself.
async fn shut_down(mail: &MailService, cluster: &Cluster, journal: Arc<Journal>, restarts: bool) {
    tracing::info!("stopping");
    if !restarts {
        supervisor::stopping();
    }
    mail.stop(cluster).await;
    cluster.prepare_exit().await;
    close_outputs(journal, mail.delivery.log()).await;
}

/// Writes the last lines, unless an output is blocked.
async fn close_outputs(journal: Arc<Journal>, log: &MailLog) {
    log.written().await;
    // A runtime would wait for its own blocking threads.
    let (tell, closed) = tokio::sync::oneshot::channel::<()>();
    let close = move || {
        journal.close();
        drop(tell);
    };
    if std::thread::Builder::new().name("trace".into()).spawn(close).is_ok() {
        drop(tokio::time::timeout(CLOSE_TIMEOUT, closed).await);
    }
}

/// Returns the number of files that the node may have open when all its limits are reached.
pub fn open_files_needed(config: &Config) -> u64 {
    let panel = config.panel.listen.map_or(0, |_| config.panel.max_connections);
    (config.smtp.max_sessions + config.delivery.max_connections + panel + OTHER_OPEN_FILES) as u64
}

/// Raises the limit of open files, often 1024, to the hard limit. Each session needs one.
fn raise_file_limit(config: &Config) {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let raised = setrlimit(Resource::Nofile, limit).is_ok();
    let wanted = open_files_needed(config);
    if !raised || limit.maximum.is_some_and(|most| most < wanted) {
        tracing::warn!(
            wanted,
            most = limit.maximum,
            "the system allows fewer open files than max_sessions and max_connections may need"
        );
    }
}
