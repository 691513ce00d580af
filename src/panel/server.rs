//! The HTTPS listener: HTTP/1.1, with bounds on connections, sizes and times.
//!
//! It has a runtime of its own with one worker thread. A flood of requests therefore cannot occupy
//! the threads that accept and deliver mail.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use holdfast_base::background::Background;
use holdfast_base::config::network::Network;
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::net::{Listener, Stream};
use holdfast_control::customers::Service;
use holdfast_control::operations::fleet_call::Parcel;
use holdfast_relay::receive::limits::sessions::{ClientClass, SessionLimits};
use holdfast_relay::receive::{proxy, tls};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::refusal_log::RefusalLog;
use super::{body, dispatch, forward};

/// Time for the first byte, and again for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a request's head, which is also the longest idle time between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest head of a request. A larger one gets 431.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Time after which a client that reads nothing is dropped.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Age at which a connection takes no further request.
const REUSE_MAX: Duration = Duration::from_mins(5);
/// Time for the request that is under way then: enough for the slowest upload and its handler.
const LAST_REQUEST_MAX: Duration = Duration::from_mins(12);
/// The first byte of a TLS handshake (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;
/// Threads for password hashes and large imports. Further work waits.
const BLOCKING_THREADS_MAX: usize = 4;

/// The settings that a reload replaces.
pub struct ListenerSettings {
    /// The certificates.
    pub tls: TlsAcceptor,
    /// Load balancers, whose connections begin with a PROXY header.
    pub proxy_from: Vec<Network>,
}

struct Server {
    service: Arc<Service>,
    settings: Arc<Reloadable<ListenerSettings>>,
    limits: Arc<SessionLimits>,
    router: TowerToHyperService<Router>,
    log: Arc<RefusalLog>,
}

/// The handlers of one node, for its listener and for the requests that replicas pass on.
pub struct Handlers {
    service: Arc<Service>,
    log: Arc<RefusalLog>,
    router: OnceLock<TowerToHyperService<Router>>,
    /// The listener's runtime, if the node has one.
    runtime: OnceLock<Handle>,
}

impl Handlers {
    /// Creates the handlers.
    pub fn new(service: Arc<Service>) -> Arc<Handlers> {
        Arc::new(Handlers {
            service,
            log: Arc::new(RefusalLog::new()),
            router: OnceLock::new(),
            runtime: OnceLock::new(),
        })
    }

    fn router(&self) -> TowerToHyperService<Router> {
        let build = || TowerToHyperService::new(dispatch::router(self.service.clone(), self.log.clone()));
        self.router.get_or_init(build).clone()
    }

    /// Answers a request that a replica has passed on.
    ///
    /// # Errors
    /// If the call is of another version.
    pub async fn answer(&self, call: Parcel) -> Result<Parcel, String> {
        let router = self.router();
        let request = forward::unpack(call)?;
        let runtime = self.runtime.get().cloned().unwrap_or_else(Handle::current);
        let answered = runtime.spawn(async move {
            let Ok(response) = router.call(request).await;
            forward::pack(response).await
        });
        answered.await.map_err(|why| why.to_string())?
    }
}

/// Opens the listener and serves it until the process ends.
///
/// # Errors
/// If the address cannot be bound, or the thread cannot start.
pub async fn start(
    address: SocketAddr,
    limits: SessionLimits,
    settings: Arc<Reloadable<ListenerSettings>>,
    handlers: Arc<Handlers>,
    background: &Background,
) -> anyhow::Result<()> {
    let (tell, told) = oneshot::channel();
    let serve = async move {
        let listener = match Listener::bind(&address.to_string()).await {
            Ok(listener) => listener,
            Err(error) => return drop(tell.send(Err(error))),
        };
        let service = handlers.service.clone();
        let log = handlers.log.clone();
        let router = handlers.router();
        handlers.runtime.get_or_init(Handle::current);
        drop(tell.send(Ok(())));
        Arc::new(Server { service, settings, limits: Arc::new(limits), router, log }).accept(listener).await;
    };
    let serve = background.guard("panel_listener", Box::pin(serve));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(BLOCKING_THREADS_MAX).enable_all().build()?;
    std::thread::Builder::new().name("panel".into()).spawn(move || runtime.block_on(serve))?;
    let bound = told.await.context("the panel did not start")?;
    bound.map_err(|e| anyhow::anyhow!("[panel] listen = {address}: {e}; is another process listening there?"))
}

