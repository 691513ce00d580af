//! Builds the context of each SMTP listener from the node file, at the start and at each reload.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_base::background::{Background, RunsOn};
use holdfast_base::config::{Config, ListenerSection, ListenerTls, parse_networks};
use holdfast_base::dns::reverse::ReverseDns;
use holdfast_base::own_hosts::OwnHosts;
use holdfast_base::tls::certificate;
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::MailLog;
use holdfast_relay::deliver::engine::DeliveryEngine;
use holdfast_relay::receive::context::ListenerContext;
use holdfast_relay::receive::intake::Intake;
use holdfast_relay::receive::limits::admission::AdmissionState;
use holdfast_relay::receive::limits::client_rates::{ClientRates, PerMinute};
use holdfast_relay::receive::limits::sessions::SessionLimits;
use holdfast_relay::receive::not_accepting::Readiness;
use holdfast_relay::receive::policy::callout::MailboxServers;
use holdfast_relay::receive::policy::dnsbl::Dnsbl;
use holdfast_relay::receive::policy::greylist::GreylistPolicy;
use holdfast_relay::receive::policy::users::Users;
use holdfast_relay::receive::sender_checks::{CHECKS_MAX, SenderChecker};
use holdfast_relay::receive::session::SessionSettings;
use holdfast_relay::receive::smarthost::gate::Smarthost;
use holdfast_relay::receive::smarthost::refusals::Refusals;
use holdfast_relay::receive::tls;
use holdfast_relay::signing::Signing;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use super::settings::{cluster_marker, signing};

/// The state that all SMTP listeners share and that survives a reload.
#[derive(Clone)]
pub(super) struct ListenerFactory {
    log: Arc<MailLog>,
    counters: Arc<Counters>,
    intake: Arc<Intake>,
    sessions: Arc<SessionLimits>,
    admission: watch::Receiver<AdmissionState>,
    rates: ClientRates,
    greylist: Arc<GreylistPolicy>,
    own_hosts: Arc<OwnHosts>,
    /// Permits for the messages whose checks wait for DNS.
    checks: Arc<Semaphore>,
    refusals: Arc<Refusals>,
    mailbox_servers: Arc<dyn MailboxServers>,
}

/// The state that all SMTP listeners share and that a reload replaces.
struct Shared {
    block_lists: Option<Arc<Dnsbl>>,
    reverse_dns: Option<Arc<ReverseDns>>,
    sender_checker: Arc<SenderChecker>,
    smarthost: Option<Arc<Smarthost>>,
    signing: Arc<Signing>,
}

impl ListenerFactory {
    /// Creates the shared state and starts the tasks that commit greylist rows and refusals.
    pub(super) fn start(
        log: Arc<MailLog>,
        counters: Arc<Counters>,
        readiness: &Readiness,
        delivery: &DeliveryEngine,
        background: &Background,
    ) -> ListenerFactory {
        let Readiness { admission, intake, sessions, .. } = readiness.clone();
        let greylist = Arc::new(GreylistPolicy::new(intake.clone()));
        background.start("greylist", RunsOn::Node, &greylist, GreylistPolicy::run);
        let refusals = Arc::new(Refusals::default());
        let state = (refusals.clone(), intake.clone());
        background.start("sending_refusals", RunsOn::Node, &state, |(it, intake), job| it.run(intake, job));
        ListenerFactory {
            log,
            counters,
            intake,
            sessions,
            admission: admission.watch(),
            rates: ClientRates::default(),
            greylist,
            own_hosts: delivery.own_hosts().clone(),
            mailbox_servers: Arc::new(delivery.callouts().clone()),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            refusals,
        }
    }

    /// Builds a context for each listener in `config`.
    ///
    /// # Errors
    /// If a certificate cannot be read.
    pub(super) fn contexts(&self, config: &Config) -> anyhow::Result<Vec<(SocketAddr, ListenerContext)>> {
        let config = &config.with_installed_certificates()?;
        let smtp = &config.smtp;
        let block_lists = Dnsbl::new(&smtp.block_lists, &config.dns).context("[dns]")?.map(Arc::new);
        let reverse_dns = smtp.reverse_dns.then(|| ReverseDns::new(&config.dns).map(Arc::new));
        let reverse_dns = reverse_dns.transpose().context("[dns]")?;
        let sender_checker = Arc::new(SenderChecker::new(config, self.checks.clone()).context("[dns]")?);
        let signing = Arc::new(signing(config)?);
        let smarthost = smtp.is_smarthost().then(|| {
            Smarthost::new(
                config,
                signing.clone(),
                self.intake.clone(),
                self.counters.clone(),
                self.refusals.clone(),
            )
        });
        let smarthost = smarthost.transpose().context("[dns]")?.map(Arc::new);
        let shared = Shared { block_lists, reverse_dns, sender_checker, smarthost, signing };
        all_listeners(config)
            .map(|listener| {
                let context = self.listener_context(config, &listener, &shared);
                Ok((listener.address, context.with_context(|| format!("listener {}", listener.name))?))
            })
            .collect()
    }

