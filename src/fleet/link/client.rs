//! The calling end of a connection. Calls wait in its outbox while it is being made.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{net, node_name};
use rustls::pki_types::ServerName;
use tokio::sync::oneshot;

use super::frame::{Frame, Kind};
use super::hello::{Hello, Refusal, printable};
use super::outbox::{Outbox, Ticket};
use super::trust::{Admitted, Trust};
use super::vocabulary::{Caller, LinkError, Service};
use super::wire::{End, Ended, HANDSHAKE_TIMEOUT, Wire, buffered, misplaced};

/// Most open calls on one connection. A further one fails at once.
const CALLS_MAX: usize = 4096;
/// Time after a failed handshake in which calls fail at once, for the same reason.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Time without a call after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

type Outcome = Result<Bytes, LinkError>;

/// A connection to one node for one service, from its first call to its end.
pub(super) struct Connection {
    outbox: Outbox,
    calls: Mutex<Calls>,
}

struct Calls {
    open: BTreeMap<u64, oneshot::Sender<Outcome>>,
    begun: u64,
    last_begun_at: Instant,
    /// The reason for the end, and the time from which another connection may be made.
    ended: Option<(LinkError, Instant)>,
}

/// An open call. Dropping it withdraws a request that was not written yet.
pub(super) struct Call {
    connection: Arc<Connection>,
    number: u64,
    ticket: Ticket,
    outcome: oneshot::Receiver<Outcome>,
}

impl Call {
    pub(super) async fn answer(mut self, timeout: Duration) -> Outcome {
        let outcome =
            tokio::time::timeout(timeout, &mut self.outcome).await.map_err(|_| LinkError::Timeout)?;
        outcome.unwrap_or_else(|_| Err(LinkError::Unreachable("this node is stopping".into())))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        lock(&self.connection.calls).open.remove(&self.number);
        self.connection.outbox.withdraw(self.ticket);
    }
}

impl Connection {
    /// Starts the task that connects to `node` and carries the calls.
    pub(super) fn start(trust: Arc<Trust>, node: Caller, service: Service) -> Arc<Connection> {
        let calls = Calls { open: BTreeMap::new(), begun: 0, last_begun_at: clock::now(), ended: None };
        let connection = Arc::new(Connection { outbox: Outbox::default(), calls: Mutex::new(calls) });
        tokio::spawn(Box::pin(connection.clone().run(trust, node, service)));
        connection
    }

    /// True if the connection has ended, and another may be made.
    pub(super) fn is_spent(&self) -> bool {
        lock(&self.calls).ended.as_ref().is_some_and(|(_, until)| clock::now() >= *until)
    }

    pub(super) fn begin(self: Arc<Self>, payload: Bytes) -> Result<Call, LinkError> {
        let mut calls = lock(&self.calls);
        if let Some((error, _)) = &calls.ended {
            return Err(error.clone());
        }
        let number = calls.begun + 1;
        let request = Frame { kind: Kind::Request, call: number, payload };
        let ticket = (calls.open.len() < CALLS_MAX).then(|| self.outbox.push(request)).flatten();
        let ticket = ticket.ok_or_else(|| LinkError::Unreachable("too many calls wait for it".into()))?;
        let (tell, outcome) = oneshot::channel();
        calls.open.insert(number, tell);
        calls.begun = number;
        calls.last_begun_at = clock::now();
        drop(calls);
        Ok(Call { connection: self, number, ticket, outcome })
    }

    async fn run(self: Arc<Self>, trust: Arc<Trust>, node: Caller, service: Service) {
        let (error, pause) = match connect(&trust, node, service).await {
            Ok((wire, peer, address)) => {
                let end = Calling { connection: &self, trust: &trust, peer };
                (error_at(&address, wire.run(&self.outbox, &end, &trust.background).await), Duration::ZERO)
            }
            Err(error) => (error, RECONNECT_PAUSE),
        };
        let mut calls = lock(&self.calls);
        std::mem::take(&mut calls.open).into_values().for_each(|tell| drop(tell.send(Err(error.clone()))));
        calls.ended = Some((error, clock::after(pause)));
    }
}

