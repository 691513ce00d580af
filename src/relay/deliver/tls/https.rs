//! Makes one HTTPS request, with WebPKI verification and without following redirects.
#![expect(clippy::disallowed_methods, reason = "this is an edge, for policies and reports")]

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use holdfast_base::dns::Dns;
use holdfast_base::http::client::exchange;
use holdfast_core::queue::tables::routes::TlsMin;
use http_body_util::Full;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use rustls::pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::client::{CertificateCheck, ClientTls};
use crate::deliver::host::guard::Guard;
use crate::deliver::host::own_addresses;

/// For one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Addresses of a host that are tried, for each IP version.
const ADDRESSES_MAX: usize = 4;

/// Connects to `host`, and makes the request as [`exchange`] does.
///
/// # Errors
/// If no address can be reached, TLS fails, or the exchange does.
pub(crate) async fn ask(
    (host, port): (&str, u16),
    request: Request<Full<Bytes>>,
    answer_bytes_max: usize,
    dns: &Dns,
    tls: &ClientTls,
    guard: Option<&Guard>,
) -> anyhow::Result<Response<Bytes>> {
    let addresses = addresses_of(host, dns, guard).await?;
    ask_over(connect(&addresses, port, &[]).await?, (host, port), request, answer_bytes_max, tls).await
}

/// Returns the first addresses of `host` that `guard` allows.
///
/// # Errors
/// If there is none.
pub async fn addresses_of(host: &str, dns: &Dns, guard: Option<&Guard>) -> anyhow::Result<Vec<IpAddr>> {
    let all = match host.parse().ok().filter(|_| guard.is_some()) {
        Some(address) => vec![address],
        None => dns.published(host).await.map_err(|why| anyhow::anyhow!("host {host}: {why}"))?,
    };
    let check = |address: IpAddr| guard.map_or(Ok(()), |guard| own_addresses::check_address(guard, address));
    let mut allowed = Vec::new();
    for is_ipv6 in [true, false] {
        let of_family = all.iter().filter(|it| it.is_ipv6() == is_ipv6 && check(**it).is_ok());
        allowed.extend(of_family.take(ADDRESSES_MAX));
    }
    allowed.sort_by_key(|address| all.iter().position(|it| it == address));
    if allowed.is_empty() {
        check(*all.first().with_context(|| format!("host {host} has no address"))?)?;
    }
    Ok(allowed)
}

/// Connects to the first of `addresses` that answers, from the address of its IP version in `bind`, if any.
///
/// # Errors
/// The last failure, if none does.
pub async fn connect(addresses: &[IpAddr], port: u16, bind: &[IpAddr]) -> anyhow::Result<TcpStream> {
    let mut failure = anyhow::anyhow!("the host has no address");
    for address in addresses.iter().map(|address| SocketAddr::new(*address, port)) {
        let connecting = async {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if let Some(source) = bind.iter().find(|source| source.is_ipv4() == address.is_ipv4()) {
                socket.bind(SocketAddr::new(*source, 0))?;
            }
            socket.set_nodelay(true)?;
            socket.connect(address).await
        };
        failure = match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(e)) => anyhow::anyhow!("connect to {address}: {e}"),
            Err(_) => anyhow::anyhow!("connect to {address}: timed out"),
        };
    }
    Err(failure)
}

/// Makes the request over a connection to `host`.
///
/// # Errors
/// If TLS fails, or the exchange does.
pub async fn ask_over(
    stream: TcpStream,
    (host, port): (&str, u16),
    mut request: Request<Full<Bytes>>,
    answer_bytes_max: usize,
    tls: &ClientTls,
) -> anyhow::Result<Response<Bytes>> {
    // A port that is not the usual one belongs to it (RFC 9110 §7.2).
    let authority = if port == 443 { host.into() } else { format!("{host}:{port}") };
    request.headers_mut().insert(HOST, HeaderValue::from_str(&authority)?);
    let agent = HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(USER_AGENT, agent);
    let config = tls.config(&CertificateCheck::WebPki(host.into()), TlsMin::default())?;
    let name = ServerName::try_from(host.to_owned())?;
    let stream = TlsConnector::from(config).connect(name, stream).await.context("TLS handshake")?;
    exchange(stream, request, answer_bytes_max).await
}