    fn listener_context(
        &self,
        config: &Config,
        listener: &ListenerSection,
        Shared { block_lists, reverse_dns, sender_checker, smarthost, signing }: &Shared,
    ) -> anyhow::Result<ListenerContext> {
        let smtp = &config.smtp;
        let Ok(postmaster) = Mailbox::parse(&smtp.postmaster) else { bail!("smtp.postmaster was checked") };
        let (tls, users) = read_files(config, listener)?;
        let keys = listener
            .client_keys
            .iter()
            .map(|text| certificate::parse_key_digest(text).map_err(anyhow::Error::msg));
        let settings = SessionSettings {
            hostname: smtp.hostname.clone(),
            cluster_marker: cluster_marker(config),
            postmaster,
            own_hosts: self.own_hosts.clone(),
            message_bytes_max: smtp.max_message_bytes.0,
            starttls: tls.is_some() && listener.tls != ListenerTls::Implicit,
            require_tls: listener.tls == ListenerTls::Require || listener.customers,
            logins: users.is_some() || listener.customers,
        };
        Ok(ListenerContext {
            mailbox_servers: self.mailbox_servers.clone(),
            tls_required_settings: Arc::new(SessionSettings { require_tls: true, ..settings.clone() }),
            settings: Arc::new(settings),
            relay_networks: parse_networks(&listener.relay_networks),
            normalizes_line_ends: smtp.normalizes_line_ends(listener),
            is_for_submission: listener.submission.unwrap_or(smtp.submission),
            signing: signing.clone(),
            reverse_dns: reverse_dns.clone(),
            proxy_from: parse_networks(&listener.proxy_from),
            xclient_from: parse_networks(&listener.xclient_from),
            users,
            client_keys: keys.collect::<anyhow::Result<_>>()?,
            tls,
            implicit_tls: listener.tls == ListenerTls::Implicit,
            outbound_tls: listener.outbound_tls,
            intake: self.intake.clone(),
            log: self.log.clone(),
            counters: self.counters.clone(),
            sessions: self.sessions.clone(),
            idle_timeout: smtp.idle_timeout.0,
            greet_pause: smtp.greet_pause.0,
            rates: self.rates.with(PerMinute {
                connections: smtp.connections_per_minute,
                commands: smtp.commands_per_minute,
                refusals: smtp.refusals_per_minute,
            }),
            untrusted_messages_max: config.queue.messages_max - config.queue.messages_max / 8,
            messages_max: config.queue.messages_max,
            quarantine_bytes_max: config.quarantine.max_bytes.0,
            block_lists: block_lists.clone(),
            sender_checker: sender_checker.clone(),
            smarthost: smarthost.clone().filter(|_| listener.customers),
            expects_members: smarthost.is_some() && !listener.customers,
            greylist: (self.greylist.clone(), smtp.greylist_delay.0),
            exempt_networks: parse_networks(&smtp.exempt_networks),
            tls_networks: parse_networks(&smtp.tls_networks),
            admission: self.admission.clone(),
        })
    }
}

/// Lists the public listeners, then the named ones.
pub fn all_listeners(config: &Config) -> impl Iterator<Item = ListenerSection> {
    let smtp = &config.smtp;
    let public = smtp.listen.iter().map(|address| ListenerSection::public(*address, &smtp.relay_networks));
    public.chain(smtp.listener.iter().cloned())
}

/// Reads a listener's certificates and users.
pub(super) fn read_files(
    config: &Config,
    listener: &ListenerSection,
) -> anyhow::Result<(Option<TlsAcceptor>, Option<Users>)> {
    let smtp = &config.smtp;
    let certificates: Vec<(&Path, &Path)> = match (&listener.tls_cert, &listener.tls_key) {
        (Some(cert), Some(key)) => vec![(cert, key)],
        _ => {
            let first = smtp.tls_cert.as_deref().zip(smtp.tls_key.as_deref());
            first.into_iter().chain(smtp.certificate.iter().map(|own| (&*own.cert, &*own.key))).collect()
        }
    };
    let tls = tls::acceptor(&certificates, !listener.client_keys.is_empty(), listener.tls_min)?;
    let users = listener.users.as_ref().map(|file| Users::read("users", file)).transpose()?;
    Ok((tls, users))
}
