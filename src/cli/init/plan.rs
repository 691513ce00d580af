//! Pure. The nodes that `init` is asked for, with their names and ports.

use std::net::IpAddr;

use anyhow::{Context, bail, ensure};

use super::options::Options;

/// A node to be.
pub(super) struct Planned {
    pub(super) id: u64,
    pub(super) host: String,
    /// Its name in greetings.
    pub(super) hostname: String,
    /// The addresses at which senders reach it, if they were given.
    pub(super) public: Vec<IpAddr>,
    pub(super) power: String,
    pub(super) network: String,
    pub(super) smtp: u16,
    pub(super) peer: u16,
    pub(super) admin: u16,
    /// The port of the link to other clusters.
    pub(super) link: Option<u16>,
}

/// Returns the name in DNS of a machine of the service. `role` is a node's id, or `store`.
pub(super) fn service_hostname(options: &Options, domain: &str, host: &str, role: &str) -> String {
    let host = host.to_ascii_lowercase();
    if !options.node.is_empty() && host.ends_with(&format!(".{domain}")) {
        host
    } else {
        format!("{}-{role}.{domain}", options.name().to_ascii_lowercase().replace(['.', '_'], "-"))
    }
}

fn hostname(options: &Options, id: u64, host: &str) -> String {
    match (&options.service.domain, host.parse::<IpAddr>()) {
        (Some(domain), _) => service_hostname(options, domain, host, &id.to_string()),
        (None, Ok(_)) => format!("node-{id}.holdfast.test"),
        (None, Err(_)) => host.into(),
    }
}

/// Reads the value of `public=`.
pub(super) fn public_address(text: &str) -> anyhow::Result<IpAddr> {
    text.trim_matches(['[', ']']).parse().ok().with_context(|| format!("public={text}: write an IP address"))
}

pub(super) fn plan(options: &Options) -> anyhow::Result<Vec<Planned>> {
    if !options.node.is_empty() {
        return options.node.iter().map(|text| on_own_host(options, text)).collect();
    }
    ensure!((1..=9).contains(&options.nodes), "--nodes must be 1 to 9");
    (1..=options.nodes)
        .map(|id| {
            Ok(Planned {
                id,
                host: options.host.clone(),
                hostname: hostname(options, id, &options.host),
                public: Vec::new(),
                power: char::from(b'A' + (id - 1) as u8).to_string(),
                network: id.to_string(),
                smtp: shared_port(options, id, 0)?,
                peer: shared_port(options, id, 10)?,
                admin: shared_port(options, id, 20)?,
                link: options.fleet.then(|| shared_port(options, id, 30)).transpose()?,
            })
        })
        .collect()
}

/// Returns a port of node `id` on a host that all nodes share.
pub(super) fn shared_port(options: &Options, id: u64, offset: u16) -> anyhow::Result<u16> {
    options.base_port.checked_add(offset + id as u16).context("--base-port is too high")
}

fn on_own_host(options: &Options, text: &str) -> anyhow::Result<Planned> {
    let bad = || format!("--node {text}: write ID=HOST,power=P,network=N");
    let (id, rest) = text.split_once('=').with_context(bad)?;
    let id = id.parse().with_context(bad)?;
    let mut words = rest.split(',');
    let host = words.next().filter(|h| !h.is_empty()).with_context(bad)?.to_string();
    let mut power = None;
    let mut network = None;
    let mut public = Vec::new();
    for word in words {
        match word.split_once('=') {
            Some(("power", label)) => power = Some(label.to_string()),
            Some(("network", label)) => network = Some(label.to_string()),
            Some(("public", address)) if options.has_inventory() => public.push(public_address(address)?),
            Some(("public", _)) => bail!("--node {text}: public= needs --domain"),
            _ => bail!(bad()),
        }
    }
    Ok(Planned {
        id,
        hostname: hostname(options, id, &host),
        host,
        public,
        power: power.with_context(bad)?,
        network: network.with_context(bad)?,
        smtp: options.smtp_port,
        peer: 2510,
        admin: 2520,
        link: options.fleet.then_some(2530),
    })
}
