//! The answering end: accepts connections, admits callers, and runs the handlers within bounds.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::net::{Listener, Stream};
use holdfast_cluster::{HandshakeSlot, PendingHandshakes};
use holdfast_core::queue::fleet::ClusterNumber;
use tokio::sync::Semaphore;

use super::frame::{Frame, Kind, PAYLOAD_BYTES_MAX};
use super::hello::{Hello, Refusal};
use super::outbox::Outbox;
use super::trust::{Admitted, Trust};
use super::vocabulary::{Caller, Handler, Service};
use super::wire::{End, Ended, HANDSHAKE_TIMEOUT, Wire, buffered, misplaced};

/// Most connections that are not admitted yet. A further one ends the oldest.
const HANDSHAKES_MAX: usize = 128;
/// Most bytes of requests that one cluster has in the handlers of one service. Further calls fail.
const HANDLED_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;
/// Bytes that a call counts for at least, which bounds the number of calls to 16,384.
const CALL_BYTES_MIN: usize = 8 << 10;
/// Most refusals that are remembered. Others are not logged until one is forgotten.
const REFUSALS_MAX: usize = 16;
/// Time for which a refusal is remembered, and not logged again.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);
/// Pause after the system has failed to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Server {
    trust: Arc<Trust>,
    pub(super) handlers: Mutex<BTreeMap<Service, Handler>>,
    budgets: Mutex<BTreeMap<(ClusterNumber, Service), Arc<Semaphore>>>,
    /// For each caller's newest connection, the flag that ends it.
    connections: Mutex<BTreeMap<(Caller, Service), Arc<AtomicBool>>>,
    refusals: Mutex<VecDeque<(Instant, String)>>,
}

impl Server {
    pub(super) fn new(trust: Arc<Trust>) -> Server {
        let (handlers, budgets, connections, refusals) = Default::default();
        Server { trust, handlers, budgets, connections, refusals }
    }

