//! A node's end of the link: its listener, its handlers and its connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_base::background::Background;
use holdfast_base::config::Config;
use holdfast_base::sync::lock;
use holdfast_base::tls::certificate::{chain, key};
use holdfast_cluster::net::Listener;
use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::ClusterNumber;
use tokio::task::AbortHandle;

use super::client::{Call, Connection, probe};
use super::frame::PAYLOAD_BYTES_MAX;
use super::server::Server;
use super::trust::{Identity, Trust, View};
use super::vocabulary::{Caller, Handler, LinkError, Service};

/// A node's end of the link. It is idle until it has settings and the cluster is in a fleet.
pub struct Link {
    background: Background,
    trust: Arc<Trust>,
    server: Arc<Server>,
    connections: Mutex<BTreeMap<(Caller, Service), Arc<Connection>>>,
    listening: Mutex<Option<(SocketAddr, AbortHandle)>>,
}

/// The link's part of a node file, read and ready for [`Link::apply`].
pub struct LinkSettings {
    identity: Identity,
    listen: Option<SocketAddr>,
    /// The socket for `listen`, unless the link has it already.
    listener: Option<Listener>,
}

impl Link {
    /// Returns the link of node `node`, which trusts the roster in `queue`.
    pub fn new(queue: Arc<Mutex<Queue>>, node: u64, background: Background) -> Arc<Link> {
        let view = move || {
            let queue = lock(&queue);
            queue.fleet().map(|fleet| View {
                own: fleet.own,
                level: queue.level(),
                roster: fleet.roster.clone(),
            })
        };
        Link::with_view(Box::new(view), node, background)
    }

    pub(super) fn with_view(
        view: Box<dyn Fn() -> Option<View> + Send + Sync>,
        node: u64,
        background: Background,
    ) -> Arc<Link> {
        let trust =
            Arc::new(Trust { node, view, identity: Mutex::default(), background: background.clone() });
        let server = Arc::new(Server::new(trust.clone()));
        Arc::new(Link {
            background,
            trust,
            server,
            connections: Mutex::default(),
            listening: Mutex::default(),
        })
    }

    /// Reads the node's peer certificate, and listens at `[fleet] listen` if that is set.
    ///
    /// # Errors
    /// If a file cannot be read or the address is taken.
    pub async fn open(&self, config: &Config) -> anyhow::Result<()> {
        let identity = read_identity(config)?;
        let listen = config.fleet.listen;
        let mut listener = None;
        if let Some(address) = listen {
            listener =
                Some(Listener::bind(&address.to_string()).await.with_context(|| cannot_listen(address))?);
        }
        self.apply(LinkSettings { identity, listen, listener });
        Ok(())
    }

    /// Does the steps of a reload that can fail, and changes nothing.
    ///
    /// # Errors
    /// As [`Link::open`].
    #[expect(clippy::disallowed_methods, reason = "this is a listener, and the simulation reloads nothing")]
    pub fn prepare(&self, config: &Config) -> anyhow::Result<LinkSettings> {
        let listen = config.fleet.listen;
        let held = lock(&self.listening).as_ref().map(|(held, _)| *held);
        let bind = |address| {
            let socket = std::net::TcpListener::bind(address)?;
            socket.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(socket).map(Listener::Tcp)
        };
        let new = listen.filter(|_| listen != held);
        let listener =
            new.map(|address| bind(address).with_context(|| cannot_listen(address))).transpose()?;
        Ok(LinkSettings { identity: read_identity(config)?, listen, listener })
    }

    /// Puts `settings` into effect. Open connections keep the certificate that they began with.
    pub fn apply(&self, settings: LinkSettings) {
        self.set_identity(settings.identity);
        if let Some((_, task)) = lock(&self.listening).take_if(|(held, _)| Some(*held) != settings.listen) {
            task.abort();
        }
        if let Some((address, listener)) = settings.listen.zip(settings.listener) {
            self.accept_from(address, listener);
        }
    }

    pub(super) fn set_identity(&self, identity: Identity) {
        *lock(&self.trust.identity) = Some(Arc::new(identity));
    }

    pub(super) fn accept_from(&self, address: SocketAddr, listener: Listener) {
        let task = tokio::spawn(
            self.background.guard("fleet_listener", Box::pin(self.server.clone().accept_from(listener))),
        );
        *lock(&self.listening) = Some((address, task.abort_handle()));
    }

    /// True once this node has its identity. Until then every call fails.
    pub fn is_open(&self) -> bool {
        self.trust.identity().is_some()
    }

    /// Returns the authorities of this node's cluster in DER, as this node has last read them.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.trust.identity().map(|identity| identity.authorities.clone()).unwrap_or_default()
    }

    /// Lists the connections to this node that were refused in the last minute, each with its reason.
    pub fn refusals(&self) -> Vec<String> {
        self.server.refusals()
    }

    /// Makes `handler` answer the calls of `service`.
    pub fn serve(&self, service: Service, handler: Handler) {
        lock(&self.server.handlers).insert(service, handler);
    }

    /// Calls `service` on a node of another cluster. Dropping the future cancels the call, whose
    /// request then leaves only if it is already being written.
    pub fn call(
        &self,
        cluster: ClusterNumber,
        node: u64,
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, LinkError>> {
        Box::pin(async move { self.begin(Caller { cluster, node }, service, request)?.answer(timeout).await })
    }

    /// Shakes hands with a node of another cluster. A node that is in no fleet yet passes too.
    pub fn probe(&self, cluster: ClusterNumber, node: u64) -> BoxFuture<'_, Result<(), LinkError>> {
        Box::pin(probe(&self.trust, Caller { cluster, node }))
    }

    fn begin(&self, node: Caller, service: Service, request: Bytes) -> Result<Call, LinkError> {
        if request.len() > PAYLOAD_BYTES_MAX {
            return Err(LinkError::Refused(format!("a request of {} bytes is too long", request.len())));
        }
        let mut connections = lock(&self.connections);
        let start = || Connection::start(self.trust.clone(), node, service);
        let connection = connections.entry((node, service)).or_insert_with(start);
        if connection.is_spent() {
            *connection = start();
        }
        connection.clone().begin(request)
    }
}

fn cannot_listen(address: SocketAddr) -> String {
    format!("[fleet] listen: cannot listen on {address}")
}

fn read_identity(config: &Config) -> anyhow::Result<Identity> {
    let c = config.with_installed_certificates()?.cluster;
    let own = chain("[cluster] cert", &c.cert)?;
    Identity::new(&chain("[cluster] ca", &c.ca)?, own, key("[cluster] key", &c.key)?)
        .with_context(|| format!("[cluster] cert = {}, key = {}", c.cert.display(), c.key.display()))
}
