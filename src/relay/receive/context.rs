//! The read-only context that all sessions of one listener share.
//!
//! Several methods take `address_counts`. It is false if a proxy did not name its client: the
//! proxy's own address then earns neither rights nor rate limits.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::config::OutboundTls;
use holdfast_base::config::network::Network;
use holdfast_base::dns::reverse::ReverseDns;
use holdfast_core::queue::feature_level;
use holdfast_core::smtp::reply::Reply;
use holdfast_events::counters::Counters;
use holdfast_events::maillog::MailLog;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::intake::Intake;
use super::limits::admission::AdmissionState;
use super::limits::client_rates::ClientRates;
use super::limits::rate_limiter::Throttle;
use super::limits::sessions::{ClientClass, SessionLimits, SessionSlot};
use super::policy::callout::MailboxServers;
use super::policy::dnsbl::Dnsbl;
use super::policy::greylist::GreylistPolicy;
use super::policy::users::Users;
use super::sender_checks::SenderChecker;
use super::session::SessionSettings;
use super::smarthost::gate::Smarthost;
use crate::signing::Signing;

/// A listener's settings, and its handles to the rest of the node.
pub struct ListenerContext {
    /// Settings of the SMTP session.
    pub settings: Arc<SessionSettings>,
    /// The same settings with TLS required, for clients in `tls_networks`.
    pub tls_required_settings: Arc<SessionSettings>,
    /// Networks that must use TLS.
    pub tls_networks: Vec<Network>,
    /// Networks that may relay.
    pub relay_networks: Vec<Network>,
    /// True if bare CR and LF are repaired for all clients, not only for `relay_networks`.
    pub normalizes_line_ends: bool,
    /// True if the mail of clients that may relay counts as submitted.
    pub is_for_submission: bool,
    /// Opens the DKIM keys of the operator's domains.
    pub signing: Arc<Signing>,
    /// Lookup of client names, unless it is turned off.
    pub reverse_dns: Option<Arc<ReverseDns>>,
    /// Load balancers, whose connections begin with a PROXY header.
    pub proxy_from: Vec<Network>,
    /// Filters and proxies that may use XCLIENT and XFORWARD.
    pub xclient_from: Vec<Network>,
    /// Accounts for AUTH, if the listener offers it.
    pub users: Option<Users>,
    /// SHA-256 digests of the TLS keys of clients that may relay.
    pub client_keys: Vec<[u8; 32]>,
    /// The TLS server, if the listener has a certificate.
    pub tls: Option<TlsAcceptor>,
    /// True if TLS begins with the first byte.
    pub implicit_tls: bool,
    /// TLS requirement for delivering mail that this listener accepts.
    pub outbound_tls: OutboundTls,
    /// The way into the replicated queue.
    pub intake: Arc<Intake>,
    /// The node's counters.
    pub counters: Arc<Counters>,
    /// Session limits, shared by all listeners of the node.
    pub sessions: Arc<SessionLimits>,
    /// The mail log.
    pub log: Arc<MailLog>,
    /// Longest time without input from a client.
    pub idle_timeout: Duration,
    /// Delay of the greeting for untrusted clients.
    pub greet_pause: Duration,
    /// Rate limits per client network.
    pub rates: ClientRates,
    /// Queue length from which clients that may not relay are deferred. One of them could otherwise
    /// fill the queue with mail for an unreachable destination.
    pub untrusted_messages_max: usize,
    /// The setting `[queue] messages_max`.
    pub messages_max: usize,
    /// The setting `[quarantine] max_bytes`.
    pub quarantine_bytes_max: u64,
    /// DNS block lists for untrusted clients, if any are set.
    pub block_lists: Option<Arc<Dnsbl>>,
    /// The checks of SPF, DKIM and DMARC.
    pub sender_checker: Arc<SenderChecker>,
    /// Set if this listener takes customers' outgoing mail, and no other.
    pub smarthost: Option<Arc<Smarthost>>,
    /// True if our own nodes come as clients, with one customer's mail to another.
    pub expects_members: bool,
    /// Asks domains' own servers about recipients.
    pub mailbox_servers: Arc<dyn MailboxServers>,
    /// The greylist and its delay.
    pub greylist: (Arc<GreylistPolicy>, Duration),
    /// Networks exempt from block lists, greylisting and the greet pause.
    pub exempt_networks: Vec<Network>,
    /// The node's admission state: open, draining or stopping.
    pub admission: watch::Receiver<AdmissionState>,
}

