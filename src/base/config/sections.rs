//! Pure. The sections of the node file other than `[smtp]`, with their defaults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_cluster::{Member, Placement};
use holdfast_core::queue::tables::routes::AddressFamily;
use serde::{Deserialize, Serialize};

use super::quantity::{Size, Span};

/// `[node]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct NodeSection {
    /// The node's id, 1 to 255; never used again once removed.
    pub id: u64,
    /// Name in the mail log.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The node's failure domains.
    pub placement: PlacementLabels,
}

/// Labels of a placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct PlacementLabels {
    /// Datacenter.
    pub datacenter: String,
    /// Power feed.
    pub power: String,
    /// Network.
    pub network: String,
}

/// `[cluster]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct ClusterSection {
    /// The cluster's id, written by `init`.
    pub id: String,
    /// Listening address for peers.
    pub listen: SocketAddr,
    /// All initial members, this node included.
    pub peers: Vec<PeerSection>,
    /// The cluster's authority.
    pub ca: PathBuf,
    /// This node's certificate.
    pub cert: PathBuf,
    /// Private key of `cert`.
    pub key: PathBuf,
    /// Shortest election timeout.
    #[serde(default = "defaults::election_min")]
    pub election_min: Span,
    /// Longest election timeout; the lease of a leader is three quarters of it.
    #[serde(default = "defaults::election_max")]
    pub election_max: Span,
    /// Heartbeat interval.
    #[serde(default = "defaults::heartbeat")]
    pub heartbeat: Span,
}

/// A peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct PeerSection {
    /// The peer's node id.
    pub id: u64,
    /// Address for peers.
    pub address: String,
    /// Address for operators.
    pub admin: String,
    /// The peer's failure domains.
    pub placement: PlacementLabels,
}

impl PeerSection {
    /// Returns the entries for the cluster's `members`.
    pub fn all_of(members: &BTreeMap<u64, Member>) -> Vec<PeerSection> {
        let entry = |(id, Member { address, admin, placement })| {
            let Placement { datacenter, power, network } = placement;
            PeerSection { id, address, admin, placement: PlacementLabels { datacenter, power, network } }
        };
        members.clone().into_iter().map(entry).collect()
    }
}

/// Returns the host in `HOST:PORT`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// `[admin]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct AdminSection {
    /// Listening address for operators.
    pub listen: SocketAddr,
    /// Refuses operators whose certificates are not marked as a US person's.
    #[serde(default)]
    pub us_persons_only: bool,
    /// The authority of operators.
    pub ca: PathBuf,
    /// Certificate that operators see.
    pub cert: PathBuf,
    /// Private key of `cert`.
    pub key: PathBuf,
}

/// `[queue]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct QueueSection {
    /// Longest wait of a message, in cluster time.
    pub lifetime: Span,
    /// Queue length at which new mail is refused.
    pub messages_max: usize,
    /// Lifetime of a DSN to a domain without a route.
    pub notice_lifetime: Span,
    /// Most such DSNs in the queue. Beyond it, those for unreachable hosts are dropped.
    pub notices_max: usize,
    /// Age at which a requested delay DSN is sent.
    pub delay_notice: Span,
    /// Time for which mail waits, or is kept, before the postmaster is told.
    pub postmaster_notice: Span,
    /// Longest time from settlement to the erasure of a body.
    pub erase_within: Span,
    /// Time without quorum or placement after which a message is withdrawn.
    pub accept_timeout: Span,
}

/// `[delivery]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct DeliverySection {
    /// Source addresses, one for each family at the most; empty lets the system choose.
    pub bind: Vec<std::net::IpAddr>,
    /// The addresses that destinations see, if NAT changes the source addresses.
    pub public_addresses: Vec<std::net::IpAddr>,
    /// The IP versions to use, unless a route chooses.
    pub address_family: AddressFamily,
    /// Our name in EHLO; `[smtp] hostname` if empty.
    pub helo: String,
    /// Pause after the first failure of a message.
    pub retry_min: Span,
    /// Longest pause of a message.
    pub retry_max: Span,
    /// Pause after the first failure to reach a destination.
    pub probe_min: Span,
    /// Longest pause between attempts to reach a destination.
    pub probe_max: Span,
    /// Connections to one destination at the same time.
    pub max_connections_per_destination: usize,
    /// Connections in all, of which a quarter is kept for the hosts of routes.
    pub max_connections: usize,
    /// Age at which a connection is closed, even with mail waiting.
    pub max_connection_age: Span,
    /// True if an envelope may follow the final dot before it in the same write.
    pub pipeline_messages: bool,
    /// Timeout for connecting.
    pub connect_timeout: Span,
    /// Timeout for the reply to the final dot; other replies get half of it.
    pub reply_timeout: Span,
    /// File of CA certificates trusted in addition to the public ones; empty for none.
    pub ca: PathBuf,
    /// File of user names and passwords for SMTP AUTH; empty for none.
    pub credentials: PathBuf,
    /// File of the certificate chain for routes with a client certificate; empty for none.
    pub client_cert: PathBuf,
    /// File of that certificate's key.
    pub client_key: PathBuf,
    /// Sends TLS reports to domains that request them.
    pub tls_reports: bool,
    /// Handling of 8-bit mail for a host without 8BITMIME.
    pub eight_bit: EightBit,
    /// Handling of mail with a UTF-8 header and ASCII addresses for a host without SMTPUTF8.
    pub utf8_header: EightBit,
}

