//! The admin port. Requests need an operator's certificate from `[admin] ca`; `/metrics` needs any
//! certificate from that authority that is not revoked. A member may also ask for `peer_view`,
//! `route_survey` and the state of the fleet's link.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::http::responder::{Response, respond};
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_base::tls::certificate::names;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_cluster::{PendingHandshakes, node_name};
use holdfast_relay::receive::not_accepting::NotAccepting;
use holdfast_tenancy::{View, domain_status};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::api::{DomainKeyRequest, FleetRequest, LINE_BYTES_MAX, Request, ResponseLine};
use super::items::send;
use super::{backup, dispatch, metrics};
use crate::customers::Service;
use crate::operations::Operations;
use crate::operations::error::OperationError;
use crate::operations::node_status::NodeStatus;

/// Connections served at once; further connections wait.
const CONNECTIONS_MAX: usize = 32 + 2 * crate::operations::log_stores::link::STORES_MAX;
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
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let handshakes = PendingHandshakes::new(HANDSHAKES_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let tls = tls.get();
        let operations = operations.clone();
        let service = service.clone();
        let slots = slots.clone();
        let handshake = handshakes.enter();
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
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first().cloned());
    let operator = certificate.as_ref().and_then(Operator::of);
    let is_member = || {
        let names = certificate.as_ref().map(names).unwrap_or_default();
        operations.cluster.members().keys().any(|id| names.contains(&node_name(*id)))
    };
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
    let request = serde_json::from_str::<Request>(&line);
    // A store's own copy is no look.
    let person = operator.as_ref().filter(|it| it.role != Role::Logs);
    let mut watcher =
        person.zip(request.as_ref().ok()).map(|(it, request)| operations.watch(it, &request.name()));
    let answer = async {
        let result = match (&operator, request) {
            (None, Ok(Request::PeerView(_))) if is_member() => {
                send(&sender, operations.peer_view().await).await
            }
            (None, Ok(Request::RouteSurvey(_))) if is_member() => {
                send(&sender, Box::pin(operations.survey_routes()).await).await
            }
            (None, Ok(Request::DkimShow(_))) if is_member() => {
                match Box::pin(operations.service_keys()).await {
                    Ok(keys) => send(&sender, keys).await,
                    Err(error) => Err(error),
                }
            }
            (None, Ok(Request::DomainKey(DomainKeyRequest::Show(_)))) if is_member() => {
                let send_all = async {
                    for keys in operations.domain_keys(None).await? {
                        send(&sender, keys).await?;
                    }
                    Ok(())
                };
                Box::pin(send_all).await
            }
            (None, Ok(Request::Fleet(FleetRequest::Links(_)))) if is_member() => {
                match Box::pin(operations.fleet_links()).await {
                    Ok(links) => send(&sender, links).await,
                    Err(error) => Err(error),
                }
            }
            (None, _) => Err(OperationError::NotOperator),
            (Some(operator), Ok(request)) => {
                Box::pin(dispatch::answer(&operations, &service, operator, request, &sender)).await
            }
            (_, Err(e)) => Err(OperationError::NotARequest(e.to_string())),
        };
        drop(sender);
        result
    };
    let write = async {
        let all = async {
            let mut is_first = true;
            while let Some(item) = items.recv().await {
                // A revocation ends a long answer. The first item may tell of the operator's own.
                if let Some(operator) = operator.as_ref().filter(|_| !std::mem::take(&mut is_first))
                    && let Err(refusal) = operations.authorize(operator, Role::Monitor)
                {
                    return Ok(Err(refusal));
                }
                let line = serde_json::to_string(&ResponseLine::Item(item))? + "\n";
                watcher.iter_mut().for_each(|it| it.read(&line));
                writer.write_all(line.as_bytes()).await?;
            }
            anyhow::Ok(Ok(()))
        };
        let written = all.await;
        // Closing the channel cancels an operation that is still sending.
        items.close();
        written
    };
    let (result, written) = tokio::join!(answer, write);
    let result = written?.and(result);
    let mut end = serde_json::to_vec(&ResponseLine::End { error: result.err().map(Into::into) })?;
    end.push(b'\n');
    writer.write_all(&end).await?;
    writer.shutdown().await?;
    Ok(())
}

/// Returns the HTTP response to `request`, which only a revoked operator is refused.
fn metrics_response(operations: &Operations, operator: Option<&Operator>, request: &str) -> String {
    match operator.map(|operator| operations.authorize(operator, Role::Monitor)) {
        Some(Err(why)) => respond(request, |_| Response::line("403 Forbidden", why)),
        _ => metrics::answer(request, || {
            let all = sample(operations).text()
                + &backup::gauge(operations)
                + &metrics::customers::text(operations)
                + &metrics::delays::text(operations)
                + &metrics::fleet::text(operations)
                + &operations.delivery.counters().text();
            if operator.map_or(operations.admits_us_persons_only(), |it| it.role < Role::Read) {
                return metrics::without_domains(&all);
            }
            operator.into_iter().for_each(|it| operations.watch(it, "metrics").read(&all));
            all
        }),
    }
}

/// Reads the values of this node's gauges.
fn sample(operations: &Operations) -> metrics::Sample {
    let Operations { cluster, delivery, readiness, .. } = operations;
    let node = cluster.own_report();
    let config = delivery.config();
    let members = cluster.members();
    let (totals, oldest_ms) = operations.queue_size();
    let (pauses, feature_level) = {
        let queue = lock(&operations.queue);
        (queue.pauses().running().len(), queue.level())
    };
    let alarms = domain_status::alarms(&View::new(&lock(&operations.queue), clock::wall()));
    let leads = node.role == "leader";
    let matched = cluster.matched();
    let peers = members.keys().filter(|id| leads && **id != node.id);
    metrics::Sample {
        jobs: operations.background.states(),
        failing: operations.handles.health.cluster_view().blamed,
        commit: operations.commit,
        // Full session slots concern load balancers; they are no outage.
        is_accepting: readiness.why_not().is_none_or(|why| why == NotAccepting::TooManySessions),
        status: NodeStatus::of(&node).unwrap_or_default(),
        totals,
        oldest_ms,
        routes_down: delivery.routes_down(),
        alarms,
        domains: if leads { delivery.shape(metrics::DOMAINS_MAX).domains } else { Vec::new() },
        matched: peers.map(|id| (*id, matched.get(id).copied().unwrap_or(0))).collect(),
        members: members.len(),
        pauses,
        feature_level,
        sessions_max: readiness.sessions.max(),
        reserve_bytes: operations.facts.get().reserve_bytes,
        lifetime_ms: config.settings.lifetimes.mail,
        messages_max: config.settings.messages_max,
        node,
    }
}