impl ListenerContext {
    /// Returns the session settings for `client`.
    pub(crate) fn settings_for(&self, client: IpAddr, address_counts: bool) -> &Arc<SessionSettings> {
        let is_strict = self.tls_networks.iter().any(|network| network.contains(client));
        if is_strict && address_counts { &self.tls_required_settings } else { &self.settings }
    }

    /// Returns the address to charge for rate limits; `None` for relay networks, proxies and members.
    pub(crate) fn rate_limit_key(&self, client: IpAddr, address_counts: bool) -> Option<IpAddr> {
        let may_relay = self.relay_networks.iter().any(|network| network.contains(client));
        let is_member =
            || self.expects_members && !client.is_loopback() && self.settings.own_hosts.has_address(client);
        let is_free = !address_counts || may_relay || self.is_xclient_proxy(client) || is_member();
        (!is_free).then_some(client)
    }

    /// True if `client` is in `xclient_from`.
    pub(crate) fn is_xclient_proxy(&self, client: IpAddr) -> bool {
        self.xclient_from.iter().any(|network| network.contains(client))
    }

    /// True if the client's address is known and is in no relay, XCLIENT or exempt network.
    pub(crate) fn is_untrusted(&self, client: IpAddr, address_counts: bool) -> bool {
        let is_exempt = self.exempt_networks.iter().any(|network| network.contains(client));
        !is_exempt && self.rate_limit_key(client, address_counts).is_some()
    }

    /// Counts a session against the limit of `client`; `None` if that is reached.
    pub(crate) fn acquire_slot(&self, client: IpAddr, address_counts: bool) -> Option<SessionSlot> {
        let class = if self.is_untrusted(client, address_counts) {
            ClientClass::Untrusted
        } else if address_counts && self.is_xclient_proxy(client) {
            ClientClass::XclientProxy
        } else {
            ClientClass::Trusted
        };
        self.sessions.acquire_slot(client, class)
    }

    /// Delays a client whose network connects too often. Returns false if it must be rejected.
    pub(crate) async fn pass_connect_rate(&self, client: IpAddr, address_counts: bool) -> bool {
        match self.rates.on_connect(self.rate_limit_key(client, address_counts)) {
            Throttle::Free => true,
            Throttle::Slow(pause) => {
                tokio::time::sleep(pause).await;
                true
            }
            Throttle::Reject => false,
        }
    }

    /// True if sessions, memory or the quota for unfinished messages are running short.
    pub(crate) fn is_under_load(&self) -> bool {
        let is_short = self.intake.memory().is_short() || self.intake.partial_quota().is_crowded();
        self.sessions.is_crowded() || is_short
    }

    /// Returns how many bytes of a refused message are read so that the client sees the reply. A
    /// client that sends more is disconnected.
    pub(crate) fn refused_bytes_max(&self) -> u64 {
        self.settings.message_bytes_max.saturating_mul(4)
    }

    /// True if the cluster's feature level stores DSN, SMTPUTF8 and REQUIRETLS parameters.
    pub(crate) fn keeps_extensions(&self) -> bool {
        self.intake.queue().level() >= feature_level::EXTENSIONS
    }

    /// True if the cluster's feature level lets a message name its client.
    pub(crate) fn keeps_submitter(&self) -> bool {
        self.intake.queue().level() >= feature_level::SUBMITTER
    }

    /// Builds the 421 for a client that exceeds the limit on `what`.
    pub(crate) fn too_many_reply(&self, what: &str) -> Reply {
        // Cause: The client exceeded a limit on connections, commands or errors. Remedy: Raise
        // `max_sessions_per_client` or the rate in `[smtp]`. Behind a load balancer, set
        // `proxy_from`.
        Reply::new(421, "4.7.0", &format!("{} Error: too many {what}", self.settings.hostname))
    }

    /// Builds the 421 of a node that no longer admits clients (RFC 5321 §3.8).
    pub(crate) fn shutting_down_reply(&self) -> Reply {
        // Cause: The node is drained or stopping. Remedy: To end a drain, run `holdfast node resume
        // ID`.
        let text = format!("{} Service not available, closing transmission channel", self.settings.hostname);
        Reply::new(421, "4.3.2", &text)
    }
}
