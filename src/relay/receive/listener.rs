//! The SMTP listener: accepts connections and starts a task for each. A client beyond the session
//! or rate limits is greeted with 421.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::Background;
use holdfast_base::reloadable::Reloadable;
use holdfast_cluster::net::{Listener, Stream};
use holdfast_core::smtp::reply::Reply;
use holdfast_events::mail_event::{MailEvent, RefusalReason};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::sync::OwnedSemaphorePermit;
use tracing::Instrument;

use super::client_name::ClientName;
use super::connection::serve;
use super::context::ListenerContext;
use super::limits::admission::AdmissionState;
use super::proxy;
use super::rights::Rights;

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// Opens a listener.
///
/// # Errors
/// The system's error, with the setting that names the address.
pub async fn bind(address: SocketAddr) -> Result<Listener, String> {
    Listener::bind(&address.to_string()).await.map_err(|e| {
        let hint = if address.ip().is_unspecified() {
            "is another process listening there? [::] takes IPv4 as well"
        } else {
            "is another process listening there?"
        };
        format!("[smtp] listener {address}: {e}; {hint}")
    })
}

/// Opens a listener at `[::]` that leaves IPv4 to another one.
///
/// # Errors
/// The system's error, with the setting that names the address.
pub fn bind_ipv6_only(address: SocketAddr) -> Result<Listener, String> {
    let listen = || {
        let socket = TcpSocket::new_v6()?;
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listener = listen().map(Listener::Tcp);
    listener.map_err(|e| format!("[smtp] listener {address}: {e}; is another process listening there?"))
}

/// Starts the task that serves clients until the node goes down.
///
/// A future is compiled in the crate that spawns it, so this crate spawns its own.
pub fn spawn(listener: Listener, context: Arc<Reloadable<ListenerContext>>, background: &Background) {
    tokio::spawn(background.guard("smtp_listener", Box::pin(run(listener, context))));
}

async fn run(listener: Listener, context: Arc<Reloadable<ListenerContext>>) {
    let mut admission = context.get().admission.clone();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = admission.wait_for(|state| *state == AdmissionState::Stopped) => return,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(e) => {
                tracing::warn!(error = %e, "accepting a client");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let rights = Rights::new(context.clone(), peer.ip());
        let context = context.get();
        context.counters.connections.inc();
        let number = context.sessions.next_number();
        let permit = context.sessions.acquire_permit();
        tokio::spawn(admit(context, rights, stream, peer, number, permit));
    }
}

/// Identifies the client of a new connection, checks the limits, and serves or rejects it.
async fn admit(
    context: Arc<ListenerContext>,
    rights: Rights,
    mut stream: Stream,
    peer: SocketAddr,
    number: u64,
    permit: Option<OwnedSemaphorePermit>,
) {
    // Read the header even without a permit: unread input causes a reset, which loses the reply.
    let source = if !context.proxy_from.iter().any(|network| network.contains(peer.ip())) {
        Ok(Some(peer))
    } else {
        proxy::read(&mut stream).await
    };
    let (client, address_counts) = match source {
        Ok(Some(client)) => (client, true),
        Err(why) if permit.is_some() => {
            log_refusal(&context, peer, number, RefusalReason::BadProxyHeader(&why));
            return;
        }
        Ok(None) | Err(_) => (peer, false),
    };
    // Permit and slot are held until the connection ends.
    let slot = permit.as_ref().and_then(|_| context.acquire_slot(client.ip(), address_counts));
    let refusal = if slot.is_none() {
        context.too_many_reply("connections")
    } else if !context.admission.borrow().admits_clients() {
        context.shutting_down_reply()
    } else if !context.pass_connect_rate(client.ip(), address_counts).await {
        context.too_many_reply("connections")
    } else {
        let span = tracing::info_span!("session", number, %client);
        return serve(&context, rights, stream, client, address_counts, number).instrument(span).await;
    };
    reject_connection(&context, stream, client, number, &refusal).await;
}

/// Logs the refusal of a connection that gets no session.
fn log_refusal(context: &ListenerContext, client: SocketAddr, number: u64, reason: RefusalReason<'_>) {
    let name = ClientName::cached(context, client.ip());
    let refused =
        MailEvent::Refused { client: name.peer(), stage: "CONNECT", reason, envelope: None, command: None };
    context.log.write(number, &refused);
}

/// Greets a client with a refusal.
async fn reject_connection(
    context: &ListenerContext,
    mut stream: Stream,
    client: SocketAddr,
    number: u64,
    reply: &Reply,
) {
    log_refusal(context, client, number, RefusalReason::Reply(reply.code(), reply.text()));
    context.counters.count_refusal(Some(reply));
    if context.implicit_tls {
        return; // A reply would need a TLS handshake, which costs too much here.
    }
    let mut text = String::new();
    reply.write(&mut text);
    drop(tokio::time::timeout(Duration::from_secs(5), stream.write_all(text.as_bytes())).await);
}