impl Server {
    async fn accept(self: Arc<Self>, listener: Listener) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => match self.limits.acquire_permit() {
                    Some(permit) => drop(tokio::spawn(self.clone().admit(stream, peer.ip(), permit))),
                    None => self.refuse(peer.ip(), "[panel] max_connections is reached"),
                },
                Err(error) => {
                    tracing::warn!(%error, "panel: accepting a client");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Identifies the client, checks its limit, and serves it after the handshake.
    async fn admit(self: Arc<Self>, mut stream: Stream, peer: IpAddr, _permit: OwnedSemaphorePermit) {
        let settings = self.settings.get();
        let (client, class) = if !settings.proxy_from.iter().any(|network| network.contains(peer)) {
            (peer, ClientClass::Untrusted)
        } else {
            match proxy::read(&mut stream).await {
                Ok(Some(client)) => (client.ip(), ClientClass::Untrusted),
                Ok(None) => (peer, ClientClass::Trusted),
                Err(why) => return self.refuse(peer, &why),
            }
        };
        let Some(_slot) = self.limits.acquire_slot(client, class) else {
            return self.refuse(client, "too many connections");
        };
        drop(stream.set_nodelay().and(stream.set_user_timeout(WRITE_TIMEOUT)));
        // The buffer of one byte serves only to tell TLS from plain HTTP.
        let mut stream = BufReader::with_capacity(1, stream);
        match timeout(HANDSHAKE_TIMEOUT, stream.fill_buf()).await {
            Ok(Ok([TLS_HANDSHAKE])) => {}
            Ok(Ok([_])) => return self.answer_plain_http(stream, client).await,
            _ => return,
        }
        match timeout(HANDSHAKE_TIMEOUT, Box::pin(tls::accept(&settings.tls, stream))).await {
            Ok(Ok(stream)) => Box::pin(self.serve(stream, client)).await,
            Ok(Err(error)) => self.refuse(client, &format!("TLS: {error}")),
            Err(_) => self.refuse(client, "no TLS handshake in time"),
        }
    }

    async fn serve(&self, mut stream: TlsStream<BufReader<Stream>>, client: IpAddr) {
        let router = self.router.clone();
        let service = service_fn(move |mut request: hyper::Request<Incoming>| {
            request.extensions_mut().insert(client);
            router.call(request)
        });
        let mut http = http1::Builder::new();
        // With `half_close` a client cannot cancel a handler halfway by hanging up.
        http.timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX)
            .half_close(true);
        {
            let mut connection = pin!(http.serve_connection(TokioIo::new(&mut stream), service));
            match timeout(REUSE_MAX, connection.as_mut()).await {
                Ok(Err(error)) if error.is_parse() => self.log.write(client, "a request", &error.to_string()),
                Ok(_) => {}
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    drop(timeout(LAST_REQUEST_MAX, connection).await);
                }
            }
        }
        linger(stream.into_inner().0).await;
    }

    /// Answers with an error. A redirect would hide that the client sends its key in the clear.
    async fn answer_plain_http(&self, mut stream: BufReader<Stream>, client: IpAddr) {
        self.refuse(client, "plain HTTP");
        let text = format!("This port takes HTTPS only. Open {}/\n", self.service.settings().site.url);
        let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close";
        let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{text}", text.len());
        drop(timeout(WRITE_TIMEOUT, stream.write_all(answer.as_bytes())).await);
        linger(stream).await;
    }

    fn refuse(&self, client: IpAddr, why: &str) {
        self.log.write(client, "a connection", why);
    }
}

/// Closes a connection. Unread input would reset it, and the client would lose the answer.
async fn linger(mut stream: BufReader<Stream>) {
    drop(stream.shutdown().await);
    body::discard(&mut stream).await;
}
