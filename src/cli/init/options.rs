//! Pure. The arguments of `init`, and their defaults.

use std::path::PathBuf;

use clap::Args;
use holdfast_base::config::fleet::parse_name;
use holdfast_base::config::host;
use holdfast_base::config::network::Network;
use holdfast_core::queue::fleet::Cell;

use super::panel_url::PanelUrl;

const DATACENTER: &str = "dc1";
/// The panel's port on the first of several nodes that share a public host.
const SHARED_PANEL_PORT: u16 = 8441;

/// The arguments of `init`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Directory for node-1.toml, node-2.toml ... and pki/
    pub dir: PathBuf,
    /// Number of nodes, all on one host
    #[arg(long, default_value_t = 3, conflicts_with = "node")]
    pub nodes: u64,
    /// Node N uses this port + N for SMTP, + 10 + N for peers, and + 20 + N for operators
    #[arg(long, default_value_t = 2500, conflicts_with = "node")]
    pub base_port: u16,
    /// The datacenter's label [default: dc1; with --domain and --node, the name of DIR]
    #[arg(long)]
    pub datacenter: Option<String>,
    /// The cluster's name in the fleet, for a datacenter with several [default: the datacenter's]
    #[arg(long, value_parser = parse_name)]
    pub name: Option<String>,
    /// The host on which all nodes run
    #[arg(long, default_value = "127.0.0.1", conflicts_with = "node")]
    pub host: String,
    /// A node on its own host, as ID=HOST,power=P,network=N; repeat for each node. With --domain, add
    /// `,public=ADDRESS` for each address at which senders reach it, unless that is only HOST
    #[arg(long)]
    pub node: Vec<String>,
    /// The SMTP port of nodes given with --node
    #[arg(long, default_value_t = 25)]
    pub smtp_port: u16,
    /// The address that receives mail to Postmaster
    #[arg(long, value_name = "ADDRESS")]
    pub postmaster: Option<String>,
    /// Serve the panel at this address, such as `https://panel.example.org` [default: on a loopback
    /// host, base port + 5940 + N; elsewhere no panel]
    #[arg(long, value_name = "URL", value_parser = PanelUrl::parse)]
    pub panel: Option<PanelUrl>,
    /// Serve no panel
    #[arg(long, conflicts_with = "panel")]
    pub no_panel: bool,
    /// Also write node-N.tar for each machine and operator.tar, for `holdfast install`
    #[arg(long, requires = "node")]
    pub bundle: bool,
    /// Prepare the cluster for a fleet of datacenters: node N gets the link's port, base port + 30 + N,
    /// or 2530 with --node
    #[arg(long)]
    pub fleet: bool,
    /// The region in which the cluster stores mail; a fleet refuses a cluster of another region
    #[arg(long, value_name = "NAME", requires = "fleet", value_parser = parse_name)]
    pub region: Option<String>,
    /// Take the region and all other common settings from the running cluster of this configuration file
    #[arg(long, value_name = "NODE_FILE", requires = "fleet", conflicts_with_all = ["region", "postmaster"])]
    pub like: Option<PathBuf>,
    #[command(flatten)]
    pub service: ServiceOptions,
}

impl Options {
    /// True if the service is to run on machines of its own, which get bundles and an inventory.
    pub(super) fn has_inventory(&self) -> bool {
        self.service.domain.is_some() && !self.node.is_empty()
    }

    pub(super) fn has_bundles(&self) -> bool {
        self.bundle || self.has_inventory()
    }

    /// True for bundles of a cluster that shares no keys with a service or a fleet.
    pub(super) fn is_plain_relay(&self) -> bool {
        self.bundle && self.service.domain.is_none() && !self.fleet
    }

    pub(super) fn datacenter(&self) -> &str {
        let of_dir = self.dir.file_name().and_then(|name| name.to_str()).filter(|_| self.has_inventory());
        self.datacenter.as_deref().or(of_dir.filter(|name| parse_name(name).is_ok())).unwrap_or(DATACENTER)
    }

