//! The admin port. Requests need an operator's certificate from `[admin] ca`; `/metrics` needs any
//! certificate from that authority that is not revoked.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PendingHandshakes;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::api::{LINE_BYTES_MAX, Request, ResponseLine};
use super::{dispatch, metrics};
use crate::operations::Operations;
use crate::operations::error::OperationError;
use crate::operations::service::Service;
use crate::reloadable::Reloadable;
use crate::tls::operator::{Operator, Role};

/// Connections served at once; further connections wait.
const CONNECTIONS_MAX: usize = 32;
/// Connections that have not shown a certificate yet.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the request line to arrive.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a request and its whole answer.
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(10);

/// Opens the operators' port.
///
/// # Errors
/// If the address cannot be bound.
pub async fn bind(address: std::net::SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address).await.map_err(|e| format!("[admin] listen = {address}: {e}"))
}

/// Serves operators for as long as the node runs.
pub async fn run(
    listener: TcpListener,
    tls: Arc<Reloadable<TlsAcceptor>>,
    operations: Arc<Operations>,
    service: Arc<Service>,
) {
    let (slots, handshakes) =
        (Arc::new(Semaphore::new(CONNECTIONS_MAX)), PendingHandshakes::new(HANDSHAKES_MAX));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (tls, operations, service, slots, handshake) =
            (tls.get(), operations.clone(), service.clone(), slots.clone(), handshakes.enter());
        tokio::spawn(async move {
            let Some(Ok(Ok(stream))) =
                handshake.complete(timeout(HANDSHAKE_TIMEOUT, tls.accept(stream))).await
            else {
                return;
            };
            let Ok(_permit) = slots.acquire().await else { return };
            let served = timeout(CONNECTION_TIMEOUT, serve(stream, operations, service)).await;
            if let Ok(Err(e)) = served {
                tracing::debug!(error = %e, "an operator's connection ended");
            }
        });
    }
}

async fn serve(
    stream: TlsStream<TcpStream>,
    operations: Arc<Operations>,
    service: Arc<Service>,
) -> anyhow::Result<()> {
    let operator = stream.get_ref().1.peer_certificates().and_then(|chain| Operator::of(chain.first()?));
    let (reader, mut writer) = tokio::io::split(stream);
    let mut line = String::new();
    let mut reader = BufReader::new(reader.take(LINE_BYTES_MAX as u64));
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await??;
    if line.starts_with("GET ") {
        // Skip the HTTP headers.
        let mut rest = String::new();
        while reader.read_line(&mut rest).await? > 2 {
            rest.clear();
        }
        writer.write_all(metrics_response(&operations, operator.as_ref(), &line).as_bytes()).await?;
        writer.shutdown().await?;
        return Ok(());
    }
    let (sender, mut items) = mpsc::channel::<Value>(256);
    let answer = async {
        let result = match (&operator, serde_json::from_str::<Request>(&line)) {
            (None, _) => Err(OperationError::Refused("the certificate is not an operator's".into())),
            (Some(operator), Ok(request)) => {
                Box::pin(dispatch::answer(&operations, &service, operator, request, &sender)).await
            }
            (_, Err(e)) => Err(OperationError::Invalid(format!("not a request: {e}"))),
        };
        drop(sender);
        result
    };
    let write = async {
        let all = async {
            while let Some(item) = items.recv().await {
                let mut line = serde_json::to_vec(&ResponseLine::Item(item))?;
                line.push(b'\n');
                writer.write_all(&line).await?;
            }
            anyhow::Ok(())
        };
        let written = all.await;
        // Closing the channel cancels an operation that is still sending.
        items.close();
        written
    };
    let (result, written) = tokio::join!(answer, write);
    written?;
    let mut end = serde_json::to_vec(&ResponseLine::End { error: result.err().map(Into::into) })?;
    end.push(b'\n');
    writer.write_all(&end).await?;
    writer.shutdown().await?;
    Ok(())
}

/// Returns the HTTP response to `request`, which only a revoked operator is refused.
fn metrics_response(operations: &Operations, operator: Option<&Operator>, request: &str) -> String {
    match operator.map(|operator| operations.authorize(operator, Role::Read)) {
        Some(Err(why)) => format!("HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n{why}\n"),
        _ => metrics::answer(request, || dispatch::metrics_text(operations)),
    }
}
