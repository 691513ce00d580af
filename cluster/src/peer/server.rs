//! Accepts and authenticates peer connections, and runs their append and request loops.

use std::sync::{Arc, Once};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use holdfast_storage::Entry;
use holdfast_storage::codec::Vote;
use openraft::raft::{AppendEntriesRequest, AppendError};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::access;
use super::client::FrameReader;
use super::forwarded::KeptBodies;
use super::frame::{
    self, AppendAnswer, AppendHead, BadFrame, Frame, GREETING, HAS_DIGEST, Hello, OMITS_BODIES, OmittedBody,
    PROTOCOL, PeerRequest, PeerResponse, Purpose,
};
use super::handlers::{access_of, respond};
use super::isolation::PeerStream;
use super::outbox::Outbox;
use super::pending_handshakes::{HandshakeSlot, PendingHandshakes};
use super::room::has_room;
use super::tls::is_node;
use crate::cluster::Cluster;
use crate::history::comparison::{Admitted, Greeting};
use crate::history::lineage::Digest;
use crate::limits::{
    APPENDS_IN_FLIGHT_MAX, CONNECT_TIMEOUT, REQUEST_TIMEOUT, REQUESTS_IN_FLIGHT_MAX, TCP_USER_TIMEOUT,
};
use crate::net::{Listener, Stream};
use crate::raft::codec::entry_from_stored;
use crate::raft::types::{TypeConfig, log_id, position, raft_vote, stored_vote};
use crate::sync::lock;
use crate::{clock, early_election};

/// Limit on authenticated connections. Each peer has a handful.
const CONNECTIONS_MAX: usize = 256;
/// Limit on unauthenticated connections.
const HANDSHAKES_MAX: usize = 256;

