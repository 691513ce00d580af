//! Checks the node's name in DNS, and the reverse names of the addresses from which it delivers.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_relay::config::Config;
use holdfast_relay::deliver::host::guard::Guard;
use holdfast_relay::dns::Dns;
use holdfast_relay::dns::reverse::{ReverseDns, ReverseName};
use tokio::time::timeout;

use super::finding::Findings;
use crate::node::all_listeners;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// `egress` has the source addresses that the running node reports.
pub(super) async fn check(config: &Config, egress: Option<&[IpAddr]>, findings: &mut Findings) {
    if all_listeners(config).all(|listener| listener.address.ip().is_loopback()) {
        return findings.ok("not checked, because the node takes mail only on loopback");
    }
    let (dns, reverse) = match Dns::new(&config.dns).and_then(|dns| Ok((dns, ReverseDns::new(&config.dns)?)))
    {
        Ok((dns, _)) if !dns.has_servers() => {
            return findings.fail("no name server is configured; set [dns] servers");
        }
        Ok(resolvers) => resolvers,
        Err(why) => return findings.fail(format!("[dns] {why:#}")),
    };
    let hostname = &config.smtp.hostname;
    match timeout(LOOKUP_TIMEOUT, dns.published(hostname)).await {
        Err(_) => {
            return findings.fail("the name servers do not answer; check [dns] servers or /etc/resolv.conf");
        }
        Ok(Err(why)) => findings
            .warn(format!("{hostname}: {why}; publish an A or AAAA record, or correct [smtp] hostname")),
        Ok(Ok(found)) => findings
            .ok(format!("{hostname} is {}", Vec::from_iter(found.iter().map(IpAddr::to_string)).join(", "))),
    }
    let delivery = &config.delivery;
    let helo = if delivery.helo.is_empty() { hostname } else { &delivery.helo };
    let configured =
        if delivery.public_addresses.is_empty() { &delivery.bind } else { &delivery.public_addresses };
    for address in
        egress.unwrap_or(configured).iter().filter(|it| Guard::default().check_address(**it).is_ok())
    {
        let name = match reverse.look_up(*address) {
            ReverseName::Ready(name) => name,
            ReverseName::Pending(lookup) => lookup.wait().await,
        };
        match name {
            Some(name) if name.eq_ignore_ascii_case(helo) => {
                findings.ok(format!("{address} is {name}, forward and back"))
            }
            Some(name) => {
                findings.warn(format!("{address} is {name}, but greets as {helo}; make them equal"))
            }
            None => findings.warn(format!(
                "{address} has no confirmed reverse name, which large receivers demand; publish a PTR record"
            )),
        }
    }
}
