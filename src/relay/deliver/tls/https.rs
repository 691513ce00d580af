//! Makes one HTTPS request, with WebPKI verification and without following redirects.
#![expect(clippy::disallowed_methods, reason = "this is an edge, for policies and reports")]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use holdfast_core::queue::tables::routes::TlsMin;
use http_body_util::Full;
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::client::{CertificateCheck, ClientTls};
use crate::deliver::host::guard::Guard;
use crate::dns::Dns;
use crate::http::client::exchange;

/// For one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Addresses of a host that are tried.
const ADDRESSES_MAX: usize = 4;

/// Connects to `host`, and makes the request as [`exchange`] does.
///
/// # Errors
/// If no address can be reached, TLS fails, or the exchange does.
pub(crate) async fn ask(
    (host, port): (&str, u16),
    mut request: Request<Full<Bytes>>,
    answer_bytes_max: usize,
    dns: &Dns,
    tls: &ClientTls,
    guard: Option<&Guard>,
) -> anyhow::Result<Response<Bytes>> {
    // A port that is not the usual one belongs to it (RFC 9110 §7.2).
    let authority = if port == 443 { host.into() } else { format!("{host}:{port}") };
    request.headers_mut().insert(HOST, HeaderValue::from_str(&authority)?);
    let agent = HeaderValue::from_static(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(USER_AGENT, agent);
    let addresses = dns.published(host).await.map_err(|why| anyhow::anyhow!("host {host}: {why}"))?;
    let mut stream = Err(anyhow::anyhow!("host {host} has no address"));
    for address in addresses.into_iter().take(ADDRESSES_MAX) {
        if let Some(Err(blocked)) = guard.map(|guard| guard.check_address(address)) {
            stream = Err(blocked.into());
            continue;
        }
        let address = SocketAddr::new(address, port);
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(connected)) => {
                stream = Ok(connected);
                break;
            }
            Ok(Err(e)) => stream = Err(anyhow::anyhow!("connect to {address}: {e}")),
            Err(_) => stream = Err(anyhow::anyhow!("connect to {address}: timed out")),
        }
    }
    let config = tls.config(&CertificateCheck::WebPki(host.into()), TlsMin::default())?;
    let name = ServerName::try_from(host.to_owned())?;
    let stream = TlsConnector::from(config).connect(name, stream?).await.context("TLS handshake")?;
    exchange(stream, request, answer_bytes_max).await
}
