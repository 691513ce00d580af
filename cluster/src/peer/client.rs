//! Sends requests to a peer: one connection, many requests in flight, answers in any order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::select_ok;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::forwarded::{Forwarders, KeptBodies};
use super::frame::{self, Frame, Hello, PROTOCOL, PeerRequest, PeerResponse, Purpose};
use super::isolation::{Isolation, PeerStream};
use super::outbox::Outbox;
use super::tls::{PeerTls, node_name};
use crate::election_backoff::ElectionBackoff;
use crate::history::lineage::History;
use crate::history::sightings::Sightings;
use crate::limits::{
    CONNECT_TIMEOUT, FILE_ADDRESS_DELAY, REQUEST_TIMEOUT, REQUESTS_IN_FLIGHT_MAX, TCP_USER_TIMEOUT,
};
use crate::quorum_contact::QuorumContact;
use crate::snapshot::transfer::OutgoingSnapshots;
use crate::sync::lock;
use crate::{clock, net};

/// Who speaks, and how it proves it.
pub(crate) struct LocalNode {
    pub(crate) cluster: String,
    pub(crate) id: u64,
    pub(crate) tls: PeerTls,
    /// Snapshots that this node sends.
    pub(crate) outgoing_snapshots: Arc<OutgoingSnapshots>,
    /// What was heard of other members.
    pub(crate) contact: Mutex<QuorumContact>,
    pub(crate) elections: Mutex<ElectionBackoff>,
    /// Cuts the connections that this node makes.
    pub(crate) outbound: Isolation,
    /// Cuts the connections that it accepts.
    pub(crate) inbound: Isolation,
    /// Settings that are compared before the first formation.
    pub(crate) shared_settings: BTreeMap<String, String>,
    /// Current addresses by node and former address. openraft's streams outlive a change of address.
    pub(crate) moves: Mutex<BTreeMap<(u64, String), String>>,
    /// See [`crate::ClusterSettings::file_addresses`].
    pub(crate) file_addresses: BTreeMap<u64, String>,
    /// The marks and digests of this node's log.
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) sightings: Sightings,
    pub(crate) kept_bodies: KeptBodies,
    pub(crate) forwarders: Forwarders,
    /// See [`crate::ClusterSettings::is_routine`].
    pub(crate) is_routine: fn(&[u8]) -> bool,
}

impl LocalNode {
    /// Redirects new connections for all former addresses of node `id`.
    pub(crate) fn record_move(&self, id: u64, from: &str, to: &str) {
        let mut moves = lock(&self.moves);
        moves.entry((id, from.into())).or_default();
        moves.iter_mut().filter(|((node, _), _)| *node == id).for_each(|(_, current)| *current = to.into());
    }

    /// The marks and digests of this node's log.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    /// What was heard of other members.
    pub(crate) fn contact(&self) -> MutexGuard<'_, QuorumContact> {
        lock(&self.contact)
    }
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerError {
    /// The request was certainly not sent.
    #[error("not reached: {0}")]
    NotSent(String),
    /// It may have arrived.
    #[error("no answer: {0}")]
    NoAnswer(String),
}

/// Reads frames; what is half read stays for the next call, so a read may be cancelled.
pub(crate) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
}

impl<R: tokio::io::AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R) -> FrameReader<R> {
        FrameReader { stream, buffer: BytesMut::with_capacity(64 << 10) }
    }

    pub(crate) async fn next(&mut self) -> Result<Frame, String> {
        loop {
            if let Some(frame) = frame::take(&mut self.buffer).map_err(|e| e.to_string())? {
                return Ok(frame);
            }
            if self.buffer.capacity() - self.buffer.len() < 16 << 10 {
                self.buffer.reserve(64 << 10);
            }
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(0) => return Err("connection closed".into()),
                Ok(_) => {}
                Err(e) => return Err(e.to_string()),
            }
        }
    }
}

pub(crate) type Reader = FrameReader<ReadHalf<TlsStream<PeerStream>>>;
pub(crate) type Writer = WriteHalf<TlsStream<PeerStream>>;
pub(crate) type Connection = (Reader, Writer);

/// Opens a connection to node `to`, at `address` or else at the one in the node file. The
/// certificate proves who answers, so a cluster whose addresses have all changed finds together.
pub(crate) async fn connect(
    local: &LocalNode,
    to: u64,
    address: &str,
    purpose: Purpose,
) -> Result<Connection, String> {
    let moved = lock(&local.moves).get(&(to, address.into())).cloned();
    let address = moved.as_deref().unwrap_or(address);
    let Some(in_file) = local.file_addresses.get(&to).filter(|it| *it != address) else {
        return connect_at(local, to, address, purpose).await;
    };
    let mut first = Box::pin(connect_at(local, to, address, purpose));
    let second = Box::pin(connect_at(local, to, in_file, purpose));
    // The log's address comes first, because a former machine may still answer at the file's.
    match timeout(FILE_ADDRESS_DELAY, &mut first).await {
        Ok(Ok(connection)) => Ok(connection),
        Ok(Err(why)) => second.await.map_err(|other| format!("{why}; {other}")),
        Err(_) => select_ok([first, second]).await.map(|(connection, _)| connection),
    }
}