/// Accepts peer connections until the node stops. Requests are read, and proposals answered, on the
/// runtime `forwarded`.
pub(crate) async fn serve(listener: Listener, cluster: Cluster, forwarded: Handle) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let handshakes = PendingHandshakes::new(HANDSHAKES_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let cluster = cluster.clone();
                let slots = slots.clone();
                let forwarded = forwarded.clone();
                let handshake = handshakes.enter();
                tokio::spawn(async move {
                    if let Err(why) = serve_connection(stream, handshake, slots, cluster, forwarded).await {
                        tracing::debug!(%from, why, "peer connection ended");
                    }
                });
            }
            Err(e) => {
                tracing::warn!(error = %e, "accepting a peer");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve_connection(
    stream: Stream,
    handshake: HandshakeSlot,
    slots: Arc<Semaphore>,
    cluster: Cluster,
    forwarded: Handle,
) -> Result<(), String> {
    let local = cluster.inner.local.clone();
    let open = async {
        stream.set_nodelay().map_err(|e| e.to_string())?;
        stream.set_user_timeout(TCP_USER_TIMEOUT).map_err(|e| e.to_string())?;
        let acceptor = TlsAcceptor::from(local.tls.server());
        let stream = acceptor.accept(local.inbound.wrap(stream)).await.map_err(|e| format!("TLS: {e}"))?;
        let certificates = stream.get_ref().1.peer_certificates().map(|c| c.to_vec());
        let (reader, writer) = tokio::io::split(stream);
        let mut reader = FrameReader::new(reader);
        let hello: Hello = reader.next().await?.head("hello").map_err(|e| e.to_string())?;
        Ok::<_, String>((reader, writer, hello, certificates))
    };
    let opened = handshake
        .complete(timeout(CONNECT_TIMEOUT, open))
        .await
        .ok_or("others came, and it had said nothing")?;
    let (reader, writer, hello, certificates) = opened.map_err(|_| "no hello in time")??;
    if hello.protocol != PROTOCOL {
        return Err(format!("node {} speaks protocol {}", hello.from, hello.protocol));
    }
    if hello.cluster != local.cluster || hello.to != local.id {
        static WARNED: Once = Once::new();
        let Hello { cluster, from, to, .. } = hello;
        let why = format!("node {from} of cluster {cluster} looks for node {to}");
        // The peer tries again several times a second.
        WARNED.call_once(|| {
            let id = local.id;
            let own = &local.cluster;
            tracing::warn!("{why}, but this is node {id} of cluster {own}; compare [cluster] id and peers");
        });
        return Err(why);
    }
    if !is_node(certificates.as_deref(), hello.from) {
        return Err(format!("the certificate is not that of node {}", hello.from));
    }
    let slots = timeout(CONNECT_TIMEOUT, slots.acquire()).await.map_err(|_| "no room in time")?;
    let _permit = slots.map_err(|e| e.to_string())?;
    match hello.purpose {
        Purpose::Append => serve_appends(reader, writer, cluster, hello.from).await,
        Purpose::Request => {
            let requests = serve_requests(reader, writer, cluster, hello.from, Handle::current());
            forwarded.spawn(requests).await.map_err(|e| e.to_string())?
        }
    }
}

type Reader = FrameReader<tokio::io::ReadHalf<TlsStream<PeerStream>>>;
type Writer = tokio::io::WriteHalf<TlsStream<PeerStream>>;

/// An append as it was read.
struct Append {
    head: AppendHead,
    omitted: Vec<OmittedBody>,
    digest: Option<Digest>,
    entries: Vec<Entry>,
}

fn parse_append(frame: Frame) -> Result<Append, BadFrame> {
    let (head, omitted, digest) = match frame.id {
        HAS_DIGEST => frame.head("append").map(|(head, omitted, digest)| (head, omitted, Some(digest)))?,
        OMITS_BODIES => frame.head("append").map(|(head, omitted)| (head, omitted, None))?,
        _ => (frame.head("append")?, Vec::new(), None),
    };
    let entries = frame::entries(&head, frame.raw)?;
    Ok(Append { head, omitted, digest, entries })
}

fn raft_request(append: Append, kept: &KeptBodies) -> Result<AppendEntriesRequest<TypeConfig>, String> {
    let Append { head, omitted, entries, .. } = append;
    let entries: Result<Vec<_>, _> = entries.into_iter().map(entry_from_stored).collect();
    let mut entries = entries.map_err(|e| e.to_string())?;
    kept.restore(&mut entries, &omitted)?;
    Ok(AppendEntriesRequest {
        vote: raft_vote(&head.vote),
        prev_log_id: head.previous.map(log_id),
        entries,
        leader_commit: head.commit.map(log_id),
    })
}

/// Compares histories with the leader `from`. Returns the verdict, and its first append.
async fn admit(
    reader: &mut Reader,
    writer: &mut Writer,
    cluster: &Cluster,
    from: u64,
) -> Result<(Admitted, Frame), String> {
    let first = reader.next().await?;
    if first.id != GREETING {
        let vote = parse_append(first.clone()).map_err(|e| e.to_string())?.head.vote;
        check_access(cluster, from, vote)?;
        return Ok((cluster.admit_leader_without_marks(vote)?, first));
    }
    let greeting: Greeting = first.head("greeting").map_err(|e| e.to_string())?;
    check_access(cluster, from, greeting.vote)?;
    let own = cluster.inner.local.history().committed();
    let mut out = Outbox::default();
    out.put(GREETING, &own, Vec::new());
    out.send(writer, REQUEST_TIMEOUT).await?;
    let lacking = timeout(REQUEST_TIMEOUT, reader.next()).await.map_err(|_| "no history in time")??;
    let admitted =
        cluster.admit_leader(greeting, own, lacking.head("lineage").map_err(|e| e.to_string())?)?;
    Ok((admitted, reader.next().await?))
}

fn check_access(cluster: &Cluster, from: u64, vote: Vote) -> Result<(), String> {
    if access_of(cluster, from, Some(vote.term)).may_lead() {
        Ok(())
    } else {
        Err(access::not_a_member(from))
    }
}

/// Feeds a stream of appends to Raft and answers each when it is durable here.
async fn serve_appends(
    mut reader: Reader,
    mut writer: Writer,
    cluster: Cluster,
    from: u64,
) -> Result<(), String> {
    let raft = cluster.inner.raft.get().cloned().ok_or("this node is not part of the cluster yet")?;
    let (admitted, first) = Box::pin(admit(&mut reader, &mut writer, &cluster, from)).await?;
    let (feed, fed) = mpsc::channel(APPENDS_IN_FLIGHT_MAX);
    let receiver = cluster.clone();
    let read = async move {
        let mut frame = first;
        loop {
            let append = parse_append(frame).map_err(|e| e.to_string())?;
            check_access(&receiver, from, append.head.vote)?;
            receiver.admit_append(&admitted, &append.head, append.digest, &append.entries)?;
            let request = raft_request(append, &receiver.inner.local.kept_bodies)?;
            if let Some(commit) = &request.leader_commit {
                lock(&receiver.inner.local.elections).committed(position(commit).term);
            }
            // A failed write stops the node, so the check comes before Raft. Heartbeats use another
            // stream.
            if !request.entries.is_empty() && !has_room(&receiver.inner, &request) {
                return Err("no room for these entries".into());
            }
            if feed.send(request).await.is_err() {
                return Ok(()); // Raft ended the stream
            }
            frame = reader.next().await.inspect_err(|_| {
                tokio::spawn(early_election::after_disconnect(receiver.clone(), from));
            })?;
        }
    };
    let input = futures_util::stream::unfold(fed, |mut fed| async move { Some((fed.recv().await?, fed)) });
    let answer = async move {
        let mut out = Outbox::default();
        let mut answers = std::pin::pin!(raft.stream_append(input).peekable());
        while let Some(answer) = answers.next().await {
            let answer = match answer.map_err(|e| e.to_string())? {
                Ok(at) => {
                    cluster.inner.local.contact().heard_from_leader(clock::now());
                    AppendAnswer::Durable(at.as_ref().map(position))
                }
                Err(AppendError::Conflict { log_id: at, hint: _ }) => AppendAnswer::Conflict(position(&at)),
                Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(stored_vote(&vote)),
            };
            out.put(OMITS_BODIES, &answer, Vec::new());
            // One sync completes several appends, whose answers share a write.
            if answers.as_mut().peek().now_or_never().flatten().is_none_or(Result::is_err) {
                out.send(&mut writer, REQUEST_TIMEOUT).await?;
            }
        }
        Ok(())
    };
    tokio::select! { result = read => result, result = answer => result }
}

/// Answers requests, many at a time. All but proposals run on the runtime `consensus`.
async fn serve_requests(
    mut reader: Reader,
    mut writer: Writer,
    cluster: Cluster,
    from: u64,
    consensus: Handle,
) -> Result<(), String> {
    let (responses, mut answers) = mpsc::channel::<(u64, PeerResponse, Bytes)>(REQUESTS_IN_FLIGHT_MAX);
    let slots = Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT_MAX));
    let own = Handle::current();
    let read = async {
        loop {
            let frame = reader.next().await?;
            let permit = slots.clone().acquire_owned().await.map_err(|e| e.to_string())?;
            let cluster = cluster.clone();
            let responses = responses.clone();
            let request: PeerRequest = match frame.head("request") {
                Ok(request) => request,
                // A newer version may send requests unknown to this one.
                Err(e) => {
                    drop(responses.send((frame.id, PeerResponse::Failed(e.to_string()), Bytes::new())).await);
                    continue;
                }
            };
            let runtime = if matches!(request, PeerRequest::Propose { .. }) { &own } else { &consensus };
            runtime.spawn(async move {
                let (answer, raw) = respond(&cluster, request, frame.raw, from).await;
                drop(responses.send((frame.id, answer, raw)).await);
                drop(permit);
            });
        }
    };
    let write = async {
        let mut out = Outbox::default();
        while let Some((id, answer, raw)) = answers.recv().await {
            out.put(id, &answer, vec![raw]);
            while out.bytes() < (1 << 20)
                && let Ok((id, answer, raw)) = answers.try_recv()
            {
                out.put(id, &answer, vec![raw]);
            }
            out.send(&mut writer, REQUEST_TIMEOUT).await?;
        }
        Ok(())
    };
    tokio::select! { result = read => result, result = write => result }
}
