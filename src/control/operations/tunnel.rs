//! Carries a TCP connection through another cluster, which connects from its own address.
//!
//! Lookups, SMTP, TLS, the guard and the custody of the mail all stay with the caller. No call is
//! repeated, so any failure ends the connection, and delivery treats that as any lost connection.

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
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::context::{Operations, next_hop};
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

/// Time for name servers that work.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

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
    /// Resolves the hosts of the domain in the call's body. It belongs to no connection.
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
    cluster: ClusterNumber,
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
            let own = own.clone();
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
                    cluster,
                    has_failed: has_failed.clone(),
                    tunnel: Tunnel {
                        through: name,
                        open: Arc::new(move |address| {
                            Box::pin(open(own.clone(), cluster, has_failed.clone(), address))
                        }),
                    },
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

    /// True if the name servers give no usable answer about the hosts of `domain`.
    pub(super) async fn fails_to_resolve(&self, domain: &str) -> bool {
        let Some(hop) = next_hop(&lock(&self.queue), domain) else { return false };
        match timeout(RESOLVE_TIMEOUT, self.delivery.hosts(&hop)).await {
            Ok(Ok(found)) => found.hosts.is_empty() && found.error.is_some_and(|it| it.is_dns_failure()),
            Ok(Err(why)) => why.is_dns_failure(),
            Err(_) => true,
        }
    }

    /// True if the name servers of `exit` answer about the hosts of `domain`; `None` if it does not say.
    pub(super) async fn resolves_at(&self, exit: &Exit, domain: &str) -> Option<bool> {
        let call = Parcel::new(&(0, Step::Resolve), Bytes::copy_from_slice(domain.as_bytes()));
        let answer = self.call_node((exit.cluster, None), Topic::Tunnel, &call, WAIT).await.ok()?;
        Some(answer.head::<Outcome>().ok()?.is_ok())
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
        has_room.then_some(()).ok_or_else(|| FULL.into())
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
            Step::Resolve if self.fails_to_resolve(&String::from_utf8_lossy(bytes)).await => {
                return Err(io::Error::other("its name servers fail too"));
            }
            Step::Resolve => {}
            Step::Close => {
                let halves = tunnels.get(id)?;
                lock(&tunnels.held).remove(&id);
                halves.1.lock().await.shutdown().await?;
            }
        }
        Ok(Bytes::new())
    }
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
