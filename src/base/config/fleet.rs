//! Pure. The `[fleet]` section of the node file.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use super::host;
use super::quantity::Span;

/// Longest name of a cluster or a region.
const NAME_BYTES_MAX: usize = 32;
/// Most public addresses of a node. A datacenter lists no more.
const PUBLIC_MAX: usize = 4;
/// Most names that get the addresses.
const NAMES_MAX: usize = 16;
const SMTP_PORT: NonZeroU16 = NonZeroU16::new(25).expect("25 is not zero");
const DNS_PORT: u16 = 53;
const TTL: Duration = Duration::from_secs(60);
/// The longest TTL. Beyond it, steering would come too late to matter.
const TTL_MAX: Duration = Duration::from_secs(3600);

/// `[fleet]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct FleetSection {
    /// The address of the link to other clusters. Without it, no other cluster can call this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// `HOST:PORT` at which other datacenters reach `listen`. Empty: this node's host in the cluster.
    pub address: String,
    /// The addresses at which senders reach this node.
    #[serde(deserialize_with = "public_addresses")]
    pub public: Vec<IpAddr>,
    /// The port at which they do.
    pub public_port: NonZeroU16,
    /// Whether the fleet probes these addresses and chooses among them. `dns` implies it.
    pub probe: bool,
    /// The region in which the cluster stores mail. All clusters of a fleet name the same.
    pub region: String,
    /// The name server that gets the chosen addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsUpdateSection>,
}

/// `[fleet.dns]`
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct DnsUpdateSection {
    /// `IP` or `IP:PORT` of this datacenter's name server.
    pub server: String,
    /// The names that get the addresses.
    pub names: Vec<String>,
    /// The file with the TSIG key.
    pub key_file: PathBuf,
    /// The records' time to live.
    #[serde(default = "default_ttl")]
    pub ttl: Span,
    /// Whether the nodes' keys are published as TLSA records.
    #[serde(default = "default_tlsa")]
    pub tlsa: bool,
}

fn default_ttl() -> Span {
    Span(TTL)
}

fn default_tlsa() -> bool {
    true
}

fn public_addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<IpAddr>, D::Error> {
    let parse = |text: String| {
        let remedy = "list the addresses that senders reach, such as \"192.0.2.11\", without a name or port";
        text.parse().map_err(|_| serde::de::Error::custom(format!("`{text}` is no IP address; {remedy}")))
    };
    Vec::<String>::deserialize(from)?.into_iter().map(parse).collect()
}

/// Reads `IP` or `IP:PORT` of a name server.
///
/// # Errors
/// A description of the expected form.
pub fn parse_name_server(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, DNS_PORT)));
    let usable = address.ok().filter(|it| !it.ip().is_unspecified() && it.port() != 0);
    usable.ok_or("must be the name server's IP or IP:PORT, such as 10.1.0.53")
}

impl DnsUpdateSection {
    /// Returns the address in `server`.
    pub fn address(&self) -> SocketAddr {
        parse_name_server(&self.server).expect("the node file was checked")
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        parse_name_server(&self.server).map_err(|remedy| ("fleet.dns.server", remedy.into()))?;
        let is_name =
            |name: &String| name.is_ascii() && host::ascii_name(name).is_some_and(|it| it.contains('.'));
        let is_host =
            |name: &String| is_name(name) && !name.starts_with('[') && name.parse::<IpAddr>().is_err();
        if !(1..=NAMES_MAX).contains(&self.names.len()) || !self.names.iter().all(is_host) {
            let remedy =
                format!("must list 1 to {NAMES_MAX} host names in ASCII, such as \"in.mx-example.net\"");
            return Err(("fleet.dns.names", remedy));
        }
        if !(Duration::from_secs(1)..=TTL_MAX).contains(&self.ttl.0) {
            return Err(("fleet.dns.ttl", "must be from 1s to 1h".into()));
        }
        Ok(())
    }
}

impl Default for FleetSection {
    fn default() -> FleetSection {
        let (listen, address, public, probe, region, dns) = Default::default();
        FleetSection { listen, address, public, public_port: SMTP_PORT, probe, region, dns }
    }
}

impl FleetSection {
    /// True if the node takes part in steering.
    pub fn is_steered(&self) -> bool {
        self.probe || self.dns.is_some()
    }

    /// Returns the address for other clusters, if the node listens. `own_host` is its host as a member.
    pub fn link_address(&self, own_host: &str) -> Option<String> {
        let port = self.listen?.port();
        Some(match host::parse(&self.address) {
            Some((host, given)) => host::text(&host, given.unwrap_or(port)),
            None => host::text(own_host, port),
        })
    }

    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let is_host = |(host, _): (String, _)| !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        if !self.address.is_empty() && !host::parse(&self.address).is_some_and(is_host) {
            let remedy = "must be the HOST:PORT that other datacenters reach, such as la1.example.net:2530";
            return Err(("fleet.address", remedy.into()));
        }
        if !self.address.is_empty() && self.listen.is_none() {
            return Err(("fleet.address", "needs `listen`, such as \"0.0.0.0:2530\"".into()));
        }
        if self.public.iter().any(|address| address.is_unspecified() || address.is_multicast()) {
            return Err(("fleet.public", "must list the addresses that senders reach".into()));
        }
        if self.is_steered() && self.public.len() > PUBLIC_MAX {
            return Err((
                "fleet.public",
                format!("must list at most {PUBLIC_MAX} addresses, because senders try only five"),
            ));
        }
        self.dns.as_ref().map_or(Ok(()), DnsUpdateSection::check)?;
        match parse_name(&self.region) {
            Err(remedy) if !self.region.is_empty() => Err(("fleet.region", remedy)),
            _ => Ok(()),
        }
    }
}

/// Checks the name of a cluster or a region.
///
/// # Errors
/// A description of the expected form.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if text.len() <= NAME_BYTES_MAX && text.split(['.', '-', '_']).all(is_word) {
        return Ok(text.into());
    }
    Err(format!(
        "a name has up to {NAME_BYTES_MAX} ASCII letters and digits, which `.`, `-` or `_` may separate"
    ))
}
