//! Pure. The `[panel]` section that `init` writes.
//!
//! | command | the panel listens on |
//! | --- | --- |
//! | `init`, on a loopback host | that host, ports 8441 and up |
//! | `init --panel URL` | the nodes' addresses, at the URL's port |
//! | any other | nothing, because no public port opens unasked |

use anyhow::{Context, ensure};
use holdfast_core::smtp::address::is_domain;
use hyper::Uri;

/// Distance of node 1's panel from `--base-port`. It is far from the cluster's other ports, so
/// that clusters with neighbouring base ports do not collide.
const PORT_OFFSET: u16 = 5941;
/// Highest port of node 1's panel that leaves room for eight more nodes.
const PORT_MAX: u16 = u16::MAX - 8;

/// The panel's address for browsers.
#[derive(Clone, Debug)]
pub(crate) struct PanelUrl {
    /// A name, or an address without brackets.
    pub(crate) host: String,
    pub(super) port: u16,
}

impl PanelUrl {
    /// Parses `https://HOST[:PORT]`. The scheme may be left out.
    pub(crate) fn parse(text: &str) -> anyhow::Result<PanelUrl> {
        const FORM: &str = "write https://HOST or https://HOST:PORT, without a path";
        let text = text.to_ascii_lowercase();
        let authority = text.strip_prefix("https://").unwrap_or(&text).trim_end_matches('/');
        let uri: Uri = authority.parse().ok().context(FORM)?;
        let host = uri.host().context(FORM)?;
        let port = match authority.strip_prefix(host).context(FORM)? {
            "" => 443,
            _ => uri.port_u16().filter(|port| (1..=PORT_MAX).contains(port)).context(FORM)?,
        };
        let host = host.trim_matches(['[', ']']);
        ensure!(host.parse::<std::net::IpAddr>().is_ok() || is_domain(host), FORM);
        // The host enters the nodes' certificates, where these names grant rights.
        ensure!(!host.ends_with(".holdfast.internal"), "names under holdfast.internal are reserved");
        Ok(PanelUrl { host: host.into(), port })
    }

    /// Returns the default for nodes that share `host`, if that is a loopback address.
    pub(super) fn on_loopback(host: &str, base_port: u16) -> Option<PanelUrl> {
        host.parse().ok().filter(std::net::IpAddr::is_loopback)?;
        let above = base_port.checked_add(PORT_OFFSET).filter(|port| *port <= PORT_MAX);
        Some(PanelUrl { host: host.into(), port: above.unwrap_or_else(|| base_port - PORT_OFFSET) })
    }

    /// Returns the section for a node that listens on `listen`.
    pub(super) fn section(&self, listen: &str) -> String {
        format!(
            "\n# Browsers warn of the cluster's own certificate. Set tls_cert and tls_key to a public one.\n\
             [panel]\nlisten = \"{listen}\"\nurl = \"{self}\"\n"
        )
    }
}

impl std::fmt::Display for PanelUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "https://[{}]", self.host)?
        } else {
            write!(f, "https://{}", self.host)?
        }
        if self.port == 443 { Ok(()) } else { write!(f, ":{}", self.port) }
    }
}
