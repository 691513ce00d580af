//! Checks the node's names in DNS, and the reverse names of the addresses from which it delivers.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_authentication::resolver::Resolver;
use holdfast_base::config::Config;
use holdfast_base::dns::Dns;
use holdfast_base::dns::reverse::{ReverseDns, ReverseName};
use holdfast_base::dns::sender_records::SenderRecords;
use holdfast_node::all_listeners;
use holdfast_relay::deliver::host::guard::Guard;
use tokio::time::timeout;

use super::finding::Findings;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// `egress` has the source addresses that the running node reports. `signs` is true if it signs for a domain.
pub(super) async fn check(config: &Config, egress: Option<&[IpAddr]>, signs: bool, findings: &mut Findings) {
    if !signs && all_listeners(config).all(|listener| listener.address.ip().is_loopback()) {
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
    check_public_names(config, &dns, findings).await;
    let delivery = &config.delivery;
    let helo = if delivery.helo.is_empty() { hostname } else { &delivery.helo };
    let is_public = |address: &&IpAddr| {
        signs && delivery.public_addresses.contains(address)
            || Guard::default().check_address(**address).is_ok()
    };
    let addresses = Vec::from_iter(source_addresses(config, egress).iter().filter(is_public));
    if signs && addresses.is_empty() {
        findings.warn(
            "no reverse name was checked, because this node knows no public address of its own; behind NAT, set \
             [delivery] public_addresses",
        );
    }
    for address in addresses {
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

/// Returns the addresses from which the running node delivers, or else those in its settings.
pub(super) fn source_addresses<'a>(config: &'a Config, egress: Option<&'a [IpAddr]>) -> &'a [IpAddr] {
    let delivery = &config.delivery;
    let configured =
        if delivery.public_addresses.is_empty() { &delivery.bind } else { &delivery.public_addresses };
    egress.unwrap_or(configured)
}

/// Checks that the names of MX, smarthost and panel lead to this node, and that replies find a way.
async fn check_public_names(config: &Config, dns: &Dns, findings: &mut Findings) {
    let Config { smtp, panel, fleet, .. } = config;
    let is_balanced =
        !panel.proxy_from.is_empty() || smtp.listener.iter().any(|it| !it.proxy_from.is_empty());
    let is_steered = fleet.probe || fleet.dns.is_some();
    let own = if fleet.public.is_empty() { &config.delivery.public_addresses } else { &fleet.public };
    let record = |name: &str, address: &IpAddr| {
        format!("\"{name}. IN {} {address}\"", if address.is_ipv4() { "A" } else { "AAAA" })
    };
    for name in config.public_names() {
        let is_own = name.eq_ignore_ascii_case(&smtp.hostname);
        let is_direct = (is_own || !is_balanced && !is_steered) && name != panel.microsoft_smarthost;
        match timeout(LOOKUP_TIMEOUT, dns.published(&name)).await.unwrap_or(Err("no answer".into())) {
            Ok(found) => {
                // The playbook looks for the first wording.
                let is_absent = own.iter().all(|address| !found.contains(address));
                let fault = if is_absent { "does not lead to" } else { "lacks an address of" };
                for address in own.iter().filter(|address| is_direct && !found.contains(address)) {
                    findings.warn(format!("{name} {fault} this node; publish {}", record(&name, address)));
                }
            }
            Err(_) if is_own => {}
            Err(why) => {
                let advice = format!("{name}: {why}; publish the addresses of all nodes under it");
                // A fleet that steers publishes them itself, once its nodes take mail.
                if fleet.dns.is_some() { findings.warn(advice) } else { findings.fail(advice) }
            }
        }
    }
    let sender = config.panel_sender().rsplit('@').next().filter(|_| panel.listen.is_some());
    let (Some(domain), Ok(records)) = (sender, SenderRecords::new(&config.dns)) else { return };
    let has_no_mx = records.begin().mail_hosts(domain).await.is_ok_and(|hosts| hosts.is_empty());
    if has_no_mx && dns.published(domain).await.is_err() {
        let record = format!("\"{domain}. IN MX 10 {}.\"", config.srs_host());
        findings
            .warn(format!("{domain} takes no mail, so receivers may refuse the panel's; publish {record}"));
    }
}
