//! Pure. The `[panel]` section of the node file.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use holdfast_core::smtp::address::{Mailbox, is_domain};
use serde::{Deserialize, Serialize};

/// `[panel]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct PanelSection {
    /// Address of the HTTPS listener. Without it, this node serves neither panel nor API.
    pub listen: Option<SocketAddr>,
    /// Start of the links in mails; `Config::panel_url` applies the default.
    pub url: String,
    /// The service's name on pages and in mails. Empty: Holdfast.
    pub name: String,
    /// A PNG or SVG file that pages show beside the name. Empty: Holdfast's mark.
    pub logo: PathBuf,
    /// The way to reach support: an address, an https URL, or a line of text. Empty: the postmaster.
    pub support: String,
    /// The panel's own certificate chain.
    pub tls_cert: Option<PathBuf>,
    /// The key of `tls_cert`.
    pub tls_key: Option<PathBuf>,
    /// Sender of the panel's mails; `Config::panel_sender` applies the default.
    pub sender: String,
    /// Host names that customers publish as MX. Empty: the nodes' host names.
    pub mx: Vec<String>,
    /// The host name at which customers hand in outgoing mail. Empty: the first MX name.
    pub smarthost: String,
    /// The same for Microsoft 365, which connects only to port 25. Empty: `smarthost`.
    pub microsoft_smarthost: String,
    /// Non-public networks in which customers' relays may be.
    pub private_networks: Vec<String>,
    /// Further ports that relays within `private_networks` may use.
    pub extra_ports: Vec<u16>,
    /// True if staff need a customer's consent to change its relay, and a TXT record to assign a domain.
    pub routing_needs_consent: bool,
    /// Load balancers, whose connections begin with a PROXY header.
    pub proxy_from: Vec<String>,
    /// Concurrent connections in total.
    pub max_connections: usize,
    /// Concurrent connections from one IPv4 address or IPv6 /64.
    pub max_connections_per_client: usize,
}

impl Default for PanelSection {
    fn default() -> Self {
        PanelSection {
            listen: None,
            url: String::new(),
            name: String::new(),
            logo: PathBuf::new(),
            support: String::new(),
            tls_cert: None,
            tls_key: None,
            sender: String::new(),
            mx: Vec::new(),
            smarthost: String::new(),
            microsoft_smarthost: String::new(),
            private_networks: Vec::new(),
            extra_ports: Vec::new(),
            routing_needs_consent: true,
            proxy_from: Vec::new(),
            max_connections: 1000,
            max_connections_per_client: 100,
        }
    }
}

impl PanelSection {
    /// Returns the key of an invalid setting, and the remedy.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let invalid = |key, remedy: &str| Err((key, remedy.to_string()));
        for (key, name) in
            [("panel.smarthost", &self.smarthost), ("panel.microsoft_smarthost", &self.microsoft_smarthost)]
        {
            if !name.is_empty() && !is_domain(name) {
                return invalid(key, "must be a host name without a port, such as send.relay.example.org");
            }
        }
        if !self.url.is_empty() && !is_origin(&self.url) {
            return invalid("panel.url", "must be https://HOST or https://HOST:PORT, without a path");
        }
        for (key, text, chars_max) in [("panel.name", &self.name, 40), ("panel.support", &self.support, 200)]
        {
            if text.chars().count() > chars_max || text.contains(char::is_control) {
                return invalid(key, &format!("must be one line of up to {chars_max} characters"));
            }
        }
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return invalid("panel.tls_cert", "tls_cert and tls_key go together");
        }
        if !self.sender.is_empty() && Mailbox::parse(&self.sender).is_err() {
            return invalid("panel.sender", "must be an address such as panel@example.org");
        }
        if let Some(name) = self.mx.iter().find(|name| !is_host_name(name)) {
            return invalid("panel.mx", &format!("`{name}` is not a host name"));
        }
        if self.extra_ports.contains(&0) {
            return invalid("panel.extra_ports", "a port must be 1 to 65535");
        }
        if !self.extra_ports.is_empty() && self.private_networks.is_empty() {
            return invalid("panel.extra_ports", "count only within private_networks, so set these too");
        }
        if !(1..=100_000).contains(&self.max_connections) {
            return invalid("panel.max_connections", "must be 1 to 100000");
        }
        if self.max_connections_per_client == 0 {
            return invalid("panel.max_connections_per_client", "must not be zero");
        }
        Ok(())
    }
}

fn is_host_name(name: &str) -> bool {
    name.is_ascii() && !name.starts_with('[') && is_domain(name)
}

/// True for `https://HOST[:PORT]`, with or without a final slash.
fn is_origin(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://") else { return false };
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok_and(|port| port > 0) => host,
        _ => authority,
    };
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.parse::<std::net::Ipv4Addr>().is_ok() || is_host_name(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_setting_is_named() {
        for (text, key) in [
            ("url = 'https://panel.example.org/'", None),
            ("url = 'https://127.0.0.1:8443'", None),
            ("url = 'https://[::1]:8443'", None),
            ("url = 'http://panel.example.org'", Some("panel.url")),
            ("url = 'https://example.org/panel'", Some("panel.url")),
            ("url = 'https://example.org:99999'", Some("panel.url")),
            ("tls_key = 'panel.key'", Some("panel.tls_cert")),
            ("name = \"Two\\nlines\"", Some("panel.name")),
            ("sender = 'panel'", Some("panel.sender")),
            ("mx = ['[192.0.2.1]']", Some("panel.mx")),
            ("extra_ports = [2526]", Some("panel.extra_ports")),
            ("max_connections = 0", Some("panel.max_connections")),
        ] {
            let section: PanelSection = toml::from_str(text).unwrap();
            assert_eq!(section.check().err().map(|(key, _)| key), key, "{text}");
        }
    }
}
