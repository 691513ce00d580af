//! Checks that the node's ports are free or its own, and that its listeners are no open relay.
#![expect(clippy::disallowed_methods, reason = "it tries the node's ports")]

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use holdfast_base::config::network::Network;
use holdfast_base::config::{Config, ListenerSection, ListenerTls};
use holdfast_events::maillog::sanitize;
use holdfast_node::{all_listeners, cluster_marker};
use holdfast_relay::deliver::host::guard::Guard;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::Findings;
use crate::testmail::smtp_client::Connection;

/// Time for one conversation with a listener, besides its `greet_pause`.
const TALK_TIMEOUT: Duration = Duration::from_secs(5);
const GREETING_BYTES_MAX: u64 = 512;
/// Prefix lengths below which a public network is larger than one organisation's.
const OWN_PREFIX_MIN_V4: u32 = 16;
const OWN_PREFIX_MIN_V6: u32 = 32;

/// `is_serving` is true if the node answers on its admin port.
pub(super) async fn check(config: &Config, is_serving: bool, findings: &mut Findings) {
    let time_limit = TALK_TIMEOUT + config.smtp.greet_pause.0;
    findings.about("ports");
    let mut own_listeners = Vec::new();
    for listener in all_listeners(config) {
        let address = listener.address;
        if is_free(address, findings) {
            continue;
        }
        match timeout(time_limit, greeting(address)).await.ok().flatten() {
            Some(line) if line.starts_with("220") && !line.contains(&cluster_marker(config)) => findings.fail(format!(
                "another mail server listens on {address} (\"{line}\"); stop and disable it, or choose another address"
            )),
            _ if is_serving => own_listeners.push(listener),
            _ => findings.fail(format!("{address} is in use; `ss -ltnp` names the program")),
        }
    }
    // A starting node opens its ports for peers, health checks and ACME long before the others.
    let early = [Some(config.cluster.listen), config.smtp.health, config.acme_address()]
        .map(|address| (address, true));
    let late =
        [Some(config.admin.listen), config.panel.listen, config.fleet.listen].map(|address| (address, false));
    for (address, is_early) in early.into_iter().chain(late) {
        match address.filter(|address| !is_free(*address, findings) && !is_serving) {
            Some(address) if is_early => findings
                .warn(format!("{address} is in use, by another program or by this node while it starts")),
            Some(address) => findings.fail(format!(
                "{address} is in use, but this node does not answer; `ss -ltnp` names the program"
            )),
            None => {}
        }
    }
    findings.else_ok(if is_serving { "the node is running on its ports" } else { "all ports are free" });

    findings.about("relay");
    all_listeners(config).for_each(|listener| check_networks(&listener, findings));
    for listener in
        own_listeners.iter().filter(|it| it.tls != ListenerTls::Implicit && it.proxy_from.is_empty())
    {
        let address = reachable(listener.address);
        if timeout(time_limit, relays(address)).await.ok().flatten() == Some(true)
            && !address.ip().is_loopback()
        {
            findings.warn(format!(
                "{} relays for this machine's own address; if a proxy or NAT here hides clients, it relays for everybody",
                listener.address
            ));
        }
    }
    findings.else_ok("no listener relays for strangers");
}

/// Tries to listen on `address`. Reports every obstacle but another listener, for which it is false.
fn is_free(address: SocketAddr, findings: &mut Findings) -> bool {
    match TcpListener::bind(address).map_err(|error| (error.kind(), error)) {
        Ok(_) => {}
        Err((ErrorKind::AddrInUse, _)) => return false,
        Err((ErrorKind::PermissionDenied, _)) if std::net::TcpStream::connect_timeout(&reachable(address), TALK_TIMEOUT).is_ok() => return false,
        Err((ErrorKind::PermissionDenied, _)) => findings.warn(format!(
            "this user may not listen on {address}; the node needs CAP_NET_BIND_SERVICE, which the package's unit grants"
        )),
        Err((_, error)) => findings.fail(format!("cannot listen on {address}: {error}; is it an address of this machine?")),
    }
    true
}

/// Returns an address at which this machine reaches a listener.
fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => listen,
    }
}

async fn greeting(listen: SocketAddr) -> Option<String> {
    let stream = TcpStream::connect(reachable(listen)).await.ok()?;
    let mut line = String::new();
    BufReader::new(stream.take(GREETING_BYTES_MAX)).read_line(&mut line).await.ok()?;
    Some(sanitize(line.trim_end()))
}

/// Offers a recipient that no route can have. Sends no message.
async fn relays(address: SocketAddr) -> Option<bool> {
    let mut connection = Connection::open(&address.to_string(), true).await.ok()?;
    connection.command("MAIL FROM:<>").await.ok()?;
    let code = connection.command("RCPT TO:<relay-test@doctor.invalid>").await.ok()?.code;
    drop(connection.command("QUIT").await);
    Some(code == 250)
}

/// Fails networks that give large parts of the internet the right to relay, or to claim it.
fn check_networks(listener: &ListenerSection, findings: &mut Findings) {
    let claims = [("xclient_from", &listener.xclient_from), ("proxy_from", &listener.proxy_from)];
    let claims = claims.into_iter().filter(|_| !listener.relay_networks.is_empty());
    for (setting, networks) in [("relay_networks", &listener.relay_networks)].into_iter().chain(claims) {
        for network in networks.iter().filter(|text| Network::parse(text).is_some_and(is_wide_and_public)) {
            findings.fail(format!(
                "{} is an open relay: {setting} has {network}; list only your own networks",
                listener.address
            ));
        }
    }
}

fn is_wide_and_public(network: Network) -> bool {
    let (first, length) = network.prefix();
    // The shortest private prefixes are 10.0.0.0/8 and fc00::/7.
    let (private_min, own_min) =
        if first.is_ipv4() { (8, OWN_PREFIX_MIN_V4) } else { (7, OWN_PREFIX_MIN_V6) };
    length < private_min || length < own_min && Guard::default().check_address(first).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_public_networks_make_an_open_relay() {
        let is_open = |text| is_wide_and_public(Network::parse(text).unwrap());
        assert!(
            ["0.0.0.0/0", "::/0", "128.0.0.0/1", "52.0.0.0/10", "2000::/3", "2a00::/12"]
                .into_iter()
                .all(is_open)
        );
        assert!(
            !["10.0.0.0/8", "127.0.0.0/8", "172.16.0.0/12", "fc00::/7", "52.1.2.0/24", "2a00:1::/32"]
                .into_iter()
                .any(is_open)
        );
    }
}
