//! Carries a TCP connection through another cluster, which connects from its own address.
//!
//! SMTP, TLS and the custody of the mail stay with the caller, and so do the lookups that succeed
//! there. No call is repeated, so any failure ends the connection, and delivery treats that as any
//! lost connection.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState};
use holdfast_relay::deliver::client::connection::Tunnel;
use holdfast_relay::deliver::client::remedy::explained;
use holdfast_relay::deliver::host::candidate::Hosts;
use holdfast_relay::deliver::host::next_hop::NextHop;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::context::Operations;
use super::datacenters::facts::ClusterFacts;
use super::fleet_call::{Parcel, Topic};

/// Most connections that a node holds for other clusters. A further one is refused.
const CONNECTIONS_MAX: usize = 500;
const FULL: &str = "the other datacenter carries too many connections";

/// Most bytes in one call towards the host, and in one answer.
const WRITE_BYTES_MAX: usize = 256 << 10;
const READ_BYTES_MAX: usize = 16 << 10;

/// Time for a connection, and for which a read waits. The caller always has a read under way.
const WAIT: Duration = Duration::from_secs(12);

/// Time for a host to take one call's bytes (RFC 5321 §4.5.3.2.5).
const WRITE_TIMEOUT: Duration = Duration::from_secs(180);

/// A step of a connection.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Open(SocketAddr),
    Write,
    Read,
    Close,
    /// Resolves the next hop in the call's body. It belongs to no connection.
    Resolve,
}

/// The head of an answer: the node that holds the connection, or the host's failure.
type Outcome = Result<u64, String>;

/// Another datacenter, as a way to hosts.
#[derive(Clone)]
pub(crate) struct Exit {
    pub(crate) name: String,
    /// The addresses from which it delivers, in words.
    pub(crate) addresses: String,
    /// True if it takes mail.
    pub(crate) is_open: bool,
    pub(crate) tunnel: Tunnel,
    has_failed: Arc<AtomicBool>,
}

impl Exit {
    /// True once the link or that datacenter has failed a connection, which says nothing about the host.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}

impl Operations {
    /// Returns the other clusters that answer, those of this cell first, and the names of the rest.
    pub(crate) fn exits(&self) -> (Vec<Exit>, Vec<String>) {
        let (table, level) = {
            let queue = lock(&self.queue);
            (queue.fleet().cloned(), queue.level())
        };
        let mut exits = Vec::new();
        let mut silent = Vec::new();
        let Some((table, own)) = table.zip(self.tunnels.operations.get()) else { return (exits, silent) };
        let heard = self.fleet().heard();
        // Customers' firewalls may admit the first cell, and not yet a newer one.
        let mut others = table.others();
        others.sort_by_key(|it| !table.is_in_cell(*it));
        for cluster in others {
            let name = table.roster.name_of(cluster).to_owned();
            let serves = level >= feature_level::MERGES && self.fleet().why_silent(cluster).is_none();
            let facts = heard
                .get(&cluster)
                .filter(|_| serves)
                .and_then(|it| ClusterFacts::in_notes(&it.report.notes));
            let has_failed = Arc::<AtomicBool>::default();
            match facts {
                Some(facts) => exits.push(Exit {
                    name: name.clone(),
                    addresses: facts.egress_in_words(),
                    is_open: table.roster.standing(cluster).state == ClusterState::Open,
                    tunnel: tunnel(own, (cluster, name), &has_failed),
                    has_failed,
                }),
                None => silent.push(name),
            }
        }
        (exits, silent)
    }

    /// Takes a step of another cluster's connection.
    ///
    /// # Errors
    /// If this node will not make the connection.
    pub async fn answer_tunnel(&self, call: Parcel) -> Result<Parcel, String> {
        let (id, step) = call.head()?;
        if let Step::Open(address) = step {
            Box::pin(self.admit(address)).await?;
        }
        let read = self.take_step(id, step, &call.body).await;
        let outcome: Outcome = read.as_ref().map(|_| self.cluster.id()).map_err(explained);
        Ok(Parcel::new(&outcome, read.unwrap_or_default()))
    }

    /// Allows only mail servers at addresses that mean the same host in every datacenter.
    async fn admit(&self, address: SocketAddr) -> Result<(), String> {
        let guard = self.delivery.guard().await;
        let port = address.port();
        let is_routed = || {
            lock(&self.queue)
                .routes()
                .values()
                .flat_map(|it| &it.route)
                .flat_map(|it| &it.hosts)
                .any(|it| it.1 == port)
        };
        if guard.check_address(address.ip()).is_err() || !guard.may_allow_port(port) && !is_routed() {
            return Err(
                "it connects for others only to mail servers that are public or in [panel] private_networks"
                    .into(),
            );
        }
        let has_room = lock(&self.tunnels.held).len() < CONNECTIONS_MAX;
        has_room.ok_or_else(|| FULL.into())
    }

