//! Pure. The settings of the whole service, at the three levels that the playbook knows.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use holdfast_base::config::acme::CHALLENGE_PORT;
use holdfast_base::config::filter::Scanner;
use holdfast_tools::pki::bundle::{ACME_CA_FILE, FIRST_DKIM_KEY_FILE, WRAPPING_KEY_FILE, at_rest_key_file};
use toml::{Table, Value};

use super::options::Options;
use super::plan::{Planned, shared_port};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

pub(super) fn table<const N: usize>(pairs: [(&str, Value); N]) -> Table {
    pairs.into_iter().map(|(key, value)| (key.into(), value)).collect()
}

/// Puts the keys of `over` into `base`, table by table.
pub(super) fn merge(base: &mut Table, over: &Table) {
    for (key, value) in over {
        match (base.get_mut(key), value) {
            (Some(Value::Table(inner)), Value::Table(more)) => merge(inner, more),
            _ => drop(base.insert(key.clone(), value.clone())),
        }
    }
}

pub(super) fn setting<'a>(settings: &'a Table, section: &str, key: &str) -> Option<&'a str> {
    settings.get(section)?.get(key)?.as_str()
}

pub(super) fn set(settings: &mut Table, section: &str, key: &str, value: impl Into<Value>) {
    merge(settings, &table([(section, table([(key, value.into())]).into())]));
}

fn is_loopback(node: &Planned) -> bool {
    node.host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Returns the sender of the service's own mail. Replies to it reach the postmaster without a route.
pub(super) fn own_sender(domain: &str) -> String {
    format!("postmaster@mx.{domain}")
}

/// Returns the settings of all nodes in all datacenters.
pub(super) fn common(options: &Options, domain: &str, postmaster: Option<&str>, nodes: &[Planned]) -> Table {
    let mut all = Table::new();
    postmaster.into_iter().for_each(|address| set(&mut all, "smtp", "postmaster", address));
    options.panel_url().into_iter().for_each(|url| set(&mut all, "panel", "url", url.to_string()));
    set(&mut all, "panel", "sender", own_sender(domain));
    set(&mut all, "panel", "mx", vec![format!("mx.{domain}")]);
    set(&mut all, "panel", "smarthost", format!("send.{domain}"));
    set(&mut all, "authentication", "domain", domain);
    set(&mut all, "authentication", "key_file", WRAPPING_KEY_FILE);
    set(&mut all, "authentication", "first_key_file", FIRST_DKIM_KEY_FILE);
    for scanner in [Scanner::Local, Scanner::Clamd] {
        set(&mut all, "filter", scanner.word(), format!("/run/{}/socket", scanner.unit()));
    }
    options.region.iter().for_each(|region| set(&mut all, "fleet", "region", &**region));
    let is_public = !options.node.is_empty() && !nodes.iter().any(is_loopback);
    let directory = options.service.acme.as_deref().or(is_public.then_some(LETS_ENCRYPT));
    if let Some(directory) = directory.filter(|directory| *directory != "off") {
        set(&mut all, "acme", "directory", directory);
        postmaster.into_iter().for_each(|address| set(&mut all, "acme", "contact", address));
        options.service.acme_ca.iter().for_each(|_| set(&mut all, "acme", "ca", ACME_CA_FILE));
    }
    all
}

/// A node's ports for the world.
struct PublicPorts {
    submission: u16,
    submissions: u16,
    acme: u16,
}

impl PublicPorts {
    fn of(options: &Options, id: u64) -> anyhow::Result<PublicPorts> {
        let port = |usual, offset| {
            if options.node.is_empty() { shared_port(options, id, offset) } else { Ok(usual) }
        };
        Ok(PublicPorts {
            submission: port(587, 40)?,
            submissions: port(465, 50)?,
            acme: port(CHALLENGE_PORT, 60)?,
        })
    }
}

/// Returns a node's listeners for the world. They take all addresses of a machine that is the node's own.
pub(super) fn listeners(
    options: &Options,
    node: &Planned,
    (has_ipv6, has_acme): (bool, bool),
    panel_port: u16,
) -> anyhow::Result<Table> {
    let shared = node.host.parse::<IpAddr>().ok().filter(|_| options.node.is_empty() || is_loopback(node));
    let ip =
        shared.unwrap_or(if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() });
    let at = |port: u16| SocketAddr::new(ip, port).to_string();
    let ports = PublicPorts::of(options, node.id)?;
    let listener = |name: &str, port, tls: &str| {
        let address = at(port).into();
        let tls = tls.into();
        table([("name", name.into()), ("address", address), ("tls", tls), ("customers", true.into())])
    };
    let mut all = Table::new();
    set(&mut all, "smtp", "listen", vec![at(node.smtp)]);
    let for_customers = [
        listener("submission", ports.submission, "require"),
        listener("submissions", ports.submissions, "implicit"),
    ];
    set(&mut all, "smtp", "listener", Vec::from(for_customers));
    set(&mut all, "panel", "listen", at(panel_port));
    if has_acme && (shared.is_some() || options.node.is_empty()) {
        set(&mut all, "acme", "listen", at(ports.acme));
    }
    Ok(all)
}

/// Returns a node's own name, key and addresses.
pub(super) fn identity(node: &Planned, public: &[IpAddr]) -> Table {
    let mut all = Table::new();
    set(&mut all, "smtp", "hostname", &*node.hostname);
    set(&mut all, "storage", "key_file", at_rest_key_file(node.id));
    set(&mut all, "delivery", "public_addresses", Vec::from_iter(public.iter().map(IpAddr::to_string)));
    all
}