/// Tells if the node `to` is at its address and accepts this node, or would once it is in the fleet.
pub(super) async fn probe(trust: &Trust, to: Caller) -> Result<(), LinkError> {
    match connect(trust, to, Service::Probe).await {
        Err(LinkError::NoFleet(_)) => Ok(()),
        made => made.map(drop),
    }
}

/// Returns an admitted connection to `to`, and its address.
async fn connect(trust: &Trust, to: Caller, service: Service) -> Result<(Wire, Admitted, String), LinkError> {
    let unreachable = |why: &str| LinkError::Unreachable(why.into());
    let view = (trust.view)().ok_or_else(|| unreachable("this cluster is in no fleet"))?;
    let identity = trust.identity().ok_or_else(|| unreachable("this node is starting"))?;
    let member = view.member(to).map_err(|refusal| LinkError::Refused(refusal.reason))?;
    let address = member.contact.nodes.get(&to.node).filter(|address| !address.is_empty());
    let address = address
        .ok_or_else(|| unreachable(&format!("node {} of {} has no [fleet] listen", to.node, member.name)))?;
    let connector = identity.connector(member).map_err(|error| unreachable(&error.to_string()))?;
    let name = ServerName::try_from(node_name(to.node)).map_err(|error| unreachable(&error.to_string()))?;
    let handshake = async {
        let stream = buffered(net::connect(address).await?)?;
        let mut wire = Wire::new(connector.connect(name, stream).await?.into());
        wire.send(view.hello(trust.node, to.cluster, service).frame()).await;
        let peer = Hello::of(&wire.first_frame().await?).and_then(|hello| view.admit(&hello, &wire.chain));
        let refusal = match peer {
            Ok(peer) if peer.caller == to => return Ok((wire, peer, address.clone())),
            Ok(_) => Refusal::new("another node answers than the one that was called"),
            Err(refusal) => refusal,
        };
        wire.send(refusal.frame()).await;
        Err(Ended::Refusing(refusal))
    };
    let made = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    made.unwrap_or_else(|_| Err(Ended::Lost("no answer".into()))).map_err(|ended| error_at(address, ended))
}

fn error_at(address: &str, ended: Ended) -> LinkError {
    let at = |why: String| format!("{address}: {why}");
    match ended {
        Ended::Lost(why) => LinkError::Unreachable(at(why)),
        Ended::Refusing(refusal) => LinkError::Refused(at(refusal.reason)),
        Ended::Refused(refusal) => Refusal { reason: at(refusal.reason), ..refusal }.received(),
    }
}

struct Calling<'a> {
    connection: &'a Connection,
    trust: &'a Trust,
    peer: Admitted,
}

impl End for Calling<'_> {
    fn on_frame(&self, frame: Frame) -> Result<(), Ended> {
        let outcome = match frame.kind {
            Kind::Answer => Ok(frame.payload),
            Kind::Failure => Err(LinkError::Refused(printable(&frame.payload))),
            _ => return Err(misplaced(&frame)),
        };
        if let Some(tell) = lock(&self.connection.calls).open.remove(&frame.call) {
            drop(tell.send(outcome));
        }
        Ok(())
    }

    fn on_tick(&self) -> Result<(), Ended> {
        self.trust.recheck(&self.peer).map_err(Ended::Refusing)?;
        let mut calls = lock(&self.connection.calls);
        if !calls.open.is_empty() || clock::now() < calls.last_begun_at + IDLE_TIMEOUT {
            return Ok(());
        }
        // Set under the lock, so that the next call makes a new connection.
        calls.ended = Some((LinkError::Unreachable("the connection was idle".into()), clock::now()));
        Err(Ended::Lost("the connection was idle".into()))
    }
}