    /// Returns the cluster's name in its fleet.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_else(|| self.datacenter())
    }

    pub(super) fn panel_url(&self) -> Option<PanelUrl> {
        let has_default = self.node.is_empty() && !self.no_panel;
        let port = if self.node.is_empty() { SHARED_PANEL_PORT } else { 443 };
        let of_service =
            self.service.domain.as_ref().map(|it| PanelUrl { host: format!("panel.{it}"), port });
        let on_loopback = PanelUrl::on_loopback(&self.host, self.base_port).filter(|_| has_default);
        self.panel.clone().or(on_loopback).or(of_service)
    }

    /// Nodes that share a host take consecutive ports.
    pub(super) fn panel_port(&self, url: &PanelUrl, id: u64) -> u16 {
        if self.node.is_empty() { url.port + (id as u16 - 1) } else { url.port }
    }
}

/// The arguments that set up the whole service.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ServiceOptions {
    /// Set up the whole service under this domain, which serves nothing else: panel, signing, sending,
    /// filter, encryption, backup and log archive, with their keys, DNS records and firewall
    #[arg(long, value_name = "NAME", value_parser = parse_domain, conflicts_with_all = ["no_panel", "like"])]
    pub domain: Option<String>,
    /// The machine for log archive, backups and monitoring, as HOST or HOST,public=ADDRESS
    #[arg(long, value_name = "HOST", requires_all = ["domain", "node"])]
    pub store: Option<String>,
    /// A mail server outside the service, which takes the alerts for the postmaster
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_server, requires_all = ["store", "postmaster"])]
    pub alerts_via: Option<String>,
    /// The URL of an outside watcher, which gets a POST each minute while monitoring works. Have it page you when they stop
    #[arg(long, value_name = "URL", value_parser = parse_heartbeat, requires = "alerts_via")]
    pub heartbeat: Option<String>,
    /// Admit operators' commands only from this address or network; may be repeated [default: from anywhere]
    #[arg(long, value_name = "NETWORK", value_parser = parse_network, requires = "domain")]
    pub operators_from: Vec<String>,
    /// The directory of an ACME authority, whose terms you thereby accept, or `off` [default: Let's Encrypt
    /// for nodes on hosts of their own]
    #[arg(long, value_name = "URL", requires = "domain")]
    pub acme: Option<String>,
    /// The root certificate of a private ACME authority
    #[arg(long, value_name = "FILE", requires = "acme")]
    pub acme_ca: Option<PathBuf>,
    /// Add this datacenter to the service of an earlier `init --domain`, whose directory lies beside DIR
    #[arg(long, value_name = "FIRST_DIR", requires_all = ["domain", "node"])]
    #[arg(conflicts_with_all = ["postmaster", "panel", "acme", "operators_from", "region"])]
    pub join: Option<PathBuf>,
    /// The cell that the playbook adds it to [default: 1]
    #[arg(long, value_name = "NUMBER", requires_all = ["join", "name", "datacenter"])]
    pub cell: Option<Cell>,
}

fn parse_domain(text: &str) -> Result<String, &'static str> {
    let is_domain = |name: &String| {
        name.contains('.') && !name.contains('_') && name.parse::<std::net::IpAddr>().is_err()
    };
    host::ascii_name(text.trim()).filter(is_domain).ok_or("write a domain such as relay.example.org")
}

fn parse_heartbeat(text: &str) -> Result<String, String> {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    // Ansible would take braces for a template.
    let is_fit = |rest: &str| !rest.is_empty() && !rest.contains([' ', '{', '}']);
    if rest.is_some_and(is_fit) {
        Ok(text.into())
    } else {
        Err("give a URL that begins with https://".into())
    }
}

fn parse_server(text: &str) -> Result<String, &'static str> {
    let (name, port) = host::parse(text).ok_or("write HOST or HOST:PORT")?;
    Ok(host::text(&name, port.unwrap_or(25)))
}

fn parse_network(text: &str) -> Result<String, &'static str> {
    Network::parse(text)
        .map(|network| network.cidr())
        .ok_or("write an address, or a network such as 192.0.2.0/24")
}
