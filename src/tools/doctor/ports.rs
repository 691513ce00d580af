//! Checks that the node's ports are free or its own, and that its listeners are no open relay.
#![expect(clippy::disallowed_methods, reason = "it tries the node's ports")]

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::time::Duration;

use holdfast_base::config::{Config, ListenerSection, ListenerTls};
use holdfast_events::maillog::sanitize;
use holdfast_node::{all_listeners, cluster_marker, open_relay};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::Findings;
use crate::testmail::smtp_client::Connection;

/// Time for one conversation with a listener, besides its `greet_pause`.
const TALK_TIMEOUT: Duration = Duration::from_secs(5);
const GREETING_BYTES_MAX: u64 = 512;

/// Checks the ports, and returns the SMTP listeners that the node has open.
///
/// `is_serving` is true if the node answers on its admin port.
pub(super) async fn check(
    config: &Config,
    is_serving: bool,
    findings: &mut Findings,
) -> Vec<ListenerSection> {
    let time_limit = TALK_TIMEOUT + config.smtp.greet_pause.0;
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
    for source in &config.delivery.bind {
        if TcpListener::bind((*source, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
            findings.fail(format!(
                "[delivery] bind: no mail can leave from {source}, which is no address of this machine; give each node its own"
            ));
        }
    }
    findings.else_ok(if is_serving { "the node is running on its ports" } else { "all ports are free" });
    own_listeners
}

/// Checks who may relay, by the settings and by trying `own_listeners`.
pub(super) async fn check_relay(config: &Config, own_listeners: &[ListenerSection], findings: &mut Findings) {
    let time_limit = TALK_TIMEOUT + config.smtp.greet_pause.0;
    open_relay::findings(config).into_iter().for_each(|finding| findings.fail(finding));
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