/// Opens a connection to node `to`, at `address` alone.
pub(crate) async fn connect_at(
    local: &LocalNode,
    to: u64,
    address: &str,
    purpose: Purpose,
) -> Result<Connection, String> {
    let open = async {
        let stream = net::connect(address).await.map_err(|e| format!("{address}: {e}"))?;
        stream.set_nodelay().map_err(|e| e.to_string())?;
        stream.set_user_timeout(TCP_USER_TIMEOUT).map_err(|e| e.to_string())?;
        let name = ServerName::try_from(node_name(to)).map_err(|e| e.to_string())?;
        let connector = TlsConnector::from(local.tls.client());
        let stream = local.outbound.wrap(stream);
        let stream = connector.connect(name, stream).await.map_err(|e| format!("{address}: TLS: {e}"))?;
        let (reader, mut writer) = tokio::io::split(stream);
        let hello = Hello { protocol: PROTOCOL, cluster: local.cluster.clone(), from: local.id, to, purpose };
        let mut out = Outbox::default();
        out.put(0, &hello, Vec::new());
        out.send(&mut writer, CONNECT_TIMEOUT).await.map_err(|e| format!("{address}: {e}"))?;
        Ok((FrameReader::new(reader), writer))
    };
    timeout(CONNECT_TIMEOUT, open).await.unwrap_or_else(|_| Err(format!("{address}: connecting timed out")))
}

struct PendingAnswer {
    request: PeerRequest,
    raw: Vec<Bytes>,
    answer: oneshot::Sender<Result<(PeerResponse, Bytes), PeerError>>,
}

/// A peer that can be asked. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Peer {
    asked: mpsc::Sender<PendingAnswer>,
    unanswered_since: UnansweredSince,
}

/// The time of the first request after the peer's last answer.
type UnansweredSince = Arc<Mutex<Option<Instant>>>;

impl Peer {
    /// A peer at an address. The connection is opened when first needed, and again after it broke. Must be called within
    /// the runtime on which it shall live.
    pub(crate) fn new(local: Arc<LocalNode>, id: u64, address: String) -> Peer {
        let (asked, requests) = mpsc::channel(REQUESTS_IN_FLIGHT_MAX);
        let unanswered_since = UnansweredSince::default();
        tokio::spawn(run(local, id, address, requests, unanswered_since.clone()));
        Peer { asked, unanswered_since }
    }

    /// Returns the time for which it has been asked, and has answered nothing.
    pub(crate) fn unanswered_for(&self) -> Duration {
        lock(&self.unanswered_since).map_or(Duration::ZERO, |at| clock::now().saturating_duration_since(at))
    }

    /// Asks and waits for the answer and the raw octets behind it.
    pub(crate) async fn ask(
        &self,
        request: PeerRequest,
        raw: Vec<Bytes>,
        time_limit: Duration,
    ) -> Result<(PeerResponse, Bytes), PeerError> {
        lock(&self.unanswered_since).get_or_insert_with(clock::now);
        let (answer, answered) = oneshot::channel();
        let wait = async {
            if self.asked.send(PendingAnswer { request, raw, answer }).await.is_err() {
                return Err(PeerError::NotSent("shutting down".into()));
            }
            answered.await.unwrap_or_else(|_| Err(PeerError::NoAnswer("connection closed".into())))
        };
        timeout(time_limit, wait).await.unwrap_or_else(|_| Err(PeerError::NoAnswer("timed out".into())))
    }
}

/// Owns the connection to one peer.
async fn run(
    local: Arc<LocalNode>,
    id: u64,
    address: String,
    mut requests: mpsc::Receiver<PendingAnswer>,
    unanswered_since: UnansweredSince,
) {
    while let Some(first) = requests.recv().await {
        if first.answer.is_closed() {
            continue;
        }
        match connect(&local, id, &address, Purpose::Request).await {
            Ok(connection) => run_connection(connection, first, &mut requests, &unanswered_since).await,
            Err(why) => {
                // Whoever waits meanwhile would only wait for the same refusal.
                let refuse =
                    |asked: PendingAnswer| drop(asked.answer.send(Err(PeerError::NotSent(why.clone()))));
                refuse(first);
                while let Ok(asked) = requests.try_recv() {
                    refuse(asked);
                }
            }
        }
    }
}

async fn run_connection(
    connection: Connection,
    first: PendingAnswer,
    requests: &mut mpsc::Receiver<PendingAnswer>,
    unanswered_since: &UnansweredSince,
) {
    let (mut reader, mut writer) = connection;
    let mut waiting = BTreeMap::new();
    let mut next_id = 0u64;
    let mut out = Outbox::default();
    let mut todo = Some(first);
    let why = loop {
        while let Some(asked) = todo.take() {
            next_id += 1;
            out.put(next_id, &asked.request, asked.raw);
            waiting.insert(next_id, asked.answer);
            if out.bytes() < (1 << 20) && waiting.len() < REQUESTS_IN_FLIGHT_MAX {
                todo = requests.try_recv().ok();
            }
        }
        if out.bytes() > 0
            && let Err(why) = out.send(&mut writer, REQUEST_TIMEOUT).await
        {
            break why;
        }
        // Askers that gave up must not take the room of others.
        if waiting.len() >= REQUESTS_IN_FLIGHT_MAX / 2 {
            waiting.retain(|_, answer: &mut oneshot::Sender<_>| !answer.is_closed());
        }
        tokio::select! {
            biased;
            frame = reader.next() => match frame {
                Ok(frame) => {
                    *lock(unanswered_since) = None;
                    let answer = frame.head::<PeerResponse>("answer");
                    if let Some(tell) = waiting.remove(&frame.id) {
                        let answer = answer.map(|a| (a, frame.raw)).map_err(|e| PeerError::NoAnswer(e.to_string()));
                        drop(tell.send(answer));
                    }
                }
                Err(why) => break why,
            },
            asked = requests.recv(), if waiting.len() < REQUESTS_IN_FLIGHT_MAX => match asked {
                Some(asked) => todo = Some(asked),
                None => break "shutting down".into(),
            },
        }
    };
    for tell in waiting.into_values() {
        drop(tell.send(Err(PeerError::NoAnswer(why.clone()))));
    }
}
