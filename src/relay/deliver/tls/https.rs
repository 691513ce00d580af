//! Makes one HTTPS request, with WebPKI verification and without following redirects.
#![expect(clippy::disallowed_methods, reason = "this is an edge, for policies and reports")]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use holdfast_core::queue::tables::routes::TlsMin;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::client::{CertificateCheck, ClientTls};
use crate::deliver::host::guard::Guard;
use crate::dns::Dns;

/// For one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Addresses of a host that are tried.
const ADDRESSES_MAX: usize = 4;

/// Asks a host. The answer, of up to so many octets, or without any if that is 0; the caller bounds
/// the time that it takes.
///
/// # Errors
/// Why there is none.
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
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let ask = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        if answer_bytes_max == 0 {
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let body = Limited::new(body, answer_bytes_max).collect().await;
        let body = body.map_err(|e| anyhow::anyhow!("{e}"))?.to_bytes();
        Ok(Response::from_parts(head, body))
    };
    let mut ask = std::pin::pin!(ask);
    tokio::select! {
        answer = &mut ask => answer,
        // What came before the connection ended may be all of it: many hosts end TLS without saying
        // so.
        ended = connection => {
            let answer = ask.await;
            answer.or_else(|why| ended.map_err(anyhow::Error::from).and(Err(why)))
        }
    }
}