    /// Returns the bytes that were read.
    async fn take_step(&self, id: u64, step: Step, bytes: &[u8]) -> io::Result<Bytes> {
        let tunnels = &self.tunnels;
        match step {
            Step::Open(address) => {
                let stream = timeout(WAIT, self.delivery.config().dialer.connect_directly(address)).await??;
                let (reader, writer) = tokio::io::split(stream);
                let mut held = lock(&tunnels.held);
                if held.len() >= CONNECTIONS_MAX {
                    return Err(io::Error::other(FULL));
                }
                held.insert(id, (Arc::new((reader.into(), writer.into())), clock::now()));
            }
            Step::Write => timeout(WRITE_TIMEOUT, tunnels.get(id)?.1.lock().await.write_all(bytes)).await??,
            Step::Read => {
                let halves = tunnels.get(id)?;
                let mut buffer = BytesMut::with_capacity(READ_BYTES_MAX);
                if let Ok(count) = timeout(WAIT, halves.0.lock().await.read_buf(&mut buffer)).await {
                    return (count? > 0).then(|| buffer.freeze()).ok_or(io::ErrorKind::UnexpectedEof.into());
                }
            }
            Step::Resolve => {
                let found = self.delivery.resolve_for_detour(&serde_json::from_slice(bytes)?).await;
                return Ok(serde_json::to_vec(&found)?.into());
            }
            Step::Close => {
                let halves = tunnels.get(id)?;
                lock(&tunnels.held).remove(&id);
                halves.1.lock().await.shutdown().await?;
            }
        }
        Ok(Bytes::new())
    }
}

/// Returns the way through `cluster`.
fn tunnel(
    own: &Weak<Operations>,
    (cluster, name): (ClusterNumber, String),
    has_failed: &Arc<AtomicBool>,
) -> Tunnel {
    let opener = own.clone();
    let resolver = own.clone();
    let has_failed = has_failed.clone();
    Tunnel {
        through: name,
        open: Arc::new(move |address| Box::pin(open(opener.clone(), cluster, has_failed.clone(), address))),
        resolve: Arc::new(move |next_hop| Box::pin(resolve(resolver.clone(), cluster, next_hop))),
    }
}

/// Has `cluster` resolve `next_hop`, with its own DNSSEC validation, MTA-STS policies and guard.
async fn resolve(operations: Weak<Operations>, cluster: ClusterNumber, next_hop: NextHop) -> Option<Hosts> {
    let call = Parcel::new(&(0, Step::Resolve), serde_json::to_vec(&next_hop).ok()?.into());
    let answer = operations.upgrade()?.call_node((cluster, None), Topic::Tunnel, &call, WAIT).await.ok()?;
    serde_json::from_slice(&answer.body).ok()?
}

/// A connection that another cluster holds.
struct Remote {
    operations: Arc<Operations>,
    cluster: ClusterNumber,
    /// The node that has opened it.
    node: OnceLock<u64>,
    has_failed: Arc<AtomicBool>,
    id: u64,
}

async fn open(
    operations: Weak<Operations>,
    cluster: ClusterNumber,
    has_failed: Arc<AtomicBool>,
    address: SocketAddr,
) -> io::Result<DuplexStream> {
    let id = u64::from(clock::random()) << 32 | u64::from(clock::random());
    let remote = Remote {
        operations: operations.upgrade().ok_or(io::ErrorKind::Interrupted)?,
        cluster,
        node: OnceLock::new(),
        has_failed,
        id,
    };
    remote.call(Step::Open(address), Bytes::new()).await?;
    let (near, far) = tokio::io::duplex(WRITE_BYTES_MAX);
    tokio::spawn(remote.carry(far));
    Ok(near)
}

impl Remote {
    async fn call(&self, step: Step, bytes: Bytes) -> io::Result<Bytes> {
        let limit = WAIT + if matches!(step, Step::Write) { WRITE_TIMEOUT } else { WAIT };
        let call = Parcel::new(&(self.id, step), bytes);
        let answer = self
            .operations
            .call_node((self.cluster, self.node.get().copied()), Topic::Tunnel, &call, limit)
            .await
            .inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
            .map_err(io::Error::other)?;
        let node = answer.head::<Outcome>().flatten().map_err(io::Error::other)?;
        self.node.get_or_init(|| node);
        Ok(answer.body)
    }

    /// Moves bytes both ways until either end closes.
    async fn carry(self, stream: DuplexStream) {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let outward = async {
            let mut buffer = vec![0; WRITE_BYTES_MAX];
            while let Ok(count @ 1..) = reader.read(&mut buffer).await
                && self.call(Step::Write, Bytes::copy_from_slice(&buffer[..count])).await.is_ok()
            {
            }
        };
        let inward = async {
            while let Ok(bytes) = self.call(Step::Read, Bytes::new()).await
                && writer.write_all(&bytes).await.is_ok()
            {}
        };
        tokio::select! {
            biased;
            () = inward => {}
            () = outward => {}
        }
        drop((reader, writer));
        drop(self.call(Step::Close, Bytes::new()).await);
    }
}
