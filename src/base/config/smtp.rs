//! Pure. The `[smtp]` section: listeners, access rules and limits for incoming mail.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_core::queue::tables::routes::TlsMin;
use serde::{Deserialize, Serialize};

use super::quantity::{Size, Span};

/// `[smtp]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct SmtpSection {
    /// The public listeners.
    pub listen: Vec<SocketAddr>,
    /// Our name in greetings and headers.
    pub hostname: String,
    /// Where `<Postmaster>` goes.
    pub postmaster: String,
    /// Largest message.
    #[serde(default = "max_message_bytes")]
    pub max_message_bytes: Size,
    /// Networks that may send anywhere.
    #[serde(default)]
    pub relay_networks: Vec<String>,
    /// True if the mail of clients that may relay counts as submitted by its author.
    #[serde(default)]
    pub submission: bool,
    /// Treatment of bare CR and LF in messages from outside `relay_networks`.
    #[serde(default)]
    pub bare_line_ends: BareLineEnds,
    /// True if the names of clients are looked up.
    #[serde(default = "yes")]
    pub reverse_dns: bool,
    /// Records SPF, DKIM and DMARC for routes that say nothing of them.
    #[serde(default = "yes")]
    pub check_senders: bool,
    /// Networks whose clients send mail within TLS or not at all.
    #[serde(default)]
    pub tls_networks: Vec<String>,
    /// Certificate for STARTTLS.
    #[serde(default)]
    pub tls_cert: Option<PathBuf>,
    /// Its key.
    #[serde(default)]
    pub tls_key: Option<PathBuf>,
    /// Further certificates, for clients that look for their names.
    #[serde(default)]
    pub certificate: Vec<CertificateFiles>,
    /// How long a client may be silent.
    #[serde(default = "idle_timeout")]
    pub idle_timeout: Span,
    /// How long strangers wait for the greeting; who speaks meanwhile is let go.
    #[serde(default)]
    pub greet_pause: Span,
    /// How long a node that is told to stop goes on taking mail, so that load balancers hear of it.
    #[serde(default)]
    pub stop_delay: Span,
    /// Sessions at the same time.
    #[serde(default = "max_sessions")]
    pub max_sessions: usize,
    /// Sessions at the same time from one address, or from a stranger's IPv6 /64.
    #[serde(default = "max_sessions_per_client")]
    pub max_sessions_per_client: usize,
    /// Connections a minute of one network that are served without a pause; 0 for as many as there are.
    #[serde(default)]
    pub connections_per_minute: u32,
    /// Commands a minute of one network that are answered without a pause; 0 for as many as there are.
    #[serde(default)]
    pub commands_per_minute: u32,
    /// Refusals a minute of one network that are told without a pause; 0 for as many as there are.
    #[serde(default = "refusals_per_minute")]
    pub refusals_per_minute: u32,
    /// Zones of DNS that say from whom mail is not to be taken.
    #[serde(default)]
    pub block_lists: Vec<String>,
    /// How long strangers stay away that are asked to come again later, for routes that want it.
    #[serde(default = "greylist_delay")]
    pub greylist_delay: Span,
    /// Networks of clients that neither block lists nor greylisting are asked about.
    #[serde(default)]
    pub exempt_networks: Vec<String>,
    /// Memory for messages that are being received.
    #[serde(default = "receive_memory")]
    pub receive_memory: Size,
    /// Where load balancers ask whether this node takes mail.
    #[serde(default)]
    pub health: Option<SocketAddr>,
    /// Further listeners.
    #[serde(default)]
    pub listener: Vec<ListenerSection>,
}

/// `[[smtp.certificate]]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct CertificateFiles {
    /// The chain.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// `[[smtp.listener]]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct ListenerSection {
    /// Its name in messages.
    pub name: String,
    /// Where it listens.
    pub address: SocketAddr,
    /// How TLS is used.
    #[serde(default)]
    pub tls: ListenerTls,
    /// The oldest TLS version that it takes.
    #[serde(default)]
    pub tls_min: TlsMin,
    /// Load balancers: connections from these networks begin with a PROXY header, which says who the client is.
    #[serde(default)]
    pub proxy_from: Vec<String>,
    /// Filters and proxies, which may say for whom they speak (XCLIENT, XFORWARD).
    #[serde(default)]
    pub xclient_from: Vec<String>,
    /// Networks that may send anywhere through it.
    #[serde(default)]
    pub relay_networks: Vec<String>,
    /// Overrides `[smtp] submission`.
    #[serde(default)]
    pub submission: Option<bool>,
    /// Overrides `[smtp] bare_line_ends`.
    #[serde(default)]
    pub bare_line_ends: Option<BareLineEnds>,
    /// True if it takes customers' outgoing mail, and no other.
    #[serde(default)]
    pub customers: bool,
    /// Who may log in there; then nobody else may send through it but `relay_networks`.
    #[serde(default)]
    pub users: Option<PathBuf>,
    /// SHA-256 of the keys of clients that may send anywhere through it.
    #[serde(default)]
    pub client_keys: Vec<String>,
    /// How mail that comes in by it uses TLS on its way out.
    #[serde(default)]
    pub outbound_tls: OutboundTls,
    /// Its own certificate.
    #[serde(default)]
    pub tls_cert: Option<PathBuf>,
    /// Its key.
    #[serde(default)]
    pub tls_key: Option<PathBuf>,
}

impl ListenerSection {
    /// One for everybody.
    pub fn public(address: SocketAddr, relay_networks: &[String]) -> ListenerSection {
        ListenerSection {
            name: address.to_string(),
            address,
            tls: ListenerTls::Opportunistic,
            tls_min: TlsMin::default(),
            proxy_from: Vec::new(),
            xclient_from: Vec::new(),
            relay_networks: relay_networks.to_vec(),
            submission: None,
            bare_line_ends: None,
            customers: false,
            users: None,
            client_keys: Vec::new(),
            outbound_tls: OutboundTls::ByRoute,
            tls_cert: None,
            tls_key: None,
        }
    }
}

/// How a listener uses TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ListenerTls {
    /// Offered.
    #[default]
    Opportunistic,
    /// Mail only after STARTTLS.
    Require,
    /// From the first octet.
    Implicit,
}

/// How mail uses TLS on its way out, by where it came in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutboundTls {
    /// As its route says.
    #[default]
    #[serde(rename = "route")]
    ByRoute,
    /// As its route says, and never in the clear.
    Require,
}

/// Treatment of a message with a bare CR or LF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BareLineEnds {
    /// The message gets 550.
    #[default]
    Reject,
    /// Each becomes CR LF.
    Normalize,
}

impl SmtpSection {
    /// True if a listener takes customers' outgoing mail.
    pub fn is_smarthost(&self) -> bool {
        self.listener.iter().any(|listener| listener.customers)
    }

    /// True if `listener` repairs bare CR and LF for all clients.
    pub fn normalizes_line_ends(&self, listener: &ListenerSection) -> bool {
        let default = if listener.customers { BareLineEnds::Normalize } else { self.bare_line_ends };
        listener.bare_line_ends.unwrap_or(default) == BareLineEnds::Normalize
    }
}

fn yes() -> bool {
    true
}

fn max_message_bytes() -> Size {
    Size(50 << 20)
}

fn idle_timeout() -> Span {
    Span(Duration::from_secs(300))
}

fn greylist_delay() -> Span {
    Span(Duration::from_secs(60))
}

fn max_sessions() -> usize {
    2000
}

fn refusals_per_minute() -> u32 {
    120
}

fn max_sessions_per_client() -> usize {
    200
}

fn receive_memory() -> Size {
    Size(256 << 20)
}
