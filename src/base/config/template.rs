//! Pure. Derives the node file of a new node from that of a member.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::Context;
use toml::{Table, Value};

use super::host;
use super::node_file::Config;
use super::sections::{PeerSection, PlacementLabels, host_of};

/// Settings that hold addresses to listen on.
const LISTEN_KEYS: [&str; 3] = ["listen", "health", "address"];

/// The differences between a member and a new node.
pub struct Template<'a> {
    /// The member's settings, with paths as they are written.
    member: Config,
    table: Table,
    id: u64,
    host: &'a str,
    /// The name of the node whose machine the new one takes over.
    hostname: Option<String>,
}

impl<'a> Template<'a> {
    /// Takes the text of a member's valid node file, whose `peers` may be older than `members`.
    pub fn new(text: &str, members: &[PeerSection], id: u64, host: &'a str) -> anyhow::Result<Template<'a>> {
        let mut member: Config = toml::from_str(text)?;
        member.cluster.peers.splice(..0, members.iter().cloned());
        Ok(Template { member, table: toml::from_str(text)?, id, host, hostname: None })
    }

    /// Keeps the name that DNS has for the machine of node `former`. That is the one in its node
    /// file `text`, or else the one that `init` gives that node.
    ///
    /// # Errors
    /// If `text` is no node file.
    pub fn keep_hostname(&mut self, former: u64, text: Option<&str>) -> anyhow::Result<()> {
        let id = std::mem::replace(&mut self.id, former);
        let derived = self.adapted("hostname", &self.member.smtp.hostname);
        self.id = id;
        let known = text.map(toml::from_str::<Config>).transpose()?;
        self.hostname = Some(known.map_or(derived, |config| config.smtp.hostname));
        Ok(())
    }

    fn member_host(&self) -> &str {
        let own = self.member.cluster.peers.iter().find(|peer| peer.id == self.member.node.id);
        own.map_or("", |peer| host_of(&peer.address))
    }

    /// On the member's own machine, ports follow the node id, as `init` assigns them.
    fn port(&self, members: u16) -> u16 {
        let shift =
            if self.host == self.member_host() { self.id.saturating_sub(self.member.node.id) } else { 0 };
        members.saturating_add(shift as u16)
    }

    /// Returns the new node's entry in `peers`.
    pub fn peer(&self, placement: PlacementLabels) -> PeerSection {
        let at = |listen: SocketAddr| match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, self.port(listen.port())).to_string(),
            Err(_) => format!("{}:{}", self.host, self.port(listen.port())),
        };
        PeerSection {
            id: self.id,
            address: at(self.member.cluster.listen),
            admin: at(self.member.admin.listen),
            placement,
        }
    }

    /// Returns the new node file. `peers` includes the new node.
    pub fn node_file(&self, peers: &[PeerSection]) -> anyhow::Result<String> {
        let own = peers.iter().find(|peer| peer.id == self.id).context("the new node is no peer")?;
        let mut file = Value::Table(self.table.clone());
        self.adapt("", &mut file);
        // A postmaster at the member's own name follows that name, as `init` writes it.
        let smtp = &self.member.smtp;
        if let Some(local) = smtp.postmaster.strip_suffix(&format!("@{}", smtp.hostname)) {
            file["smtp"]["postmaster"] =
                format!("{local}@{}", self.adapted("hostname", &smtp.hostname)).into();
        }
        if let Some(address) = self.link_address() {
            file["fleet"]["address"] = address.into();
        }
        file["node"]["id"] = Value::try_from(self.id)?;
        file["node"]["name"] = format!("node-{}", self.id).into();
        file["node"]["placement"] = Value::try_from(&own.placement)?;
        file["cluster"]["id"] = self.member.cluster.id.as_str().into();
        file["cluster"]["peers"] = Value::try_from(peers)?;
        Ok(format!(
            "# Node {} of cluster {}.\n\n{}",
            self.id,
            self.member.cluster.id,
            toml::to_string(&file)?
        ))
    }

    /// Returns the new node's `[fleet] address`, if the member names one.
    fn link_address(&self) -> Option<String> {
        let fleet = &self.member.fleet;
        let port = host::parse(&fleet.address)?.1.or(fleet.listen.map(|listen| listen.port()))?;
        Some(host::text(self.host, self.port(port)))
    }

    fn adapt(&self, key: &str, value: &mut Value) {
        match value {
            // The panel's public names and the region are the same on all nodes.
            _ if matches!(key, "url" | "mx" | "sender" | "region") => {}
            // A copied address would hide that customers do not admit the new machine.
            Value::Array(items)
                if matches!(key, "public_addresses" | "public") && self.host != self.member_host() =>
            {
                items.clear()
            }
            Value::Table(table) => table.iter_mut().for_each(|(key, value)| self.adapt(key, value)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.adapt(key, item)),
            Value::String(text) => *text = self.adapted(key, text),
            _ => {}
        }
    }

    /// Returns the new node's name, if the member's is of the form `DATACENTER-ID.DOMAIN` from `init --domain`.
    fn numbered_name(&self, members_name: &str) -> Option<String> {
        let (host, domain) = members_name.split_once('.')?;
        let (datacenter, number) = host.rsplit_once('-')?;
        let is_numbered = number.parse::<u64>().is_ok() && domain == self.member.authentication.domain;
        is_numbered.then(|| format!("{datacenter}-{}.{domain}", self.id))
    }

    fn adapted(&self, key: &str, text: &str) -> String {
        let id = self.id;
        let cluster = &self.member.cluster;
        let ip = self.host.parse::<IpAddr>();
        if let Some(listen) = text.parse::<SocketAddr>().ok().filter(|_| LISTEN_KEYS.contains(&key)) {
            let is_local = listen.ip().is_loopback() && listen.ip().to_string() != self.member_host();
            let stays = is_local || listen.ip().is_unspecified();
            let ip = if stays { listen.ip() } else { ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) };
            return SocketAddr::new(ip, self.port(listen.port())).to_string();
        }
        match text {
            _ if key == "hostname"
                && let Some(kept) = &self.hostname =>
            {
                kept.clone()
            }
            _ if cluster.ca.as_os_str() == text => "pki/ca.crt".into(),
            _ if cluster.key.as_os_str() == text && key.ends_with("key") => format!("pki/node-{id}.key"),
            _ if cluster.cert.as_os_str() == text => format!("pki/node-{id}.crt"),
            _ if key == "bind" && text == self.member_host() && ip.is_ok() => self.host.into(),
            _ if matches!(key, "hostname" | "helo") && text == self.member_host() && ip.is_err() => {
                self.host.into()
            }
            _ => self.numbered_name(text).filter(|_| key == "hostname").unwrap_or_else(|| {
                text.replace(&format!("node-{}", self.member.node.id), &format!("node-{id}"))
            }),
        }
    }
}

#[test]
fn a_node_on_a_former_nodes_machine_keeps_its_name() {
    let file = |name: &str| {
        let text = include_str!("../../../config/node-1.toml").replace("mx1.example.org", name);
        text + "\n[authentication]\ndomain = \"mx.example\"\n"
    };
    let former = file("mail.example");
    for (known, name) in [(None, "la-3.mx.example"), (Some(&*former), "mail.example")] {
        let mut template = Template::new(&file("la-1.mx.example"), &[], 4, "192.0.2.3").unwrap();
        template.keep_hostname(3, known).unwrap();
        let text = template.node_file(&[template.peer(template.member.node.placement.clone())]).unwrap();
        assert_eq!(toml::from_str::<Config>(&text).unwrap().smtp.hostname, name);
    }
}
