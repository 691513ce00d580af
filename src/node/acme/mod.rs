//! Gets and renews this node's public certificate by ACME.
//!
//! Each node orders its own, for its own name and those that it shares with the others. None of
//! this needs a leader, and mail never waits for it.
//!
//! | file | content |
//! | --- | --- |
//! | `settings` | the names, the keys and the certificate in use |
//! | `account` | the account of all nodes, and the answer to a challenge |
//! | `schedule` | the pauses between orders |
//! | `rehearsal` | the node's own check of its names |
//! | `order` | the talk with the authority |
//!
//! The certificate covers `[smtp] hostname` and the names of the MX, the smarthost and the panel,
//! which must all resolve to the nodes. A listener or panel with its own `tls_cert` keeps that.
//! Each node needs its own `hostname`, because Let's Encrypt issues only five certificates a week
//! for one set of names. `[smtp] tls_cert` is served until the first certificate lies in
//! `DATA_DIR/pki/acme.crt`. Renewal begins when a third of the lifetime is left.
//!
//! There is no DNS challenge, no external account binding, and no early renewal at the authority's
//! request (RFC 9773).
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

mod account;
mod order;
mod rehearsal;
mod schedule;
mod settings;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_base::background::{Background, BackgroundJob, RunsOn};
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::dns::Dns;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_base::tls::certificate::date;
use holdfast_base::tls::{pem_file, x509};
use holdfast_cluster::net::Listener;
use holdfast_control::operations::node_status::AcmeState;
use holdfast_relay::receive::plain_http;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use self::schedule::Schedule;
pub(super) use self::settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a rehearsal that has failed.
const REHEARSAL_PAUSE: Duration = Duration::from_secs(10);
/// Time after which a node orders although its rehearsals fail, because the world may see its names otherwise.
const REHEARSAL_PATIENCE: Duration = Duration::from_secs(3600);
const ORDER_TIMEOUT: Duration = Duration::from_mins(8);
/// Longest random delay of an order, which keeps nodes that start together apart.
const SPREAD_MS: u32 = 3000;
/// Most characters of a failure in the node's status.
const FAILURE_CHARS_MAX: usize = 400;

/// The ACME client of a node. It exists also while `[acme]` is off.
pub(super) struct Acme {
    background: Background,
    settings: Reloadable<Option<Settings>>,
    listener: Mutex<Option<(SocketAddr, JoinHandle<()>)>>,
    /// Set by an operator's reload.
    is_hurried: AtomicBool,
    /// The state that the node reports.
    pub(super) state: Arc<Reloadable<Option<AcmeState>>>,
    /// Tells that a new certificate lies in its file.
    pub(super) written: Notify,
}

/// New settings, which can no longer fail.
pub(super) struct Prepared(Option<Settings>, Option<(SocketAddr, Listener)>);

/// The memory of the job.
struct Progress {
    schedule: Schedule,
    /// The reason why rehearsals fail, their beginning, and the time of the next.
    obstacle: Option<(String, Instant, Instant)>,
}

impl Acme {
    pub(super) fn new(background: &Background) -> Arc<Acme> {
        let (settings, listener, is_hurried, state, written) = Default::default();
        Arc::new(Acme { background: background.clone(), settings, listener, is_hurried, state, written })
    }

    /// Does the steps of a start or reload that can fail. Call it within the runtime.
    ///
    /// # Errors
    /// If a file cannot be read, or the address is taken.
    pub(super) fn prepare(&self, config: &Config) -> anyhow::Result<Prepared> {
        let bind = |address| {
            let socket = std::net::TcpListener::bind(address)?;
            socket.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(socket).map(Listener::Tcp)
        };
        let address = config.acme_address().filter(|_| self.address().is_none());
        let listener = address.map(|address| {
            let context = || format!("[acme] cannot listen on {address}; is a web server there?");
            bind(address).map(|listener| (address, listener)).with_context(context)
        });
        Ok(Prepared(Settings::load(config)?, listener.transpose()?))
    }

    /// Puts the settings into effect. Call it within the runtime.
    pub(super) fn apply(self: &Arc<Self>, Prepared(settings, listener): Prepared) {
        if let Some((_, task)) = lock(&self.listener).take_if(|_| settings.is_none()) {
            task.abort();
        }
        let failure = Option::clone(&self.state.get()).and_then(|state| state.failure);
        self.state.set(settings.as_ref().map(|it| state_of(it, failure)));
        self.settings.set(settings);
        if let Some((address, listener)) = listener {
            let acme = self.clone();
            let background = &self.background;
            let answer = move |request: &str| {
                Option::as_ref(&acme.settings.get()).map(|it| it.account.answer(request)).unwrap_or_default()
            };
            let serve = Box::pin(plain_http::run(listener, Arc::new(answer)));
            *lock(&self.listener) = Some((address, tokio::spawn(background.guard("acme_listener", serve))));
        }
    }

