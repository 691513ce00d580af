//! Pure. The `[fleet]` section of the node file.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::host;

/// Longest name of a cluster or a region.
const NAME_BYTES_MAX: usize = 32;

/// `[fleet]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct FleetSection {
    /// The address of the link to other clusters. Without it, no other cluster can call this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// `HOST:PORT` at which other datacenters reach `listen`. Empty: this node's host in the cluster.
    pub address: String,
    /// The addresses at which senders reach this node.
    pub public: Vec<IpAddr>,
    /// The region in which the cluster stores mail. All clusters of a fleet name the same.
    pub region: String,
}

impl FleetSection {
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
