//! Gets and renews this node's public certificate by ACME.
//!
//! Each node orders its own, for its own name and those that it shares with the others. None of
//! this needs a leader, and mail never waits for it.
//!
//! | file | content |
//! | --- | --- |
//! | `settings` | the names and the keys |
//! | `stored` | the file of a certificate and its key |
//! | `renewal` | the upkeep of one certificate: when it is due, and for which key it is ordered |
//! | `account` | the account of all nodes, and the answer to a challenge |
//! | `schedule` | the pauses between orders |
//! | `rehearsal` | the node's own check of its names |
//! | `order` | the talk with the authority |
//!
//! The certificate covers `[smtp] hostname` and the names of the MX, the smarthost and the panel,
//! which must all resolve to the nodes. A listener or panel with its own `tls_cert` keeps that.
//! Each node needs its own `hostname`, because Let's Encrypt issues only five certificates a week
//! for one set of names. `[smtp] tls_cert` is served until the first certificate lies in
//! `DATA_DIR/pki/acme.crt`. A second, for clients that know only RSA, follows in `acme-rsa.crt`.
//!
//! There is no DNS challenge, and no external account binding.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

mod account;
mod order;
mod rehearsal;
mod renewal;
mod schedule;
mod settings;
mod stored;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use holdfast_base::background::{Background, BackgroundJob, RunsOn};
use holdfast_base::config::Config;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cluster::net::Listener;
use holdfast_control::operations::node_status::AcmeState;
use holdfast_relay::receive::plain_http;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use self::renewal::{KeyKind, Renewal};
pub(super) use self::settings::Settings;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a round is overdue. It may have an order of each kind.
const ROUND_TIME_MAX: Duration = Duration::from_mins(20);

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

    /// Starts the job that orders.
    pub(super) fn start(self: &Arc<Self>) {
        self.background.start("acme", RunsOn::Node, self, Self::run);
    }

    async fn run(self: Arc<Self>, job: BackgroundJob) {
        let mut renewals = [KeyKind::Default, KeyKind::Rsa].map(Renewal::new);
        loop {
            job.rest(POLL_INTERVAL).await;
            let loaded = self.settings.get();
            let Some(settings) = &*loaded else { continue };
            job.begin_round(ROUND_TIME_MAX);
            let is_hurried = self.is_hurried.swap(false, Ordering::Relaxed);
            for renewal in &mut renewals {
                match Box::pin(renewal.advance(settings, is_hurried)).await {
                    Ok(true) => self.written.notify_one(),
                    Ok(false) => {}
                    Err(why) => job.fail(&format_args!("{why:#}")),
                }
            }
            let state = |it| state_of(it, renewals.iter().find_map(|renewal| renewal.failure(it)));
            self.state.set(Option::as_ref(&self.settings.get()).map(state));
        }
    }
}

fn state_of(settings: &Settings, failure: Option<String>) -> AcmeState {
    // After a theft, the operator must see that the former key is still served.
    let has_former_key = settings.stored.iter().any(|it| it.served.is_some() && it.key.is_none());
    let failure = failure.or(has_former_key.then(|| "it is being ordered for a new key".into()));
    AcmeState { is_missing: settings.stored[KeyKind::Default as usize].served.is_none(), failure }
}
