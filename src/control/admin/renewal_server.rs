//! The admin port of a node that waits for a new certificate. It serves `pki` requests only.
//!
//! The node has not opened its log, so it knows of no revoked operators. It therefore takes only
//! changes that carry a trusted authority's signature. Their audit records wait in the spool.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::reloadable::Reloadable;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_cluster::PendingHandshakes;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::api::{LINE_BYTES_MAX, Request, ResponseLine};
use crate::operations::audit_recorder::StartupRecorder;
use crate::operations::error::OperationError;
use crate::operations::pki::{PkiHandle, PkiRequest};

/// Connections served at once; a further one displaces the oldest.
const CONNECTIONS_MAX: usize = 64;
/// Time for a handshake, a request and its answer.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves operators until the task is aborted. Open connections then still get their answers.
pub async fn run(
    listener: TcpListener,
    tls: Arc<Reloadable<TlsAcceptor>>,
    pki: PkiHandle,
    audit: StartupRecorder,
    us_persons_only: bool,
) {
    let slots = PendingHandshakes::new(CONNECTIONS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let slot = slots.enter();
        let served = Box::pin(serve(stream, tls.get(), pki.clone(), audit.clone(), us_persons_only));
        tokio::spawn(async move {
            if let Some(Ok(Err(e))) = slot.complete(timeout(CONNECTION_TIMEOUT, served)).await {
                tracing::debug!(error = %e, "an operator's connection ended");
            }
        });
    }
}

async fn serve(
    stream: TcpStream,
    tls: Arc<TlsAcceptor>,
    pki: PkiHandle,
    audit: StartupRecorder,
    us_persons_only: bool,
) -> anyhow::Result<()> {
    let mut stream = tls.accept(stream).await?;
    let operator = stream.get_ref().1.peer_certificates().and_then(|chain| Operator::of(chain.first()?));
    let mut line = String::new();
    BufReader::new((&mut stream).take(LINE_BYTES_MAX as u64)).read_line(&mut line).await?;
    let refused = |why: &str| Err(OperationError::Refused(why.into()));
    let request: Request = serde_json::from_str(&line)?;
    let changes = request.changes();
    let result = match (request, operator) {
        (_, None) => Err(OperationError::NotOperator),
        (Request::Pki(_), Some(operator))
            if operator.role < Role::Read || us_persons_only && !operator.us_person =>
        {
            refused("the certificate lacks the role, or the mark that [admin] us_persons_only requires")
        }
        (Request::Pki(_), Some(operator)) if changes && operator.role < Role::Admin => {
            refused("changing certificates needs the role admin")
        }
        (Request::Pki(request), _) if !changes => pki.ask(request).await,
        (Request::Pki(request), Some(operator)) if !matches!(request, PkiRequest::Retire { .. }) => {
            audit.record(&operator, &request.describe(), Box::pin(pki.ask(request))).await
        }
        // Without an answer, the client asks another node.
        _ if !changes => return Ok(()),
        _ => refused("this node's certificate has expired; run `holdfast pki renew --all`"),
    };
    let item = result.as_ref().ok().map(|state| ResponseLine::Item(json!(state)));
    for line in item.into_iter().chain([ResponseLine::End { error: result.err().map(Into::into) }]) {
        stream.write_all(format!("{}\n", json!(line)).as_bytes()).await?;
    }
    Ok(stream.shutdown().await?)
}
