//! The node file: parsed once, checked whole, refused with file, line and remedy. After this nothing is a string that still
//! has to be believed.
#![expect(
    clippy::disallowed_methods,
    reason = "this is the edge to the node file and the key files it names"
)]

pub(crate) mod check;
pub mod network;
mod quantity;
pub mod secret_file;
mod smtp;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_cluster::{Member, Placement};
use serde::{Deserialize, Serialize};

pub use quantity::{Size, Span};
pub use smtp::{Listener, ListenerTls, OutboundTls, Smtp};

use crate::receive::policy::recipient_policy::Network;

/// A setting that is wrong: where, what, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{file}{line}: {what}")]
pub struct ConfigError {
    file: String,
    line: Line,
    what: String,
}

#[derive(Debug)]
struct Line(Option<usize>);

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

/// The node file as it is written.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// This node.
    pub node: Node,
    /// The cluster and its peers.
    pub cluster: Cluster,
    /// Taking mail.
    pub smtp: Smtp,
    /// Operators' access.
    pub admin: Admin,
    /// The queue.
    #[serde(default)]
    pub queue: Queue,
    /// Delivery.
    #[serde(default)]
    pub delivery: Delivery,
    /// Looking names up.
    #[serde(default)]
    pub dns: Dns,
    /// The data directory's files.
    #[serde(default)]
    pub storage: Storage,
    /// The mail log.
    #[serde(default)]
    pub log: Log,
}

/// `[node]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// The node's id, 1 to 255; never used again once removed.
    pub id: u64,
    /// Its name in the log.
    pub name: String,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Where it stands.
    pub placement: Place,
}

/// Labels of a placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Place {
    /// Datacenter.
    pub datacenter: String,
    /// Power feed.
    pub power: String,
    /// Network.
    pub network: String,
}

/// `[cluster]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The cluster's id, written by `init`.
    pub id: String,
    /// Where to listen for peers.
    pub listen: SocketAddr,
    /// All initial members, this node included.
    pub peers: Vec<Peer>,
    /// The cluster's authority.
    pub ca: PathBuf,
    /// This node's certificate.
    pub cert: PathBuf,
    /// Its key.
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
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// Its id.
    pub id: u64,
    /// Where peers reach it.
    pub address: String,
    /// Where operators reach it.
    pub admin: String,
    /// Where it stands.
    pub placement: Place,
}

/// `[admin]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Admin {
    /// Where operators are served.
    pub listen: SocketAddr,
    /// The authority of operators.
    pub ca: PathBuf,
    /// Certificate that operators see.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// `[queue]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Queue {
    /// How long mail waits for its destination, in cluster time.
    pub lifetime: Span,
    /// With so many messages no new mail is taken.
    pub messages_max: usize,
    /// How long a notice waits for a sender whose domain has no route.
    pub notice_lifetime: Span,
    /// So many of these wait; of more those are given up whose hosts are away.
    pub notices_max: usize,
    /// After this time a sender hears that its mail waits, if it asked for that.
    pub delay_notice: Span,
    /// Within this time of settlement no octet of a body is readable.
    pub erase_within: Span,
    /// After this time without quorum or placement a message is taken back.
    pub accept_timeout: Span,
}

/// `[delivery]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Delivery {
    /// Source addresses, one for each family at the most; empty lets the system choose.
    pub bind: Vec<std::net::IpAddr>,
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
    /// A connection is closed when it is older, however much there is to send.
    pub max_connection_age: Span,
    /// How long to wait for a connection.
    pub connect_timeout: Span,
    /// How long to wait for the reply to the final dot; others wait half as long.
    pub reply_timeout: Span,
    /// A file of certificates of authorities that count beside the public ones; empty for none.
    pub ca: PathBuf,
    /// A file of names and passwords for hosts that want them; empty for none.
    pub credentials: PathBuf,
    /// Whether domains that want it are told what came of TLS with their hosts.
    pub tls_reports: bool,
    /// What becomes of mail that has 8-bit content, at a host that does not offer 8BITMIME.
    pub eight_bit: EightBit,
}

/// What becomes of 8-bit content at a host that may not take it (RFC 6152 §3).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EightBit {
    /// It goes there as it is.
    #[default]
    Send,
    /// It comes back.
    Bounce,
}