/// Handling of 8-bit text for a host without the extension for it (RFC 6152 §3, RFC 6531 §3.2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EightBit {
    /// Send it unchanged.
    #[default]
    Send,
    /// Return it to the sender.
    Bounce,
}

/// `[dns]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct DnsSection {
    /// Name servers, `ADDRESS` or `ADDRESS:PORT`; empty for those of the machine.
    pub servers: Vec<String>,
    /// File of DNSKEY trust anchors; empty for the built-in root keys.
    pub trust_anchor: PathBuf,
    /// DNSSEC mode for routes that do not require it.
    pub dnssec: Dnssec,
    /// Negative trust anchors: private unsigned zones whose existence DNSSEC denies (RFC 7646).
    pub unsigned_zones: Vec<String>,
}

/// DNSSEC mode for mail whose route does not require it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dnssec {
    /// Reject bogus answers, unless the name servers supply no DNSSEC data at all.
    #[default]
    Auto,
    /// Reject bogus answers.
    Always,
    /// Do not validate.
    Off,
    /// Trust the AD bit of validating resolvers on this machine.
    Resolver,
}

/// `[storage]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct StorageSection {
    /// Size of a segment file; counts when the data directory is created.
    pub segment_bytes: Size,
    /// New mail is refused while less than this is free; the rest is kept for draining.
    pub reserve_bytes: Size,
    /// Entries kept for a follower that is behind; beyond it the follower gets a snapshot.
    pub keep_entries: u64,
    /// Longest checkpoint interval. A message unchanged over two checkpoints leaves memory.
    pub young_horizon: Span,
    /// Scrubbing rate in bytes per second; 0 turns it off.
    pub scrub_rate: Size,
    /// Shortest time between the starts of two passes of the scrub.
    pub scrub_interval: Span,
    /// Size up to which a start reads and verifies the whole log. A larger one starts from summaries.
    pub full_read_max: Size,
    /// The file with the at-rest keys; none if empty.
    pub key_file: PathBuf,
    /// Allows a file system that keeps overwritten data.
    pub accept_copy_on_write: bool,
    /// Added to each sync, to measure what a slower disk would give.
    pub sync_delay: Span,
}

/// `[log]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct LogSection {
    /// `postfix` or `json`.
    pub format: LogFormat,
    /// The name in each line.
    pub name: String,
    /// `stderr`, `syslog` or a file.
    pub output: String,
}

/// Form of the log's lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// As Postfix writes them.
    #[default]
    Postfix,
    /// One object a line.
    Json,
}

/// The mail log's destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// The machine's syslog, facility mail.
    Syslog,
    /// A file, appended to.
    File(PathBuf),
}

mod defaults {
    use super::Span;
    use std::time::Duration;

    pub(super) fn election_min() -> Span {
        Span(Duration::from_millis(400))
    }
    pub(super) fn election_max() -> Span {
        Span(Duration::from_millis(800))
    }
    pub(super) fn heartbeat() -> Span {
        Span(Duration::from_millis(100))
    }
}

const fn seconds(n: u64) -> Span {
    Span(Duration::from_secs(n))
}

impl Default for QueueSection {
    fn default() -> QueueSection {
        QueueSection {
            lifetime: seconds(15 * 86_400),
            messages_max: 10_000_000,
            notice_lifetime: seconds(2 * 86_400),
            notices_max: 20_000,
            delay_notice: seconds(4 * 3600),
            postmaster_notice: seconds(15 * 60),
            erase_within: seconds(10),
            accept_timeout: seconds(30),
        }
    }
}

impl Default for DeliverySection {
    fn default() -> DeliverySection {
        DeliverySection {
            bind: Vec::new(),
            public_addresses: Vec::new(),
            address_family: AddressFamily::Auto,
            helo: String::new(),
            retry_min: seconds(60),
            retry_max: seconds(3600),
            probe_min: seconds(1),
            probe_max: seconds(60),
            max_connections_per_destination: 20,
            max_connections: 2000,
            pipeline_messages: true,
            max_connection_age: seconds(300),
            connect_timeout: seconds(30),
            reply_timeout: seconds(600),
            ca: PathBuf::new(),
            credentials: PathBuf::new(),
            client_cert: PathBuf::new(),
            client_key: PathBuf::new(),
            tls_reports: true,
            eight_bit: EightBit::Send,
            utf8_header: EightBit::Send,
        }
    }
}

impl Default for StorageSection {
    fn default() -> StorageSection {
        StorageSection {
            segment_bytes: Size(64 << 20),
            reserve_bytes: Size(512 << 20),
            keep_entries: 500_000,
            young_horizon: seconds(10),
            scrub_rate: Size(4 << 20),
            scrub_interval: seconds(3600),
            full_read_max: Size(512 << 20),
            key_file: PathBuf::new(),
            accept_copy_on_write: false,
            sync_delay: seconds(0),
        }
    }
}

impl Default for LogSection {
    fn default() -> LogSection {
        LogSection { format: LogFormat::Postfix, name: "holdfast".into(), output: "stderr".into() }
    }
}

impl From<PlacementLabels> for Placement {
    fn from(place: PlacementLabels) -> Placement {
        Placement { datacenter: place.datacenter, power: place.power, network: place.network }
    }
}

/// Parses a name server's `ADDRESS` or `ADDRESS:PORT`; the default port is 53.
pub fn name_server(text: &str) -> Option<SocketAddr> {
    let plain = || text.parse().ok().map(|ip: std::net::IpAddr| SocketAddr::new(ip, 53));
    text.parse().ok().or_else(plain)
}