    /// Returns the address at which it answers challenges now.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        lock(&self.listener).as_ref().map(|(address, _)| *address)
    }

    /// Has a certificate that is due ordered now, unless the authority has asked for a wait.
    pub(super) fn hurry(&self) {
        self.is_hurried.store(true, Ordering::Relaxed);
    }

    /// Starts the job that orders. It keeps its schedule in `file`.
    pub(super) fn start(self: &Arc<Self>, file: PathBuf) {
        self.background.start("acme", RunsOn::Node, self, move |acme, job| acme.run(file.clone(), job));
    }

    async fn run(self: Arc<Self>, file: PathBuf, job: BackgroundJob) {
        let stored = pem_file::read(&file).ok().and_then(|text| serde_json::from_str(&text).ok());
        let mut progress = Progress { schedule: stored.unwrap_or_default(), obstacle: None };
        loop {
            job.rest(POLL_INTERVAL).await;
            let loaded = self.settings.get();
            let Some(settings) = &*loaded else { continue };
            progress.schedule.concern(&settings.directory, &settings.subject);
            if self.is_hurried.swap(false, Ordering::Relaxed) && is_due(settings) {
                progress.schedule.hurry();
            }
            if !is_due(settings) {
                progress.obstacle = None;
            } else if Box::pin(self.try_order(settings, &mut progress)).await {
                let text = serde_json::json!(progress.schedule).to_string();
                if let Err(why) = pem_file::replace(&file, &text, 0o600) {
                    job.fail(&format_args!("{why:#}"));
                }
            }
            self.state.set(Option::as_ref(&self.settings.get()).map(|it| state_of(it, progress.failure())));
        }
    }

    /// Orders a certificate if the time has come. Returns true if it has asked the authority.
    async fn try_order(&self, settings: &Settings, progress: &mut Progress) -> bool {
        let is_rehearsed = progress.obstacle.as_ref().is_some_and(|(.., next)| clock::now() < *next);
        if is_rehearsed || progress.schedule.waits_until(clock::unix_s()).is_some() {
            return false;
        }
        tokio::time::sleep(Duration::from_millis((clock::random() % SPREAD_MS).into())).await;
        let cost = Arc::new(order::Cost::default());
        // A new resolver remembers no absence of a record that has been published since.
        let result = match Dns::new(&settings.dns).map(Arc::new) {
            Ok(dns) => {
                if !progress.may_order(rehearsal::obstacle(settings, &dns).await) {
                    return false;
                }
                let ordered =
                    timeout(ORDER_TIMEOUT, Box::pin(order::certificate(settings, dns, cost.clone())));
                ordered
                    .await
                    .context("the authority took too long")
                    .and_then(|chain| install(settings, &chain?))
            }
            Err(why) => Err(why),
        };
        match result {
            Ok(x509::Validity { from, until }) => {
                tracing::info!("a certificate from ACME has arrived, valid until {}", date(until));
                progress.schedule.note_success(clock::unix_s(), until.abs_diff(from));
                self.written.notify_one();
            }
            Err(why) => {
                let printable = |c: char| if c.is_control() { ' ' } else { c };
                let why =
                    String::from_iter(format!("{why:#}").chars().take(FAILURE_CHARS_MAX).map(printable));
                tracing::warn!("no certificate from ACME: {why}");
                let was_checked = cost.was_checked.load(Ordering::Relaxed);
                let retry_after_s = cost.retry_after_s.load(Ordering::Relaxed);
                progress.schedule.note_failure(clock::unix_s(), why, was_checked, retry_after_s);
            }
        }
        true
    }
}

impl Progress {
    /// Notes the result of a rehearsal, and decides whether the order follows.
    fn may_order(&mut self, obstacle: Option<String>) -> bool {
        let known = self.obstacle.take();
        let now = clock::now();
        let Some(why) = obstacle else { return true };
        if known.as_ref().is_none_or(|(before, ..)| *before != why) {
            tracing::warn!("no certificate is ordered yet: {why}");
        }
        let since = known.map_or(now, |(_, since, _)| since);
        self.obstacle = (now < since + REHEARSAL_PATIENCE).then_some((why, since, now + REHEARSAL_PAUSE));
        self.obstacle.is_none()
    }

    fn failure(&self) -> Option<String> {
        let next =
            self.schedule.waits_until(clock::unix_s()).map(|at| format!("; next try at {}", date(at as i64)));
        let of_order = self.schedule.failure.clone().map(|why| why + next.as_deref().unwrap_or_default());
        self.obstacle.as_ref().map(|(why, ..)| why.clone()).or(of_order)
    }
}

fn is_due(settings: &Settings) -> bool {
    settings.served.is_none_or(|served| served.renewal_due() <= clock::unix_s() as i64)
}

fn state_of(settings: &Settings, failure: Option<String>) -> AcmeState {
    AcmeState { is_missing: settings.served.is_none(), failure: failure.filter(|_| is_due(settings)) }
}

/// Writes a chain where the next reload finds it, and returns its dates.
fn install(settings: &Settings, chain: &[x509::X509]) -> anyhow::Result<x509::Validity> {
    pem_file::replace(
        &settings.file,
        &(settings::header(&settings.directory) + &x509::bundle(chain)),
        0o600,
    )?;
    Ok(chain[0].validity())
}