/// `[dns]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Dns {
    /// Name servers, `ADDRESS` or `ADDRESS:PORT`; empty for those of the machine.
    pub servers: Vec<String>,
    /// A file of DNSKEY records that DNSSEC begins with; empty for the keys of the root that are built in.
    pub trust_anchor: PathBuf,
    /// Whether proofs are wanted where no route asks for them.
    pub dnssec: Dnssec,
    /// Zones that are the operator's own and not signed, though DNSSEC proves that they do not exist (RFC 7646).
    pub unsigned_zones: Vec<String>,
}

/// What DNSSEC is for mail whose route does not ask for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dnssec {
    /// What fails its proof is not believed, unless the name servers give no proofs at all.
    #[default]
    Auto,
    /// What fails its proof is not believed.
    Always,
    /// No proof is wanted.
    Off,
    /// The name servers are on this machine, check proofs themselves, and are taken at their word.
    Resolver,
}

/// `[storage]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Storage {
    /// Size of a segment file; counts when the data directory is created.
    pub segment_bytes: Size,
    /// New mail is refused while less than this is free; the rest is kept for draining.
    pub reserve_bytes: Size,
    /// Entries kept for a follower that is behind; beyond it the follower gets a snapshot.
    pub keep_entries: u64,
    /// Checkpoints of the queue are at least this often; a message that is there at two of them leaves memory.
    pub young_horizon: Span,
    /// How fast what is held is read again in search of rot, octets a second; 0 turns that off.
    pub scrub_rate: Size,
    /// The file with the at-rest keys; none if empty.
    pub key_file: PathBuf,
    /// Added to each sync, to measure what a slower disk would give.
    pub sync_delay: Span,
}

/// `[log]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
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

/// Where the log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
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

impl Default for Queue {
    fn default() -> Queue {
        Queue {
            lifetime: seconds(15 * 86_400),
            messages_max: 10_000_000,
            notice_lifetime: seconds(2 * 86_400),
            notices_max: 20_000,
            delay_notice: seconds(4 * 3600),
            erase_within: seconds(10),
            accept_timeout: seconds(30),
        }
    }
}

impl Default for Delivery {
    fn default() -> Delivery {
        Delivery {
            bind: Vec::new(),
            helo: String::new(),
            retry_min: seconds(60),
            retry_max: seconds(3600),
            probe_min: seconds(1),
            probe_max: seconds(60),
            max_connections_per_destination: 20,
            max_connections: 500,
            max_connection_age: seconds(300),
            connect_timeout: seconds(30),
            reply_timeout: seconds(600),
            ca: PathBuf::new(),
            credentials: PathBuf::new(),
            tls_reports: true,
            eight_bit: EightBit::Send,
        }
    }
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            segment_bytes: Size(64 << 20),
            reserve_bytes: Size(512 << 20),
            keep_entries: 500_000,
            young_horizon: seconds(10),
            scrub_rate: Size(4 << 20),
            key_file: PathBuf::new(),
            sync_delay: seconds(0),
        }
    }
}

impl Default for Log {
    fn default() -> Log {
        Log { format: LogFormat::Postfix, name: "holdfast".into(), output: "stderr".into() }
    }
}

impl Config {
    /// Reads and checks a node file.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line and remedy.
    pub fn load(file: &Path) -> Result<Config, ConfigError> {
        let name = file.display().to_string();
        let text = std::fs::read_to_string(file).map_err(|e| ConfigError {
            file: name.clone(),
            line: Line(None),
            what: e.to_string(),
        })?;
        let base = file.parent().unwrap_or(Path::new("."));
        Config::parse(&name, &text, base)
    }

    fn parse(name: &str, text: &str, base: &Path) -> Result<Config, ConfigError> {
        let error =
            |line: Option<usize>, what: String| ConfigError { file: name.into(), line: Line(line), what };
        let line_at = |offset: usize| text[..offset.min(text.len())].matches('\n').count() + 1;
        let mut config: Config = toml::from_str(text)
            .map_err(|e| error(e.span().map(|s| line_at(s.start)), e.message().to_string()))?;
        let located =
            |(key, what): (&str, String)| error(check::line_of(text, key, &what), format!("{key}: {what}"));
        config.check().map_err(located)?;
        for path in config.paths() {
            if path.is_relative() {
                *path = base.join(&*path);
            }
        }
        let is_a_file = !["stderr", "syslog"].contains(&config.log.output.as_str());
        if is_a_file && Path::new(&config.log.output).is_relative() {
            config.log.output = base.join(&config.log.output).display().to_string();
        }
        Ok(config)
    }

    fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let Config { node, cluster, smtp, admin, delivery, dns, storage, .. } = self;
        let own = [
            &mut node.data_dir,
            &mut cluster.ca,
            &mut cluster.cert,
            &mut cluster.key,
            &mut admin.ca,
            &mut admin.cert,
            &mut admin.key,
        ];
        let tls = smtp.tls_cert.iter_mut().chain(&mut smtp.tls_key);
        let by_name = smtp.certificate.iter_mut().flat_map(|own| [&mut own.cert, &mut own.key]);
        let listeners = smtp
            .listener
            .iter_mut()
            .flat_map(|l| l.tls_cert.iter_mut().chain(&mut l.tls_key).chain(&mut l.users));
        let optional =
            [&mut dns.trust_anchor, &mut delivery.ca, &mut delivery.credentials, &mut storage.key_file];
        let optional = optional.into_iter().filter(|path| !path.as_os_str().is_empty());
        own.into_iter().chain(tls).chain(by_name).chain(listeners).chain(optional)
    }

    /// Files that others change while the node runs: certificates and keys, which are renewed, and what the machine says of its name servers if that counts.
    pub fn watched_files(&self) -> Vec<PathBuf> {
        let Config { cluster, smtp, admin, delivery, dns, .. } = self;
        let machines = ["/etc/resolv.conf", "/etc/hosts"].map(PathBuf::from);
        let machines = machines.into_iter().filter(|_| dns.servers.is_empty());
        let own = [&cluster.ca, &cluster.cert, &cluster.key, &admin.ca, &admin.cert, &admin.key];
        let more = Some(&delivery.ca).filter(|file| !file.as_os_str().is_empty());
        let by_name = smtp.certificate.iter().flat_map(|own| [&own.cert, &own.key]);
        let listeners = smtp.listener.iter().flat_map(|l| l.tls_cert.iter().chain(&l.tls_key));
        let tls = smtp.tls_cert.iter().chain(&smtp.tls_key);
        own.into_iter()
            .chain(tls)
            .chain(by_name)
            .chain(listeners)
            .chain(more)
            .cloned()
            .chain(machines)
            .collect()
    }

    /// The members as the cluster layer wants them.
    pub fn members(&self) -> BTreeMap<u64, Member> {
        let member = |p: &Peer| Member {
            address: p.address.clone(),
            admin: p.admin.clone(),
            placement: p.placement.clone().into(),
        };
        self.cluster.peers.iter().map(|p| (p.id, member(p))).collect()
    }

    /// Where the log goes.
    pub fn log_output(&self) -> LogOutput {
        match self.log.output.as_str() {
            "stderr" => LogOutput::Stderr,
            "syslog" => LogOutput::Syslog,
            path => LogOutput::File(path.into()),
        }
    }

    /// The effective settings, as TOML.
    pub fn effective(&self) -> String {
        toml::to_string(self).expect("every setting has a form in TOML")
    }

    /// A hash of the settings that all nodes should share.
    pub fn hash(&self) -> String {
        let c = &self.cluster;
        let mut peers: Vec<&Peer> = c.peers.iter().collect();
        peers.sort_by_key(|peer| peer.id);
        let shared = (&c.id, &self.queue, peers, c.heartbeat, c.election_min, c.election_max);
        let text = serde_json::to_string(&shared).expect("settings have a form in JSON");
        format!("{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

impl From<Place> for Placement {
    fn from(place: Place) -> Placement {
        Placement { datacenter: place.datacenter, power: place.power, network: place.network }
    }
}

/// Reads `ADDRESS` or `ADDRESS:PORT` of a name server; the port is 53 unless said.
pub fn name_server(text: &str) -> Option<SocketAddr> {
    let plain = || text.parse().ok().map(|ip: std::net::IpAddr| SocketAddr::new(ip, 53));
    text.parse().ok().or_else(plain)
}

/// Reads a list of networks that was checked.
pub fn parse_networks(list: &[String]) -> Vec<Network> {
    list.iter().filter_map(|text| Network::parse(text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFERENCE: &str = include_str!("../../config/reference.toml");

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse("node.toml", text, Path::new("/etc/holdfast"))
    }

    fn keys(prefix: &str, value: &toml::Value, out: &mut std::collections::BTreeSet<String>) {
        match value {
            toml::Value::Table(table) => {
                table.iter().for_each(|(k, v)| keys(&format!("{prefix}.{k}"), v, out));
            }
            toml::Value::Array(list) if list.first().is_some_and(|v| v.is_table()) => {
                keys(prefix, &list[0], out);
            }
            _ => drop(out.insert(prefix.into())),
        }
    }

    #[test]
    fn the_reference_names_every_setting_with_its_default() {
        let reference = parse(REFERENCE).unwrap();
        let (mut written, mut known) = (Default::default(), Default::default());
        keys("", &toml::from_str::<toml::Value>(REFERENCE).unwrap(), &mut written);
        keys("", &toml::from_str::<toml::Value>(&reference.effective()).unwrap(), &mut known);
        assert_eq!(written, known, "reference.toml and the settings differ");
        // What is left out has the value that the reference shows.
        for section in ["queue", "delivery", "dns", "storage", "log"] {
            let mut table: toml::Table = toml::from_str(REFERENCE).unwrap();
            let shown = table.remove(section).unwrap();
            let without = parse(&toml::to_string(&table).unwrap()).unwrap();
            let effective: toml::Table = toml::from_str(&without.effective()).unwrap();
            assert_eq!(effective[section], shown, "[{section}]");
        }
        // Of these some have to be there, and certificates.
        let mut table: toml::Table = toml::from_str(REFERENCE).unwrap();
        let own =
            ["hostname", "postmaster", "listen", "health", "tls_cert", "tls_key", "certificate", "listener"];
        table["smtp"].as_table_mut().unwrap().retain(|key, _| own.contains(&key));
        let without = parse(&toml::to_string(&table).unwrap()).unwrap();
        let of =
            |config: &Config| toml::from_str::<toml::Table>(&config.effective()).unwrap()["smtp"].clone();
        assert_eq!(of(&without), of(&reference));
    }

    #[test]
    fn errors_name_file_line_and_remedy() {
        for (from, to, expected) in [
            ("[queue]", "[queue]\nlifetme = \"1d\"", "lifetme"),
            ("lifetime = \"15d\"", "lifetime = \"soon\"", "is not of the form"),
            (
                "power = \"A\", network = \"1\" }\n\n[cluster]",
                "power = \"Z\", network = \"1\" }\n\n[cluster]",
                "make them equal",
            ),
            ("hostname = \"mx.example.org\"", "hostname = \"not a name\"", "must be a host name"),
            ("helo = \"\"", "helo = \"mail relay\"", "must be a host name or an address"),
            ("\"B\"", "\"A\"", "no message could ever be acknowledged"),
            ("lifetime = \"15d\"", "lifetime = \"0s\"", "lifetime: must not be zero"),
        ] {
            let text = REFERENCE.replace("power = \"C\"", "power = \"B\"").replace(from, to);
            let text = if from == "\"B\"" { text.replace("\"B\"", "\"A\"") } else { text };
            let error = match parse(&text) {
                Err(e) => e.to_string(),
                Ok(_) => panic!("{to} was accepted"),
            };
            assert!(error.contains(expected) && error.starts_with("node.toml:"), "{error}");
        }
        // Anybody on the way to it could set its bit.
        let by = |server: &str| {
            let text = REFERENCE.replace("dnssec = \"auto\"", "dnssec = \"resolver\"");
            parse(&text.replace("servers = []", &format!("servers = [\"{server}\"]")))
        };
        assert!(
            by("127.0.0.1").is_ok() && by("192.0.2.1").unwrap_err().to_string().contains("on this machine")
        );
    }

    #[test]
    fn the_log_goes_to_a_file_beside_the_node_file_or_where_it_is_no_file() {
        let written = REFERENCE.lines().find(|line| line.starts_with("output = ")).unwrap();
        for (output, goes_to) in
            [("syslog", "syslog"), ("stderr", "stderr"), ("maillog", "/etc/holdfast/maillog"), ("/x", "/x")]
        {
            let config = parse(&REFERENCE.replace(written, &format!("output = \"{output}\""))).unwrap();
            assert_eq!(config.log.output, goes_to);
        }
    }

    #[test]
    fn the_example_node_files_are_good() {
        for text in [
            include_str!("../../config/node-1.toml"),
            include_str!("../../config/node-2.toml"),
            include_str!("../../config/node-3.toml"),
        ] {
            assert_eq!(parse(text).unwrap().members().len(), 3);
        }
    }
}
