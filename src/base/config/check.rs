//! Pure. Validates the node file: ranges, formats and contradictions between settings.

use std::collections::BTreeMap;

use holdfast_cluster::Placement;
use holdfast_core::queue::known_ids::ACCEPT_TIMEOUT_MAX_MS;
use holdfast_core::queue::tables::greylist::DELAY_MAX_MS as GREYLIST_DELAY_MAX_MS;
use holdfast_core::smtp::address::{Mailbox, is_domain};

use super::addresses::clash;
use super::block_list::BlockList;
use super::network::Network;
use super::node_file::Config;
use super::sections::{
    ClusterSection, DeliverySection, DnsSection, Dnssec, NodeSection, QueueSection, StorageSection,
    name_server,
};
use super::smtp::{ListenerTls, SmtpSection};
use crate::tls::certificate::parse_key_digest;

/// Longest queue lifetime: ten years.
pub const LIFETIME_MAX_MS: u64 = 3650 * 86_400_000;

/// The warning about a cluster of one node, which is valid as the start of a larger one.
pub const ONE_NODE: &str = "a cluster of one node accepts no mail, because a message must be on two nodes \
                            before its 250. Run three: `holdfast init DIR` puts them on one machine, for a trial";

/// The key of an invalid setting, and the remedy. A contradiction names the first of its keys.
type InvalidSetting = (&'static str, String);

/// Validates all settings and returns the first error.
pub(super) fn check(config: &Config) -> Result<(), InvalidSetting> {
    let Config { node, cluster, smtp, queue, delivery, dns, storage, .. } = config;
    check_node(node)?;
    check_cluster(cluster, node)?;
    check_names(smtp, delivery)?;
    check_smtp(smtp)?;
    check_listeners(smtp)?;
    check_smarthost(config)?;
    check_limits(queue, smtp, delivery)?;
    check_name_servers(dns)?;
    check_delays(smtp)?;
    check_zones(smtp, dns)?;
    config.trace.check()?;
    config.panel.check()?;
    config.fleet.check()?;
    config.acme.check(smtp.tls_cert.is_some(), config.authentication.has_key_file())?;
    let sender = if config.panel.sender.is_empty() { "smtp.postmaster" } else { "panel.sender" };
    config.filter.check(&config.authentication.domain)?;
    config.authentication.check(&[("smtp.hostname", &smtp.hostname), (sender, config.panel_sender())])?;
    check_networks("panel.private_networks", &config.panel.private_networks)?;
    check_networks("panel.proxy_from", &config.panel.proxy_from)?;
    check_storage(storage)
}

fn invalid(key: &'static str, remedy: &str) -> Result<(), InvalidSetting> {
    Err((key, remedy.to_string()))
}

fn check_node(node: &NodeSection) -> Result<(), InvalidSetting> {
    if !(1..=255).contains(&node.id) {
        return invalid("node.id", "must be 1 to 255");
    }
    if node.name.is_empty() || !node.name.bytes().all(|b| b.is_ascii_graphic()) {
        return invalid("node.name", "must be a word without spaces");
    }
    Ok(())
}

fn check_cluster(cluster: &ClusterSection, node: &NodeSection) -> Result<(), InvalidSetting> {
    let mut ids = BTreeMap::new();
    for peer in &cluster.peers {
        if ids.insert(peer.id, peer).is_some() {
            return invalid("cluster.peers", &format!("node {} is listed twice", peer.id));
        }
        if !(1..=255).contains(&peer.id) {
            return invalid("cluster.peers", "an id must be 1 to 255");
        }
    }
    let Some(own) = ids.get(&node.id) else {
        return invalid("cluster.peers", &format!("this node ({}) is missing; list all members", node.id));
    };
    if own.placement != node.placement {
        let what = "differs from this node's own entry in cluster.peers; make them equal";
        return invalid("node.placement", what);
    }
    let placements: Vec<Placement> = cluster.peers.iter().map(|p| p.placement.clone().into()).collect();
    if cluster.peers.len() > 1 && !holdfast_cluster::placement::is_placed(&placements) {
        let what = "all nodes share a power or a network label: no message could ever be acknowledged. Give the \
                    labels that are true of the machines";
        return invalid("cluster.peers", what);
    }
    if cluster.election_min.ms() < 2 * cluster.heartbeat.ms() {
        return invalid("cluster.election_min", "must be at least twice the heartbeat");
    }
    if cluster.election_max <= cluster.election_min {
        return invalid("cluster.election_max", "must be more than election_min");
    }
    Ok(())
}

fn check_names(smtp: &SmtpSection, delivery: &DeliverySection) -> Result<(), InvalidSetting> {
    if !is_domain(&smtp.hostname) {
        return invalid("smtp.hostname", "must be a host name");
    }
    if Mailbox::parse(&smtp.postmaster).is_err() {
        return invalid("smtp.postmaster", "must be an address such as postmaster@example.org");
    }
    if !delivery.helo.is_empty() && !is_domain(&delivery.helo) {
        return invalid("delivery.helo", "must be a host name or an address such as [192.0.2.1]");
    }
    if delivery.client_cert.as_os_str().is_empty() != delivery.client_key.as_os_str().is_empty() {
        return invalid("delivery.client_cert", "client_cert and client_key go together");
    }
    if delivery.public_addresses.iter().any(|address| address.is_unspecified() || address.is_multicast()) {
        return invalid("delivery.public_addresses", "must list the addresses that destinations see");
    }
    Ok(())
}

fn check_smtp(smtp: &SmtpSection) -> Result<(), InvalidSetting> {
    if smtp.listen.is_empty() && smtp.listener.is_empty() {
        return invalid("smtp.listen", "at least one listener is needed");
    }
    let addresses = smtp.listen.iter().chain(smtp.listener.iter().map(|listener| &listener.address));
    if let Some((one, other)) = clash(&addresses.copied().collect::<Vec<_>>()) {
        let what = format!("`{other}` is taken by {one}: each listener has an address of its own");
        let is_own = smtp.listener.iter().any(|listener| listener.address == other);
        return Err((if is_own { "listener.address" } else { "smtp.listen" }, what));
    }
    if smtp.tls_cert.is_some() != smtp.tls_key.is_some() {
        return invalid("smtp.tls_cert", "tls_cert and tls_key go together");
    }
    if !(64 << 10..=1 << 30).contains(&smtp.max_message_bytes.0) {
        return invalid("smtp.max_message_bytes", "must be 64KiB to 1GiB");
    }
    if smtp.receive_memory.0 < 4 << 20 {
        return invalid("smtp.receive_memory", "must be at least 4MiB");
    }
    if !smtp.certificate.is_empty() && smtp.tls_cert.is_none() {
        return invalid("smtp.certificate", "needs tls_cert and tls_key, for clients that look for no name");
    }
    check_networks("smtp.relay_networks", &smtp.relay_networks)?;
    check_networks("smtp.exempt_networks", &smtp.exempt_networks)?;
    check_networks("smtp.tls_networks", &smtp.tls_networks)?;
    if !smtp.tls_networks.is_empty() && smtp.tls_cert.is_none() {
        return invalid("smtp.tls_networks", "needs tls_cert and tls_key");
    }
    Ok(())
}

fn check_smarthost(Config { smtp, authentication, .. }: &Config) -> Result<(), InvalidSetting> {
    for listener in smtp.listener.iter().filter(|listener| listener.customers) {
        let others = [&listener.relay_networks, &listener.xclient_from, &listener.client_keys];
        let remedy = if listener.users.is_some() || others.iter().any(|list| !list.is_empty()) {
            "admits only customers: give users, client_keys, relay_networks and xclient_from another listener"
        } else if listener.tls_cert.is_none() && smtp.tls_cert.is_none() {
            "requires TLS, which needs tls_cert and tls_key"
        } else if !authentication.signs() {
            "needs `domain` and `key_file` in [authentication], because customers' mail is signed"
        } else {
            continue;
        };
        return invalid("listener.customers", remedy);
    }
    Ok(())
}

fn check_listeners(smtp: &SmtpSection) -> Result<(), InvalidSetting> {
    for listener in &smtp.listener {
        check_networks("listener.relay_networks", &listener.relay_networks)?;
        check_networks("listener.proxy_from", &listener.proxy_from)?;
        check_networks("listener.xclient_from", &listener.xclient_from)?;
        let own = listener.tls_cert.is_some();
        if own != listener.tls_key.is_some() {
            return invalid("listener.tls_cert", "tls_cert and tls_key go together");
        }
        if listener.tls != ListenerTls::Opportunistic && !own && smtp.tls_cert.is_none() {
            return invalid("listener.tls", "require and implicit need tls_cert and tls_key");
        }
        let knows_clients = listener.users.is_some() || !listener.client_keys.is_empty();
        if knows_clients && !own && smtp.tls_cert.is_none() {
            return invalid(
                "listener.users",
                "users and client_keys count within TLS alone, which needs tls_cert and tls_key",
            );
        }
        for text in &listener.client_keys {
            parse_key_digest(text).map_err(|why| ("listener.client_keys", why))?;
        }
    }
    Ok(())
}

fn check_limits(
    queue: &QueueSection,
    smtp: &SmtpSection,
    delivery: &DeliverySection,
) -> Result<(), InvalidSetting> {
    if !(1000..=ACCEPT_TIMEOUT_MAX_MS).contains(&queue.accept_timeout.ms()) {
        return invalid("queue.accept_timeout", "must be 1s to 1m");
    }
    if queue.erase_within.ms() < 1000 {
        return invalid("queue.erase_within", "must be at least 1s");
    }
    for (key, value) in [
        ("queue.lifetime", queue.lifetime),
        ("queue.notice_lifetime", queue.notice_lifetime),
        ("delivery.retry_min", delivery.retry_min),
        ("delivery.probe_min", delivery.probe_min),
        ("delivery.connect_timeout", delivery.connect_timeout),
        ("delivery.reply_timeout", delivery.reply_timeout),
        ("smtp.idle_timeout", smtp.idle_timeout),
    ] {
        if value.ms() == 0 {
            return invalid(key, "must not be zero, which is not \"no limit\" here");
        }
    }
    for (key, value) in [("queue.messages_max", queue.messages_max), ("queue.notices_max", queue.notices_max)]
    {
        if value == 0 {
            return invalid(key, "must not be zero, which is not \"no limit\" here");
        }
    }
    if queue.lifetime.ms() > LIFETIME_MAX_MS {
        return invalid("queue.lifetime", "must be at most 3650d");
    }
    if smtp.max_sessions == 0 {
        return invalid("smtp.max_sessions", "must not be zero, which is not \"no limit\" here");
    }
    if smtp.max_sessions_per_client == 0 {
        return invalid(
            "smtp.max_sessions_per_client",
            "must not be zero; for no limit, use max_sessions' value",
        );
    }
    if delivery.max_connections_per_destination == 0 || delivery.max_connections == 0 {
        return invalid("delivery.max_connections", "must not be zero");
    }
    Ok(())
}

/// Finds the contradictions that do not keep an operator's command from using the file.
pub(super) fn check_strictly(config: &Config) -> Result<(), InvalidSetting> {
    check_pauses(&config.delivery)?;
    match config.clashing_addresses() {
        Some((one, other)) => {
            Err(("listen", format!("two settings listen on {one} and {other}; [::] takes IPv4 as well")))
        }
        None => Ok(()),
    }
}

fn check_pauses(delivery: &DeliverySection) -> Result<(), InvalidSetting> {
    for (key, shortest, other, longest) in [
        ("delivery.retry_min", delivery.retry_min, "retry_max", delivery.retry_max),
        ("delivery.probe_min", delivery.probe_min, "probe_max", delivery.probe_max),
    ] {
        if shortest > longest {
            return invalid(
                key,
                &format!("{shortest} is longer than {other} ({longest}); lower it, or raise {other}"),
            );
        }
    }
    Ok(())
}

fn check_name_servers(dns: &DnsSection) -> Result<(), InvalidSetting> {
    if let Some(text) = dns.servers.iter().find(|text| name_server(text).is_none()) {
        return invalid("dns.servers", &format!("`{text}` is not ADDRESS or ADDRESS:PORT"));
    }
    let is_here = |text: &String| name_server(text).is_some_and(|server| server.ip().is_loopback());
    if dns.dnssec == Dnssec::Resolver && (dns.servers.is_empty() || !dns.servers.iter().all(is_here)) {
        let why = "\"resolver\" needs servers, all of them on this machine (127.0.0.1, ::1): what others say can be forged on the way";
        return invalid("dns.dnssec", why);
    }
    Ok(())
}

fn check_delays(smtp: &SmtpSection) -> Result<(), InvalidSetting> {
    if smtp.greet_pause.ms() > 20_000 {
        return invalid("smtp.greet_pause", "must be at most 20s");
    }
    if smtp.stop_delay.ms() > 10_000 {
        return invalid("smtp.stop_delay", "must be at most 10s");
    }
    if smtp.greylist_delay.ms() > GREYLIST_DELAY_MAX_MS {
        return invalid(
            "smtp.greylist_delay",
            "must be at most 4h: senders that come again have a day for it",
        );
    }
    Ok(())
}

fn check_zones(smtp: &SmtpSection, dns: &DnsSection) -> Result<(), InvalidSetting> {
    let is_zone = |zone: &String| is_domain(zone.trim_end_matches('.'));
    for BlockList { zone, name } in smtp.block_lists.iter().map(|it| BlockList::parse(it)) {
        if !is_zone(&zone) {
            let remedy =
                if zone.contains(['=', '*']) { "; leave out Postfix's codes and weights" } else { "" };
            return invalid("smtp.block_lists", &format!("`{zone}` is not a domain{remedy}"));
        }
        if name.is_empty() || !name.bytes().all(|it| it == b' ' || it.is_ascii_graphic()) {
            return invalid("smtp.block_lists", "needs a name in ASCII after `as`, such as Spamhaus ZEN");
        }
    }
    if let Some(zone) = dns.unsigned_zones.iter().find(|zone| !is_zone(zone)) {
        return invalid("dns.unsigned_zones", &format!("`{zone}` is not a domain"));
    }
    Ok(())
}

fn check_storage(storage: &StorageSection) -> Result<(), InvalidSetting> {
    if !(4 << 20..=1 << 30).contains(&storage.segment_bytes.0) {
        return invalid("storage.segment_bytes", "must be 4MiB to 1GiB");
    }
    if !(100..=600_000).contains(&storage.young_horizon.ms()) {
        return invalid("storage.young_horizon", "must be 100ms to 10m");
    }
    if !(1000..=365 * 86_400_000).contains(&storage.scrub_interval.ms()) {
        return invalid("storage.scrub_interval", "must be 1s to 365d");
    }
    Ok(())
}

fn check_networks(key: &'static str, list: &[String]) -> Result<(), InvalidSetting> {
    for text in list {
        if Network::parse(text).is_none() {
            let mistake = match text {
                _ if text.contains("::ffff:") => {
                    "is an IPv4 network in IPv6 form; list only the IPv4 network"
                }
                _ if text.starts_with('[') => "has brackets; write it like ::1/128",
                _ if text.contains(":/") || text.starts_with(['/', '$']) => {
                    "is a table or variable of Postfix; list the networks themselves"
                }
                _ if text.starts_with('!') => {
                    "is an exclusion, which a list cannot have; list the other networks"
                }
                _ => "is not a network such as 10.0.0.0/8, or has bits beyond its mask",
            };
            return Err((key, format!("`{text}` {mistake}")));
        }
    }
    Ok(())
}