    pub(super) async fn accept_from(self: Arc<Self>, listener: Listener) {
        let handshakes = PendingHandshakes::new(HANDSHAKES_MAX);
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    tokio::spawn(Box::pin(self.clone().answer(stream, from.ip(), handshakes.enter())));
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// Lists the refusals of the last minute, oldest first.
    pub(super) fn refusals(&self) -> Vec<String> {
        let (refusals, now) = (lock(&self.refusals), clock::now());
        refusals.iter().filter(|(until, _)| now < *until).map(|(_, words)| words.clone()).collect()
    }

    async fn answer(self: Arc<Self>, stream: Stream, from: IpAddr, slot: HandshakeSlot) {
        let admitted = slot.complete(tokio::time::timeout(HANDSHAKE_TIMEOUT, self.admit(stream))).await;
        let ended = match admitted {
            Some(Ok(Ok((wire, peer, service)))) => self.serve(wire, peer, service).await,
            Some(Ok(Err(ended))) => ended,
            _ => return,
        };
        let words = match ended {
            Ended::Lost(_) => return,
            // A cluster that is being added gets calls before it has joined.
            Ended::Refusing(refusal) if refusal.is_in_no_fleet => return,
            Ended::Refusing(Refusal { reason, .. }) => format!("the link from {from} was refused: {reason}"),
            Ended::Refused(Refusal { reason, .. }) => {
                format!("{from} has refused its link to here: {reason}")
            }
        };
        let (mut refusals, now) = (lock(&self.refusals), clock::now());
        refusals.retain(|(until, _)| now < *until);
        if refusals.len() < REFUSALS_MAX && refusals.iter().all(|(_, known)| *known != words) {
            tracing::warn!("{words}");
            refusals.push_back((now + REFUSAL_MEMORY, words));
        }
    }

    async fn admit(&self, stream: Stream) -> Result<(Wire, Admitted, Service), Ended> {
        let identity = self.trust.identity().ok_or_else(|| Ended::Lost("this node is starting".into()))?;
        let view = (self.trust.view)();
        let acceptor = identity.acceptor(view.as_ref().map(|view| &view.roster));
        let acceptor = acceptor.map_err(|error| Ended::Refusing(Refusal::new(error)))?;
        let mut wire = Wire::new(acceptor.accept(buffered(stream)?).await?.into());
        let first = match wire.first_frame().await {
            Err(Ended::Refusing(refusal)) => Err(refusal),
            first => Ok(first?),
        };
        let admitted = first.and_then(|first| {
            let view = view.ok_or_else(Refusal::in_no_fleet)?;
            let hello = Hello::of(&first)?;
            Ok((view.admit(&hello, &wire.chain)?, view.hello(self.trust.node, hello.cluster, hello.service)))
        });
        wire.send(admitted.as_ref().map_or_else(Refusal::frame, |(_, own)| own.frame())).await;
        admitted.map(|(peer, own)| (wire, peer, own.service)).map_err(Ended::Refusing)
    }

    async fn serve(&self, wire: Wire, peer: Admitted, service: Service) -> Ended {
        let must_end = Arc::new(AtomicBool::default());
        if let Some(older) = lock(&self.connections).insert((peer.caller, service), must_end.clone()) {
            older.store(true, Ordering::Relaxed);
        }
        let new_budget = || Arc::new(Semaphore::new(HANDLED_BYTES_MAX));
        let budget =
            lock(&self.budgets).entry((peer.caller.cluster, service)).or_insert_with(new_budget).clone();
        let end = Answering {
            server: self,
            peer,
            service,
            budget,
            replies: Replies { outbox: Arc::default(), must_end },
        };
        wire.run(&end.replies.outbox, &end, &self.trust.background).await
    }
}

/// The way back to a caller.
#[derive(Clone)]
struct Replies {
    outbox: Arc<Outbox>,
    /// True once the caller has a newer connection, or has left too many answers unread.
    must_end: Arc<AtomicBool>,
}

impl Replies {
    fn send(&self, call: u64, answer: Result<Bytes, &'static str>) {
        let (kind, payload) = match answer {
            Ok(payload) if payload.len() <= PAYLOAD_BYTES_MAX => (Kind::Answer, payload),
            Ok(_) => (Kind::Failure, "the answer is too long".into()),
            Err(why) => (Kind::Failure, why.into()),
        };
        if self.outbox.push(Frame { kind, call, payload }).is_none() {
            self.must_end.store(true, Ordering::Relaxed);
        }
    }
}

struct Answering<'a> {
    server: &'a Server,
    peer: Admitted,
    service: Service,
    budget: Arc<Semaphore>,
    replies: Replies,
}

impl End for Answering<'_> {
    fn on_frame(&self, frame: Frame) -> Result<(), Ended> {
        if frame.kind != Kind::Request {
            return Err(misplaced(&frame));
        }
        let Frame { call, payload, .. } = frame;
        let handler = lock(&self.server.handlers).get(&self.service).cloned();
        let room = self.budget.clone().try_acquire_many_owned(payload.len().max(CALL_BYTES_MIN) as u32);
        match (handler, room) {
            (None, _) => self.replies.send(call, Err("the node does not offer this service yet")),
            (_, Err(_)) => self.replies.send(call, Err("the node has too many calls in progress")),
            (Some(handler), Ok(room)) => {
                let answer = handler(self.peer.caller, payload);
                let replies = self.replies.clone();
                tokio::spawn(async move {
                    replies.send(call, Ok(answer.await));
                    drop(room);
                });
            }
        }
        Ok(())
    }

    fn on_tick(&self) -> Result<(), Ended> {
        if self.replies.must_end.load(Ordering::Relaxed) {
            return Err(Ended::Lost("the caller has left this connection".into()));
        }
        self.server.trust.recheck(&self.peer).map_err(Ended::Refusing)
    }
}
